package config

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/internal/text/units"
)

// value is the text of a setting and the place that gave it.
type value struct {
	Text   string
	Origin string
}

// set parses v and stores it in c. A problem names the value and says which values are allowed.
func (s *Setting) set(c *Config, v value) Problems {
	shown := units.Quoted(v.Text)
	if s.Secret {
		shown = "its value"
	}
	bad := func(id explain.ID, format string, args ...any) Problems {
		return Problems{{ID: id, Where: v.Origin, What: s.Key + ": " + fmt.Sprintf(format, args...)}}
	}
	// unparsable reports a value that cannot be parsed. todo says what to give instead, unless err has better advice.
	unparsable := func(err error, todo string) Problems {
		e, _ := errors.AsType[*ValueError](err) // units.go returns no other errors
		if e.Todo != "" {
			todo = e.Todo
		}
		return bad(idType, "%s %s: %s", shown, e.Why, todo)
	}
	if s.None && strings.EqualFold(strings.TrimSpace(v.Text), "none") {
		s.put(c, -1)
		return nil
	}
	var n int64
	switch s.Kind {
	case Text:
		parse := ParseText
		if s.Path {
			parse = ParsePath
		}
		text, err := parse(v.Text)
		if err != nil {
			return unparsable(err, "")
		}
		if len(s.OneOf) > 0 {
			i := slices.IndexFunc(s.OneOf, func(word string) bool { return strings.EqualFold(word, text) })
			if i < 0 {
				last := len(s.OneOf) - 1
				return bad(idType, "%s is not %s or %s", shown, strings.Join(s.OneOf[:last], ", "), s.OneOf[last])
			}
			text = s.OneOf[i]
		}
		*s.field(c).(*string) = text
		return nil
	case List:
		list, problems := parseIssuers(v)
		if problems == nil {
			*s.field(c).(*[]broker.Issuer) = list
		}
		return problems
	case Bool:
		b, ok := ParseBool(v.Text)
		if !ok {
			return bad(idType, "%s is not true or false", shown)
		}
		*s.field(c).(*bool) = b
		return nil
	case Ratio:
		r, err := ParseNumber(v.Text)
		if err != nil {
			return unparsable(err, "give a number above 0, at most 1")
		}
		if !(r > 0 && r <= 1) { // in broker.Config, 0 means the default
			return bad(idRange, "%s is not above 0 and at most 1", shown)
		}
		*s.field(c).(*float64) = r
		return nil
	case Count:
		u, err := ParseCount(v.Text)
		if err != nil {
			return unparsable(err, "give a number from "+s.Range())
		}
		n = int64(min(u, math.MaxInt64))
	case Bytes:
		u, err := ParseBytes(v.Text)
		if err != nil {
			return unparsable(err, "")
		}
		n = int64(min(u, math.MaxInt64))
	case Duration:
		d, err := ParseDuration(v.Text)
		if err != nil {
			return unparsable(err, "")
		}
		n = int64(d)
	}
	if n < s.Min {
		return bad(idRange, "%s is below %s: give %s", shown, s.number(s.Min), s.Range())
	}
	if n > s.Max {
		return bad(idRange, "%s is above %s: give %s", shown, s.number(s.Max), s.Range())
	}
	s.put(c, n)
	return nil
}

// put sets a Count, Bytes or Duration to n. For the word none, n is -1: a Duration then becomes 0, and a Text or a List
// becomes empty.
func (s *Setting) put(c *Config, n int64) {
	switch p := s.field(c).(type) {
	case *string:
		*p = ""
	case *[]broker.Issuer:
		*p = nil
	case *int:
		*p = int(n)
	case *int64:
		*p = n
	case *time.Duration:
		*p = time.Duration(max(n, 0))
	}
}

// nearest returns the setting whose key is spelled most like key, or "" if none is similar.
func nearest(key string) string {
	best := ""
	bestDistance := 1 + len(key)/3 // the largest distance that still counts as similar
	for i := range table {
		k := table[i].Key
		d := prose.Distance(key, k)
		if _, name, ok := strings.Cut(k, "."); ok {
			d = min(d, 1+prose.Distance(key[strings.LastIndexByte(key, '.')+1:], name)) // right name, wrong section
		}
		if d < bestDistance || (d == bestDistance && best == "") {
			best = k
			bestDistance = d
		}
	}
	return best
}
