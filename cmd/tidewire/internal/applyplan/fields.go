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

// field is one key of a stream, consumer or quota. It points into that thing.
type field struct {
	key   string
	list  bool
	bare  bool                    // a list with one element is written without brackets
	free  bool                    // the value is the user's text, even if it looks like a number or a boolean
	set   func(text string) error // for a list, it adds one element
	texts func() []string         // empty for the default
	unset string                  // the default in a diff; empty: none
	path  string                  // in the update mask of the admin API
}

// held returns the value that holds: the default, unless the field is set. It is empty if there is neither.
func (f field) held() []string {
	if texts := f.texts(); len(texts) > 0 || f.unset == "" {
		return texts
	}
	return []string{f.unset}
}

func (f field) text() string { return cmp.Or(strings.Join(f.held(), ", "), none) }

func (s *Stream) fields() []field {
	all := []field{{key: "subjects", path: "subjects", list: true, free: true, set: s.addSubject, texts: s.Filters}}
	for _, setting := range streamsettings.All {
		all = append(all, s.field(setting))
	}
	return all
}

func (s *Stream) field(setting streamsettings.Setting) field {
	n := setting.Get(s.Stream)
	f := settingField(setting, &n)
	if setting.Unset != 0 {
		f.unset = settingField(setting, &setting.Unset).text()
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

// settingField returns a field for a value in the unit of a setting.
func settingField(setting streamsettings.Setting, n *uint64) (f field) {
	switch setting.Unit {
	case streamsettings.Count:
		f = count(setting.Key, n, setting.Least, cmp.Or(setting.Most, math.MaxUint64))
	case streamsettings.Bytes:
		f = single(setting.Key, n, func(text string) (uint64, error) { return setting.CheckBytes(parseBytes(text)) }, bytesText)
	case streamsettings.Duration:
		f = single(setting.Key, n, func(text string) (uint64, error) {
			parse := parseDuration
			if setting.Fine {
				parse = parseFineDuration
			}
			d, err := parse(text, cmp.Or(time.Duration(setting.Most), math.MaxInt64))
			if least := time.Duration(setting.Least); err == nil && d > 0 && d < least {
				err = fmt.Errorf("%q is shorter than %s", text, durationText(least))
			}
			return uint64(d), err
		}, func(n uint64) string { return durationText(time.Duration(n)) })
	case streamsettings.Switch:
		f = either(setting.Key, n, 1, "false", "true")
	}
	return f
}

// SetSetting parses the value of a setting as in a file, and sets it in st.
func SetSetting(st *adminv1.Stream, setting streamsettings.Setting, text string) error {
	return (&Stream{Stream: st}).field(setting).set(text)
}

// SettingText returns the value of a setting as `export` writes it. Without one, it returns the default or "none".
func SettingText(st *adminv1.Stream, setting streamsettings.Setting) string {
	return (&Stream{Stream: st}).field(setting).text()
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

// validFilter also refuses a filter that is probably a list, or that has quotes which YAML did not remove.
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

func (c *Consumer) fields() []field {
	ackWait := duration("ack_wait", &c.AckWait, longestWait)
	ackWait.unset = config.DurationText(consumers.DefaultAckWait)
	backoff := field{key: "backoff", list: true, set: c.addBackoff, unset: durationText(consumers.DefaultBackoff), texts: func() (all []string) {
		for _, d := range c.Backoff {
			all = append(all, durationText(d))
		}
		return all
	}}
	return []field{
		either("kind", &c.Queue, true, "positions", "queue"),
		{key: "filter", list: true, bare: true, free: true, set: c.addFilter, texts: func() []string { return c.Filters }},
		ackWait,
		count("max_deliveries", &c.MaxDeliveries, 0, math.MaxInt32),
		backoff,
		word("dead_letter", &c.DeadLetter, wire.ValidSubject),
		duration("expire", &c.Expire, longestWait),
		either("from", &c.FromNext, true, "first", "next"),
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

// normal sets the fields to zero that have their default.
func (c *Consumer) normal() {
	if c.AckWait == consumers.DefaultAckWait {
		c.AckWait = 0
	}
}

func quotaFields(q *auth.Quota) (all []field) {
	for i := range q.Limits {
		l := auth.Limit(i)
		all = append(all, single(l.String(), &q.Limits[l], func(s string) (uint64, error) { return ParseLimit(l, s) },
			func(n uint64) string { return LimitText(l, n) }))
	}
	return all
}

// single returns a field with one value. The zero value is its default.
func single[T comparable](key string, p *T, parse func(string) (T, error), text func(T) string) field {
	return field{key: key,
		set: func(s string) (err error) {
			*p, err = parse(s)
			return err
		},
		texts: func() []string {
			if *p == *new(T) {
				return nil
			}
			return []string{text(*p)}
		}}
}

func count(key string, p *uint64, least, most uint64) field {
	return single(key, p, func(s string) (uint64, error) {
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

func duration(key string, p *time.Duration, most time.Duration) field {
	return single(key, p, func(s string) (time.Duration, error) { return parseDuration(s, most) }, durationText)
}

// parseDuration reads a duration that nodes store in whole milliseconds.
func parseDuration(s string, most time.Duration) (time.Duration, error) {
	d, err := parseFineDuration(s, most)
	if err == nil && d%time.Millisecond != 0 {
		err = fmt.Errorf("%q is not in whole milliseconds", s)
	}
	return d, err
}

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

func word(key string, p *string, valid func(string) error) field {
	f := single(key, p, func(s string) (string, error) { return s, valid(s) }, func(s string) string { return s })
	f.free = true
	return f
}

// either returns a field that has one of two words. The word off is its default, and the word on stands for value.
func either[T comparable](key string, p *T, value T, off, on string) field {
	f := single(key, p, func(s string) (zero T, _ error) {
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
	f.unset = off
	return f
}
