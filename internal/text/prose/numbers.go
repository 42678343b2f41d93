// Package prose formats numbers, times and names for sentences and tables: 1,234 records, 1.50 MiB, in 18h.
// It also decides which characters are escaped for a terminal, and finds the name that a person may have misspelt.
// Its functions do no I/O and cannot fail.
package prose

import (
	"fmt"
	"math"
	"strconv"
)

// Count formats n with commas: 1,234,567.
func Count[N int | int64 | uint64 | uint32](n N) string {
	s := strconv.FormatUint(uint64(n), 10)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

// Size formats a number of bytes with a unit: 1.5 MiB.
func Size[N int | int64 | uint64](n N) string {
	f := float64(n)
	unit := 0
	units := []string{"B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"}
	for f >= 1024 && unit < len(units)-1 {
		f /= 1024
		unit++
	}
	if unit == 0 {
		return fmt.Sprintf("%d B", uint64(n))
	}
	return fmt.Sprintf("%.*f %s", decimals(f), f, units[unit])
}

// Rate formats an amount per second with three digits: 1.25 M/s.
func Rate(f float64) string {
	switch {
	case math.IsInf(f, 0) || math.IsNaN(f):
		return "-"
	case f >= 1e6:
		return fmt.Sprintf("%.*f M/s", decimals(f/1e6), f/1e6)
	case f >= 1e4:
		return fmt.Sprintf("%.*f k/s", decimals(f/1e3), f/1e3)
	}
	return fmt.Sprintf("%.*f/s", decimals(f), f)
}

// decimals returns the number of decimal places that shows three digits in all.
func decimals(f float64) int {
	switch {
	case f >= 100:
		return 0
	case f >= 10:
		return 1
	}
	return 2
}

// Plural returns n with a noun whose plural ends in s: 1 record, 2 records.
func Plural[N int | int64 | uint64 | uint32](n N, one string) string {
	return Numbered(n, one, one+"s")
}

// Numbered returns n with the singular or the plural form: 1 batch, 2 batches.
func Numbered[N int | int64 | uint64 | uint32](n N, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return Count(n) + " " + many
}

// AtMost puts "at most" before a figure if it is an upper limit.
func AtMost(upperLimit bool, figure string) string {
	if upperLimit {
		return "at most " + figure
	}
	return figure
}

// ExactSize formats a size that must not be rounded, such as a limit: 1.50 KiB, 500 MB, 1,234,567 B.
func ExactSize(n uint64) string {
	unit := uint64(1)
	for n/unit >= 1024 {
		unit *= 1024
	}
	hasHalf := n/unit < 100 && n%unit == unit/2 // Size shows a decimal below 100
	if n%unit == 0 || hasHalf {
		return Size(n)
	}
	for _, u := range []struct {
		bytes uint64
		name  string
	}{
		{1e12, "TB"},
		{1e9, "GB"},
		{1e6, "MB"},
		{1 << 40, "TiB"},
		{1 << 30, "GiB"},
		{1 << 20, "MiB"},
		{1e3, "kB"},
		{1 << 10, "KiB"},
	} {
		if n%u.bytes == 0 {
			return Count(n/u.bytes) + " " + u.name
		}
	}
	return Count(n) + " B"
}
