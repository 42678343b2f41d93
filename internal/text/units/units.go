// Package units parses the values that people write: in settings, variables, flags and URLs. A point separates a number
// from its fraction. Other signs and spaces may separate groups of three digits. A value that can mean two things is an
// error.
package units

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/tidewire/tidewire/internal/text/prose"
)

// ValueError says why a value is wrong.
type ValueError struct {
	Text string
	Why  string // continues a sentence that begins with the text: "is not a duration"
	Todo string // what to write instead; may be empty
}

func (e *ValueError) Error() string {
	if e.Todo == "" {
		return Quoted(e.Text) + " " + e.Why
	}
	return Quoted(e.Text) + " " + e.Why + ": " + e.Todo
}

// Quoted puts a value in quotes for a message, unless it contains quotes itself.
func Quoted(s string) string {
	if strings.Contains(s, `"`) && strconv.CanBackquote(s) {
		return s
	}
	return strconv.Quote(s)
}

const (
	bytesTodo    = "give 4096, 64KiB, 500MB or 10GiB"
	durationTodo = "give 30s, 10m, 36h, 7d or 2w"
)

// quotes are the quotation marks that people and word processors put around a text.
const quotes = "\"'`“”„‘’«»"

// trim removes white space around a value, such as the carriage return from a file with Windows line ends. It refuses a
// value in quotes. A shell and YAML remove quotes; if nothing has removed them, they would become part of a name.
func trim(s string) (string, error) {
	text := strings.TrimSpace(s)
	first, n := utf8.DecodeRuneInString(text)
	last, _ := utf8.DecodeLastRuneInString(text)
	if len(text) > n && strings.ContainsRune(quotes, first) && strings.ContainsRune(quotes, last) {
		return "", &ValueError{
			Text: s,
			Why:  "has quotes as part of the value, because no shell removed them",
			Todo: "write it without quotes",
		}
	}
	return text, nil
}

// ParseText parses a word or an address.
func ParseText(s string) (string, error) {
	text, err := trim(s)
	if err == nil && strings.ContainsFunc(text, unicode.IsControl) {
		err = &ValueError{Text: s, Why: "has a control character in it", Todo: "remove that character"}
	}
	return text, err
}

// ParsePath parses the path of a file or directory. It refuses a leading ~, which only a shell replaces.
func ParsePath(s string) (string, error) {
	text, err := ParseText(s)
	if err == nil && strings.HasPrefix(text, "~") {
		err = &ValueError{
			Text: s,
			Why:  "begins with ~, which only a shell replaces with the home directory",
			Todo: "write the whole path",
		}
	}
	if e, ok := errors.AsType[*ValueError](err); ok {
		// An older version may have created this name.
		if name := strings.TrimSpace(s); !strings.ContainsFunc(name, unicode.IsControl) {
			e.Todo += ", or ./" + name + " if that is its real name"
		}
	}
	return text, err
}

// ParseBool parses true or false. It also accepts t and f, yes and no, on and off, 1 and 0.
func ParseBool(s string) (value, ok bool) {
	value, ok = map[string]bool{
		"true":  true,
		"t":     true,
		"yes":   true,
		"on":    true,
		"1":     true,
		"false": false,
		"f":     false,
		"no":    false,
		"off":   false,
		"0":     false,
	}[strings.ToLower(strings.TrimSpace(s))]
	return value, ok
}

// ungroup removes the signs that separate groups of three digits: 1_000, 1 000, 1'000, 1.000.000. ambiguous reports
// that the only such sign could also be a decimal one, as in 1,000 and 500.000.
func ungroup(s string) (digits string, ambiguous bool) {
	if !strings.HasPrefix(s, "_") && !strings.HasSuffix(s, "_") && !strings.Contains(s, "__") {
		s = strings.ReplaceAll(s, "_", "")
	}
	begin := strings.IndexFunc(s, func(r rune) bool { return r < '0' || r > '9' })
	if begin < 1 || begin > 3 || s[0] == '0' {
		return s, false
	}
	sign, _ := utf8.DecodeRuneInString(s[begin:])
	if !strings.ContainsRune(".,'’ \u00a0\u2009\u202f", sign) {
		return s, false
	}
	groups := strings.Split(s, string(sign))
	for _, g := range groups[1:] {
		if len(g) != 3 || strings.Trim(g, "0123456789") != "" {
			return s, false
		}
	}
	return strings.Join(groups, ""), len(groups) == 2 && (sign == '.' || sign == ',')
}

// errFraction is returned by parseWhole for a number with a fraction.
var errFraction = errors.New("not whole")

