package cli

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/config"
)

// Place is a parsed start position for reading, such as the value of --from.
type Place struct {
	client.Start
	Since time.Time // the time, if the user gave a time or a duration
	Word  string    // first, last, next, or the offset in digits; empty for a time
	Local time.Time // the time, if the user gave it without a zone
	Year  bool      // the user gave an offset that may be meant as a year
}

// ErrNoPlace is wrapped by the error of ParseFrom for a text that resembles none of its forms.
var ErrNoPlace = errors.New("is not")

func placeAt(t time.Time) Place { return Place{Start: client.FromTime(t), Since: t} }

// layouts are the accepted forms of a time, after normalizeTime. Those with a time zone come first.
var layouts = []string{
	"2006-01-02T15:04:05Z07:00",
	"2006-01-02T15:04:05Z0700",
	"2006-01-02T15:04Z07:00",
	"2006-01-02T15:04Z0700",
	"2006-01-02Z07:00",
	"2006-01-02T15:04:05Z07",
	"2006-01-02T15:04Z07",

	"2006-01-02T15:04:05",
	"2006-01-02T15:04",
	"2006-01-02",
}

// zonedLayouts is how many of layouts have a time zone.
const zonedLayouts = 7

// grouped matches an offset in groups of three digits. Messages print offsets with commas, so users paste them.
var grouped = regexp.MustCompile(`^[1-9][0-9]{0,2}([,_][0-9]{3})+$`)

// zoneName matches the name of a time zone, such as cet or europe/berlin, but not am and pm.
var zoneName = regexp.MustCompile(`^[a-z][a-z/_]{2,}$`)

// ParseFrom parses the value of --from: first, last, next, an offset, a time, or how long ago.
func ParseFrom(s string, now time.Time) (Place, error) {
	return ParsePlace("--from", "a starting point: give first, last, next", s, now)
}

// ParsePlace parses s as ParseFrom does, for any flag or argument. Its errors begin with name, and use wanted to
// say what the value should be.
func ParsePlace(name, wanted, s string, now time.Time) (Place, error) {
	text, err := config.ParseText(s)
	if err != nil {
		return Place{}, fmt.Errorf("%s %w", name, err)
	}
	text = strings.ToLower(text)
	switch text {
	case "first":
		return Place{Start: client.FromFirst(), Word: text}, nil
	case "last":
		return Place{Start: client.FromLast(), Word: text}, nil
	case "next":
		return Place{Start: client.FromNext(), Word: text}, nil
	}
	digits, marked := strings.CutPrefix(text, "offset:")
	if offset, err := strconv.ParseUint(digits, 10, 64); err == nil {
		if date := dateIn(digits); date != "" && !marked {
			return Place{}, fmt.Errorf("%s %s looks like a date: write %s, or offset:%s if it is an offset",
				name, s, date, digits)
		}
		mayBeYear := !marked && offset >= 1990 && offset < 2100
		return Place{Start: client.FromOffset(offset), Word: digits, Year: mayBeYear}, nil
	}
	if grouped.MatchString(digits) {
		offset, err := config.ParseCount(digits)
		if err != nil {
			return Place{}, fmt.Errorf("%s %w", name, err)
		}
		return Place{Start: client.FromOffset(offset), Word: strconv.FormatUint(offset, 10)}, nil
	}
	if epoch, ok := strings.CutPrefix(text, "@"); ok {
		switch seconds, err := strconv.ParseFloat(epoch, 64); {
		case err == nil && seconds >= 0 && seconds < 1e11:
			return placeAt(time.UnixMilli(int64(seconds * 1000))), nil
		case err == nil && seconds >= 1e11 && seconds < 1e14:
			return Place{}, fmt.Errorf("%s %s looks like milliseconds, but @ takes seconds: write @%.3f",
				name, s, seconds/1000)
		}
	}
	ago := strings.TrimSuffix(strings.TrimPrefix(text, "-"), "ago")
	if d, err := config.ParseDuration(ago); err == nil && d >= 0 && !strings.HasPrefix(ago, "+") {
		return placeAt(now.Add(-d)), nil
	}
	for i, layout := range layouts {
		if t, err := time.ParseInLocation(layout, normalizeTime(text, now), now.Location()); err == nil {
			at := placeAt(t)
			if i >= zonedLayouts {
				at.Local = t
			}
			return at, nil
		}
	}
	if i := strings.LastIndexByte(text, ' '); i > 0 && zoneName.MatchString(text[i+1:]) {
		if at, err := ParseFrom(text[:i], now); err == nil && at.Word == "" && strings.Contains(text, ":") {
			if at.Local.IsZero() { // the name follows an offset from UTC, as Go prints a time
				return at, nil
			}
			return Place{}, fmt.Errorf("%s %q names its time zone: write it as an offset, such as +01:00, or as Z for UTC",
				name, s)
		}
	}
	return Place{}, fmt.Errorf("%s %q %w %s, an offset (4711), "+
		"a time (2026-01-02T15:04:05Z, 2026-01-02 15:04, yesterday, @1767366245) or how long ago (10m)",
		name, s, ErrNoPlace, wanted)
}

// dateIn checks whether digits look like a date or time, such as 20261218 or 202612181000. It returns that time in
// a form that ParseFrom reads, or "".
func dateIn(digits string) string {
	for _, layout := range []string{"20060102", "200601021504", "20060102150405"} {
		if t, err := time.Parse(layout, digits); err == nil && t.Year() >= 1990 && t.Year() < 2100 {
			return strings.TrimSuffix(t.Format("2006-01-02T15:04:05"), "T00:00:00")
		}
	}
	return ""
}

// normalizeTime rewrites a lower-case time into the form of layouts: with a date in place of today or yesterday, a
// T before the hours, and no space before the zone.
func normalizeTime(text string, now time.Time) string {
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
