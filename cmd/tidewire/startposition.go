package main

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/tidewire/tidewire/broker/config"
	client "github.com/tidewire/tidewire/client/go"
)

// place is where to begin to read.
type place struct {
	client.Start
	since time.Time // the time, if it is one
	word  string    // first, last, next, or the offset in digits; empty: a time
	local time.Time // the time, if it was given without a zone
	year  bool      // the offset may be meant as a year
}

func placeAt(t time.Time) place { return place{Start: client.FromTime(t), since: t} }

// begin parses --from, and replaces it with the plain word or offset. At a terminal, begin refuses a number like 2026, because it may
// be a year, and prints the time zone that it assumes. For a program, such a number is an offset.
func (v *sub) begin(now time.Time) (client.Start, error) {
	at, err := parseFrom(v.from, now)
	switch {
	case err != nil:
		return client.Start{}, err
	case at.year && v.app.width > 0:
		return client.Start{}, fmt.Errorf("--from %s may be an offset or a year: write offset:%[1]s or %[1]s-01-01", at.word)
	case !at.local.IsZero() && v.app.terminal && !v.quiet:
		fmt.Fprintf(v.app.err, "reading from %s, in this machine's time zone; for UTC, end the time with Z\n", at.local.Format(time.RFC3339))
	}
	v.from = at.word
	return at.Start, nil
}

// layouts are the forms of a time, after tidy.
var layouts = []string{"2006-01-02T15:04:05Z07:00", "2006-01-02T15:04:05Z0700", "2006-01-02T15:04Z07:00", "2006-01-02T15:04Z0700", "2006-01-02Z07:00",
	"2006-01-02T15:04:05Z07", "2006-01-02T15:04Z07", "2006-01-02T15:04:05", "2006-01-02T15:04", "2006-01-02"}

const zoned = 7 // so many of layouts have a time zone

// grouped matches an offset in groups of three digits. Messages print offsets with commas, so users paste them.
var grouped = regexp.MustCompile(`^[1-9][0-9]{0,2}([,_][0-9]{3})+$`)

// zoneName matches the name of a time zone, such as cet or europe/berlin, but not am and pm.
var zoneName = regexp.MustCompile(`^[a-z][a-z/_]{2,}$`)

// parseFrom reads where to begin: first, last, next, an offset, a time, or how long ago.
func parseFrom(s string, now time.Time) (place, error) {
	text, err := config.ParseText(s)
	if err != nil {
		return place{}, fmt.Errorf("--from %w", err)
	}
	text = strings.ToLower(text)
	switch text {
	case "first":
		return place{Start: client.FromFirst(), word: text}, nil
	case "last":
		return place{Start: client.FromLast(), word: text}, nil
	case "next":
		return place{Start: client.FromNext(), word: text}, nil
	}
	digits, marked := strings.CutPrefix(text, "offset:")
	if offset, err := strconv.ParseUint(digits, 10, 64); err == nil {
		if date := dateIn(digits); date != "" && !marked {
			return place{}, fmt.Errorf("--from %s looks like a date: write %s, or offset:%s if it is an offset", s, date, digits)
		}
		return place{Start: client.FromOffset(offset), word: digits, year: !marked && offset >= 1990 && offset < 2100}, nil
	}
	if grouped.MatchString(digits) {
		offset, err := config.ParseCount(digits)
		if err != nil {
			return place{}, fmt.Errorf("--from %w", err)
		}
		return place{Start: client.FromOffset(offset), word: strconv.FormatUint(offset, 10)}, nil
	}
	if epoch, ok := strings.CutPrefix(text, "@"); ok {
		switch seconds, err := strconv.ParseFloat(epoch, 64); {
		case err == nil && seconds >= 0 && seconds < 1e11:
			return placeAt(time.UnixMilli(int64(seconds * 1000))), nil
		case err == nil && seconds >= 1e11 && seconds < 1e14:
			return place{}, fmt.Errorf("--from %s looks like milliseconds, but @ takes seconds: write @%.3f", s, seconds/1000)
		}
	}
	ago := strings.TrimSuffix(strings.TrimPrefix(text, "-"), "ago")
	if d, err := config.ParseDuration(ago); err == nil && d >= 0 {
		return placeAt(now.Add(-d)), nil
	}
	for i, layout := range layouts {
		if t, err := time.ParseInLocation(layout, tidy(text, now), now.Location()); err == nil {
			at := placeAt(t)
			if i >= zoned {
				at.local = t
			}
			return at, nil
		}
	}
	if i := strings.LastIndexByte(text, ' '); i > 0 && zoneName.MatchString(text[i+1:]) {
		if at, err := parseFrom(text[:i], now); err == nil && at.word == "" && strings.Contains(text, ":") {
			if at.local.IsZero() { // the name follows an offset from UTC, as Go prints a time
				return at, nil
			}
			return place{}, fmt.Errorf("--from %q names its time zone: write it as an offset, such as +01:00, or as Z for UTC", s)
		}
	}
	return place{}, fmt.Errorf("--from %q is not a position to start from: give first, last, next, an offset (4711), "+
		"a time (2026-01-02T15:04:05Z, 2026-01-02 15:04, yesterday, @1767366245) or how long ago (10m)", s)
}

// dateIn is the date or time, as parseFrom reads it, that digits seem to mean: 20261218 or 202612181000. "" if they do not.
func dateIn(digits string) string {
	for _, layout := range []string{"20060102", "200601021504", "20060102150405"} {
		if t, err := time.Parse(layout, digits); err == nil && t.Year() >= 1990 && t.Year() < 2100 {
			return strings.TrimSuffix(t.Format("2006-01-02T15:04:05"), "T00:00:00")
		}
	}
	return ""
}

// tidy writes a time in lower case as layouts have it: with a T before the hours, and no space before the zone.
func tidy(text string, now time.Time) string {
	for word, day := range map[string]time.Time{"today": now, "yesterday": now.AddDate(0, 0, -1)} {
		if rest, ok := strings.CutPrefix(text, word); ok {
			text = day.Format("2006-01-02") + rest
		}
	}
	for _, utc := range []string{"utc", "gmt"} {
		if rest, ok := strings.CutSuffix(text, utc); ok {
			text = rest + "Z"
		}
	}
	if date, rest, ok := strings.Cut(text, " "); ok {
		text = date + "T" + strings.ReplaceAll(rest, " ", "")
	}
	return strings.ToUpper(text)
}
