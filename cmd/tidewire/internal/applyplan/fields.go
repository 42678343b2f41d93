package applyplan

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog/streamsettings"
	"github.com/tidewire/tidewire/internal/config"
	"github.com/tidewire/tidewire/internal/consumers"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// field describes one YAML key of a stream, consumer or quota. Its functions set and texts write and read the value
// in one particular struct, so that parsing, comparing and printing need no code for each key.
type field struct {
	key              string
	list             bool                    // the value is a list
	bracketsOptional bool                    // a list with one element is written without brackets
	isUserText       bool                    // the value is the user's text, even if it looks like a number or a boolean
	set              func(text string) error // parses and stores the value; for a list, it adds one element
	texts            func() []string         // formats the value or its elements; empty if the field is not set
	defaultText      string                  // the default, as a diff shows it; empty if there is none
	path             string                  // the field's path in the update mask of the admin API
}

// effectiveTexts returns the field's value if it is set, and otherwise its default. It is empty if there is neither.
func (f field) effectiveTexts() []string {
	if texts := f.texts(); len(texts) > 0 || f.defaultText == "" {
		return texts
	}
	return []string{f.defaultText}
}

// text returns the effective value on one line, or "none".
func (f field) text() string { return cmp.Or(strings.Join(f.effectiveTexts(), ", "), none) }

// fields returns the keys of a stream, bound to s.
func (s *Stream) fields() []field {
	all := []field{{
		key:        "subjects",
		path:       "subjects",
		list:       true,
		isUserText: true,
		set:        s.addSubject,
		texts:      s.Filters,
	}}
	for _, setting := range streamsettings.All {
		all = append(all, s.boundField(setting))
	}
	return all
}

// boundField returns the field for one setting of s. A setting is reached only through Get and Set, so the field
// works on a copy of the value, and writes the copy back to s after each parse.
func (s *Stream) boundField(setting streamsettings.Setting) field {
	n := setting.Get(s.Stream)
	f := settingField(setting, &n)
	if setting.Unset != 0 {
		f.defaultText = settingField(setting, &setting.Unset).text()
	}
	parse := f.set
	f.path = setting.Mask()
	f.set = func(text string) error {
		err := parse(text)
		setting.Set(s.Stream, n)
		return err
	}
	return f
}

// settingField returns a field that parses and formats *n in the unit of the setting.
func settingField(setting streamsettings.Setting, n *uint64) (f field) {
	switch setting.Unit {
	case streamsettings.Count:
		f = countField(setting.Key, n, setting.Least, cmp.Or(setting.Most, math.MaxUint64))
	case streamsettings.Bytes:
		parse := func(text string) (uint64, error) { return setting.CheckBytes(parseBytes(text)) }
		f = scalarField(setting.Key, n, parse, bytesText)
	case streamsettings.Duration:
		parseNanoseconds := func(text string) (uint64, error) {
			parse := parseDuration
			if setting.Fine {
				parse = parseFineDuration
			}
			d, err := parse(text, cmp.Or(time.Duration(setting.Most), math.MaxInt64))
			if least := time.Duration(setting.Least); err == nil && d > 0 && d < least {
				err = fmt.Errorf("%q is shorter than %s", text, durationText(least))
			}
			return uint64(d), err
		}
		format := func(n uint64) string { return durationText(time.Duration(n)) }
		f = scalarField(setting.Key, n, parseNanoseconds, format)
	case streamsettings.Switch:
		const enabled = 1 // how a switch stores "true"
		f = choiceField(setting.Key, n, enabled, "false", "true")
	}
	return f
}

// SetSetting parses the value of a setting as in a file, and sets it in st.
func SetSetting(st *adminv1.Stream, setting streamsettings.Setting, text string) error {
	return (&Stream{Stream: st}).boundField(setting).set(text)
}

// SettingText returns the value of a setting as `export` writes it. Without one, it returns the default or "none".
func SettingText(st *adminv1.Stream, setting streamsettings.Setting) string {
	return (&Stream{Stream: st}).boundField(setting).text()
}

func (s *Stream) addSubject(filter string) error {
	if len(s.Subjects) == wire.MaxStreamSubjects {
		return fmt.Errorf("a stream can have at most %d", wire.MaxStreamSubjects)
	}
	if slices.Contains(s.Subjects, filter) {
		return fmt.Errorf("%q is in the list twice", filter)
	}
	s.Subjects = append(s.Subjects, filter)
	return validFilter(filter)
}

// validFilter checks the syntax of a subject filter. It also refuses a filter that is probably a list, or that has
// quotes which YAML did not remove.
func validFilter(filter string) error {
	if strings.Contains(filter, ", ") {
		return fmt.Errorf("%q is one value: write a list of subjects as [a, b]", filter)
	}
	if _, err := config.ParseText(filter); err != nil {
		return err
	}
	return wire.ValidFilter(filter)
}

// longestWait is the longest duration in the settings of a consumer.
const longestWait = math.MaxUint32 * time.Millisecond

