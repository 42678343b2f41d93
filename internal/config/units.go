package config

import (
	"errors"
	"time"

	"github.com/tidewire/tidewire/internal/text/units"
)

// ValueError says why a value is wrong.
type ValueError struct {
	Text string
	Why  string // continues a sentence that begins with the text: "is not a duration"
	Todo string // what to write instead; may be empty
}

func (e *ValueError) Error() string { return (*units.ValueError)(e).Error() }

// convertError converts the error of a parser in package units.
func convertError[T any](value T, err error) (T, error) {
	if e, ok := errors.AsType[*units.ValueError](err); ok {
		return value, (*ValueError)(e)
	}
	return value, err
}

// ParseText parses a word or an address.
func ParseText(s string) (string, error) { return convertError(units.ParseText(s)) }

// ParsePath parses the path of a file or directory. It refuses a leading ~, which only a shell replaces.
func ParsePath(s string) (string, error) { return convertError(units.ParsePath(s)) }

// ParseBool parses true or false. It also accepts t and f, yes and no, on and off, 1 and 0.
func ParseBool(s string) (value, ok bool) { return units.ParseBool(s) }

// ParseCount parses a whole number: 5000, 5_000, 1,000,000, 0x1388. A leading 0 does not make the number octal.
func ParseCount(s string) (uint64, error) { return convertError(units.ParseCount(s)) }

// ParseNumber parses a number that may have a fraction: 0.25, 1000, 1_000.5.
func ParseNumber(s string) (float64, error) { return convertError(units.ParseNumber(s)) }

// ParseBytes parses a number of bytes: 4096, 64KiB, 10G, 500 MB, 1.5GiB. Without a unit, it refuses a number below 1000
// that has a fraction. For larger numbers, which a program may have computed, it drops the fraction.
func ParseBytes(s string) (uint64, error) { return convertError(units.ParseBytes(s)) }

// BytesText writes n in the largest unit that divides it. ParseBytes can read the result.
func BytesText(n int64) string { return units.BytesText(n) }

// ParseDuration parses a duration, also in days and weeks: 30s, 10m, 36h, 7d, 2w, 1d12h, 30 days.
func ParseDuration(s string) (time.Duration, error) { return convertError(units.ParseDuration(s)) }

// DurationText writes d in the largest unit that divides it, up to days. ParseDuration can read the result.
func DurationText(d time.Duration) string { return units.DurationText(d) }
