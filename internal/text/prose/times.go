package prose

import (
	"fmt"
	"strconv"
	"time"
)

// Span formats a duration with three digits: 412 µs, 1.25 ms.
func Span(d time.Duration) string {
	switch f := float64(d); {
	case d >= time.Minute:
		return d.Round(time.Second).String()
	case d >= time.Second:
		return fmt.Sprintf("%.*f s", decimals(f/1e9), f/1e9)
	case d >= time.Millisecond:
		return fmt.Sprintf("%.*f ms", decimals(f/1e6), f/1e6)
	}
	return fmt.Sprintf("%.*f µs", min(1, decimals(float64(d)/1e3)), float64(d)/1e3)
}

// Roughly formats a duration with at most two units: 45s, 3m20s, 5h12m, 3d4h.
func Roughly(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d >= day:
		return fmt.Sprintf("%dd%dh", d/day, d%day/time.Hour)
	case d >= time.Hour:
		return fmt.Sprintf("%dh%dm", d/time.Hour, d%time.Hour/time.Minute)
	}
	return d.Truncate(time.Second).String()
}

// When says how far away a time is: in 18h. The further away it is, the coarser is the unit.
func When(t *time.Time, now time.Time) string {
	if t == nil {
		return "not within a week"
	}
	d := t.Sub(now)
	switch {
	case d < time.Hour:
		return fmt.Sprintf("in %dm", max(int(d.Minutes()), 0))
	case d < 48*time.Hour:
		return fmt.Sprintf("in %.0fh", d.Hours())
	}
	return fmt.Sprintf("in %.0f days", d.Hours()/24)
}

// TimeOf returns t as JSON shows it: in UTC, to the millisecond.
func TimeOf(t time.Time) *time.Time {
	t = t.UTC().Truncate(time.Millisecond)
	return &t
}

// Duration formats d exactly, in the largest unit that divides it, up to days: 90m, 2d. Flags and settings accept the
// result.
func Duration(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d == 0:
		return "0s"
	case d%day == 0:
		return strconv.FormatInt(int64(d/day), 10) + "d"
	case d%time.Hour == 0:
		return strconv.FormatInt(int64(d/time.Hour), 10) + "h"
	case d%time.Minute == 0:
		return strconv.FormatInt(int64(d/time.Minute), 10) + "m"
	}
	return d.String()
}