// fields returns the keys of a consumer, bound to c.
func (c *Consumer) fields() []field {
	ackWait := durationField("ack_wait", &c.AckWait, longestWait)
	ackWait.defaultText = config.DurationText(consumers.DefaultAckWait)
	backoff := field{key: "backoff", list: true, set: c.addBackoff, defaultText: durationText(consumers.DefaultBackoff)}
	backoff.texts = func() (all []string) {
		for _, d := range c.Backoff {
			all = append(all, durationText(d))
		}
		return all
	}
	return []field{
		choiceField("kind", &c.Queue, true, "positions", "queue"),
		{
			key:              "filter",
			list:             true,
			bracketsOptional: true,
			isUserText:       true,
			set:              c.addFilter,
			texts:            func() []string { return c.Filters },
		},
		ackWait,
		countField("max_deliveries", &c.MaxDeliveries, 0, math.MaxInt32),
		backoff,
		stringField("dead_letter", &c.DeadLetter, wire.ValidSubject),
		choiceField("discard_failed", &c.DiscardFailed, true, "false", "true"),
		durationField("expire", &c.Expire, longestWait),
		choiceField("from", &c.FromNext, true, "first", "next"),
	}
}

func (c *Consumer) addFilter(filter string) error {
	if len(c.Filters) == wire.MaxStreamSubjects {
		return fmt.Errorf("a consumer can have at most %d", wire.MaxStreamSubjects)
	}
	i, found := slices.BinarySearch(c.Filters, filter)
	if found {
		return fmt.Errorf("%q is in the list twice", filter)
	}
	c.Filters = slices.Insert(c.Filters, i, filter)
	return validFilter(filter)
}

func (c *Consumer) addBackoff(text string) error {
	if len(c.Backoff) == wire.MaxBackoff {
		return fmt.Errorf("a queue can have at most %d delays", wire.MaxBackoff)
	}
	d, err := parseDuration(text, longestWait)
	c.Backoff = append(c.Backoff, d)
	return err
}

// clearDefaults zeroes each setting that equals its default, so that equivalent consumers compare equal.
func (c *Consumer) clearDefaults() {
	if c.AckWait == consumers.DefaultAckWait {
		c.AckWait = 0
	}
}

// quotaFields returns the keys of a quota, bound to q.
func quotaFields(q *auth.Quota) (all []field) {
	for i := range q.Limits {
		l := auth.Limit(i)
		parse := func(s string) (uint64, error) { return ParseLimit(l, s) }
		format := func(n uint64) string { return LimitText(l, n) }
		all = append(all, scalarField(l.String(), &q.Limits[l], parse, format))
	}
	return all
}

// scalarField returns a field for the single value *p. The zero value means that the field is not set.
func scalarField[T comparable](key string, p *T, parse func(string) (T, error), text func(T) string) field {
	return field{
		key: key,
		set: func(s string) (err error) {
			*p, err = parse(s)
			return err
		},
		texts: func() []string {
			if *p == *new(T) {
				return nil
			}
			return []string{text(*p)}
		},
	}
}

// countField returns a field for a number from least to most. If least is 0, it also accepts "none".
func countField(key string, p *uint64, least, most uint64) field {
	return scalarField(key, p, func(s string) (uint64, error) {
		if least == 0 && isNone(s) {
			return 0, nil
		}
		n, err := config.ParseCount(s)
		if err == nil && (n < least || n > most) {
			err = fmt.Errorf("%d is not %d to %d", n, least, most)
		}
		return n, err
	}, countText)
}

func durationField(key string, p *time.Duration, most time.Duration) field {
	return scalarField(key, p, func(s string) (time.Duration, error) { return parseDuration(s, most) }, durationText)
}

// parseDuration reads a duration that nodes store in whole milliseconds.
func parseDuration(s string, most time.Duration) (time.Duration, error) {
	d, err := parseFineDuration(s, most)
	if err == nil && d%time.Millisecond != 0 {
		err = fmt.Errorf("%q is not in whole milliseconds", s)
	}
	return d, err
}

// parseFineDuration reads a duration from 0 to most, of any precision. "none" is 0.
func parseFineDuration(s string, most time.Duration) (time.Duration, error) {
	if isNone(s) {
		return 0, nil
	}
	d, err := config.ParseDuration(s)
	switch {
	case err != nil:
	case d < 0:
		err = fmt.Errorf("%q is below 0", s)
	case d > most:
		err = fmt.Errorf("%q is longer than %s", s, config.DurationText(most.Truncate(24*time.Hour)))
	}
	return d, err
}

// durationText writes d so that parseDuration reads the same value.
func durationText(d time.Duration) string {
	if read, err := config.ParseDuration(config.DurationText(d)); err != nil || read != d {
		return d.String()
	}
	return config.DurationText(d)
}

// stringField returns a field for a string that valid checks.
func stringField(key string, p *string, valid func(string) error) field {
	f := scalarField(key, p, func(s string) (string, error) { return s, valid(s) }, func(s string) string { return s })
	f.isUserText = true
	return f
}

// choiceField returns a field that takes one of two words. The word off is the default, and sets *p to zero. The
// word on sets *p to value. If on is "true", every spelling of a boolean is accepted.
func choiceField[T comparable](key string, p *T, value T, off, on string) field {
	f := scalarField(key, p, func(s string) (zero T, _ error) {
		if b, ok := config.ParseBool(s); ok && on == "true" {
			s = strconv.FormatBool(b)
		}
		switch {
		case strings.EqualFold(s, on):
			return value, nil
		case strings.EqualFold(s, off):
			return zero, nil
		}
		return zero, fmt.Errorf("%q is neither %s nor %s", s, off, on)
	}, func(T) string { return on })
	f.defaultText = off
	return f
}