// parseWhole parses a whole number, which may end in .0 or have an exponent. Errors: errFraction; strconv.ErrRange;
// strconv.ErrSyntax.
func parseWhole(digits string) (uint64, error) {
	digits = strings.TrimPrefix(digits, "+")
	n, err := strconv.ParseUint(digits, 10, 64)
	if err == nil || errors.Is(err, strconv.ErrRange) {
		return n, err
	}
	f, err := strconv.ParseFloat(digits, 64)
	switch {
	case err != nil || math.IsNaN(f) || math.IsInf(f, 0) || f < 0:
		return 0, strconv.ErrSyntax
	case f != math.Trunc(f):
		return 0, errFraction
	case f >= 1<<63:
		return 0, strconv.ErrRange
	}
	return uint64(f), nil
}

// ambiguousError returns the error for a number that ungroup calls ambiguous.
func ambiguousError(number, digits string) error {
	sign := map[bool]string{true: "comma", false: "point"}[strings.Contains(number, ",")]
	fraction, _ := strconv.ParseFloat(strings.Replace(number, ",", ".", 1), 64) // ungroup has checked the digits
	return &ValueError{
		Text: number,
		Why:  fmt.Sprintf("may mean %s or %v", digits, fraction),
		Todo: "write it without the " + sign,
	}
}

// parseError returns the error for a value that cannot be parsed. If the value has a comma, the advice is about commas.
func parseError(s, why, todo string) error {
	if strings.Contains(s, ",") {
		todo = "write a fraction with a point, and thousands without a comma"
	}
	return &ValueError{Text: s, Why: why, Todo: todo}
}

// ParseCount parses a whole number: 5000, 5_000, 1,000,000, 0x1388. A leading 0 does not make the number octal.
func ParseCount(s string) (uint64, error) {
	text, err := trim(s)
	if err != nil {
		return 0, err
	}
	if len(text) > 2 && text[0] == '0' && strings.Contains("xXbBoO", text[1:2]) {
		if n, err := strconv.ParseUint(text, 0, 64); err == nil {
			return n, nil
		}
	}
	digits, ambiguous := ungroup(text)
	if ambiguous {
		return 0, ambiguousError(text, digits)
	}
	n, err := parseWhole(digits)
	switch {
	case errors.Is(err, strconv.ErrRange):
		return 0, &ValueError{Text: s, Why: "is too large"}
	case err != nil:
		return 0, parseError(s, "is not a whole number", "")
	}
	return n, nil
}

// ParseNumber parses a number that may have a fraction: 0.25, 1000, 1_000.5.
func ParseNumber(s string) (float64, error) {
	text, err := trim(s)
	if err != nil {
		return 0, err
	}
	digits, ambiguous := ungroup(text)
	switch {
	case ambiguous && strings.Contains(text, ","):
		return 0, ambiguousError(text, digits)
	case ambiguous: // the sign is a point, which begins a fraction here
		digits = text
	}
	f, err := strconv.ParseFloat(digits, 64)
	if err != nil || math.IsNaN(f) || math.IsInf(f, 0) {
		return 0, parseError(s, "is not a number", "")
	}
	return f, nil
}

// powers has the first letter of each unit of bytes: kilo, mega, giga, tera, peta.
const powers = "kmgtp"

// ParseBytes parses a number of bytes: 4096, 64KiB, 10G, 500 MB, 1.5GiB. Without a unit, it refuses a number below 1000
// that has a fraction. For larger numbers, which a program may have computed, it drops the fraction.
func ParseBytes(s string) (uint64, error) {
	text, err := trim(s)
	if err != nil {
		return 0, err
	}
	bad := parseError(s, "is not a number of bytes", bytesTodo)
	number := strings.TrimRightFunc(text, unicode.IsLetter)
	unit := strings.ToLower(text[len(number):])
	number = strings.TrimSpace(number)
	factor := uint64(1)
	unit = strings.TrimSuffix(unit, "b")
	switch unit {
	case "", "byte", "bytes":
	default:
		power := strings.IndexByte(powers, unit[0]) + 1
		switch {
		case power == 0:
			return 0, bad
		case unit[1:] == "i":
			factor = 1 << (10 * power)
		case unit[1:] == "":
			factor = uint64(math.Pow10(3 * power))
		default:
			return 0, bad
		}
	}
	digits, ambiguous := ungroup(number)
	switch {
	case ambiguous && (factor == 1 || strings.Contains(number, ",")):
		return 0, ambiguousError(number, digits)
	case ambiguous: // the sign is a point, which begins a fraction if there is a unit
		digits = number
	}
	n, err := parseWhole(digits)
	switch {
	case errors.Is(err, errFraction):
		f, _ := strconv.ParseFloat(digits, 64) // parseWhole has already parsed digits
		if factor == 1 && f < 1000 {
			return 0, &ValueError{
				Text: s,
				Why:  "is not a whole number of bytes",
				Todo: "write it without a fraction, or with a unit, such as 1.5GiB",
			}
		}
		f *= float64(factor)
		if f < 1 || f >= 1<<63 {
			return 0, bad
		}
		return uint64(f), nil
	case err != nil || n > math.MaxUint64/factor:
		return 0, bad
	}
	return n * factor, nil
}

// BytesText writes n in the largest unit that divides it. ParseBytes can read the result.
func BytesText(n int64) string {
	for _, u := range []struct {
		factor int64
		name   string
	}{{1 << 40, "TiB"}, {1 << 30, "GiB"}, {1 << 20, "MiB"}, {1 << 10, "KiB"}} {
		if n != 0 && n%u.factor == 0 {
			return strconv.FormatInt(n/u.factor, 10) + u.name
		}
	}
	return strconv.FormatInt(n, 10)
}

// term matches the first part of a duration, such as 1d in 1d12h.
var term = regexp.MustCompile(`^([0-9._]+(?:[eE][+-]?[0-9]+)?)\s*(\pL+)\s*`)

// units has the units of durations by their names in lower case.
var units = map[string]time.Duration{
	"ns":           time.Nanosecond,
	"nanosecond":   time.Nanosecond,
	"nanoseconds":  time.Nanosecond,
	"us":           time.Microsecond,
	"µs":           time.Microsecond,
	"μs":           time.Microsecond,
	"microsecond":  time.Microsecond,
	"microseconds": time.Microsecond,
	"ms":           time.Millisecond,
	"millisecond":  time.Millisecond,
	"milliseconds": time.Millisecond,
	"s":            time.Second,
	"sec":          time.Second,
	"secs":         time.Second,
	"second":       time.Second,
	"seconds":      time.Second,
	"m":            time.Minute,
	"min":          time.Minute,
	"mins":         time.Minute,
	"minute":       time.Minute,
	"minutes":      time.Minute,
	"h":            time.Hour,
	"hr":           time.Hour,
	"hrs":          time.Hour,
	"hour":         time.Hour,
	"hours":        time.Hour,
	"d":            24 * time.Hour,
	"day":          24 * time.Hour,
	"days":         24 * time.Hour,
	"w":            7 * 24 * time.Hour,
	"week":         7 * 24 * time.Hour,
	"weeks":        7 * 24 * time.Hour,
}

// ParseDuration parses a duration, also in days and weeks: 30s, 10m, 36h, 7d, 2w, 1d12h, 30 days.
func ParseDuration(s string) (time.Duration, error) {
	text, err := trim(s)
	if err != nil {
		return 0, err
	}
	if d, err := time.ParseDuration(text); err == nil {
		return d, nil
	}
	rest, negative := strings.CutPrefix(text, "-")
	rest = strings.TrimPrefix(rest, "+")
	if _, err := strconv.ParseFloat(rest, 64); err == nil {
		return 0, &ValueError{Text: s, Why: "has no unit", Todo: durationTodo}
	}
	var sum float64 // exact up to 104 days; above that, exact for whole seconds
	for {
		m := term.FindStringSubmatch(rest)
		if m == nil {
			return 0, parseError(s, "is not a duration", durationTodo)
		}
		name := strings.ToLower(m[2])
		if m[2] == "M" || strings.HasPrefix(name, "mo") || name == "y" || strings.HasPrefix(name, "year") {
			return 0, &ValueError{
				Text: s,
				Why:  "may be in months or years, which vary in length",
				Todo: "give days as 30d, or minutes as 30m",
			}
		}
		n, err := strconv.ParseFloat(strings.ReplaceAll(m[1], "_", ""), 64)
		if err != nil || units[name] == 0 {
			return 0, parseError(s, "is not a duration", durationTodo)
		}
		sum += math.Round(n * float64(units[name]))
		if sum >= math.MaxInt64 {
			return 0, &ValueError{Text: s, Why: "is too long"}
		}
		rest = rest[len(m[0]):]
		if rest == "" {
			break
		}
	}
	if negative {
		sum = -sum
	}
	return time.Duration(sum), nil
}

// DurationText writes d in the largest unit that divides it, up to days. ParseDuration can read the result.
func DurationText(d time.Duration) string { return prose.Duration(d) }
