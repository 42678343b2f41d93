package httpapi

import (
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/internal/text/units"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// query has the parameters of a request. Its methods keep the first error, so a route checks err once.
type query struct {
	url.Values
	err error
}

// parseQuery refuses a parameter that is not known, so that a misspelled one is not lost. Its errors have no values:
// one may be a token.
func parseQuery(raw string, known []string) (query, error) {
	values, err := url.ParseQuery(raw)
	if err != nil {
		return query{}, malformed("the query cannot be read: %v; write %% as %%25, and ; as %%3B", err)
	}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		switch {
		case len(known) == 0:
			return query{}, malformed("this route has no parameter %.20q, nor any other", name)
		case !slices.Contains(known, name):
			return query{}, malformed("this route has no parameter %.20q: it has %s", name, strings.Join(known, ", "))
		case len(values[name]) > 1 && name != "header":
			return query{}, malformed("the query has %s more than once", name)
		}
	}
	return query{Values: values}, nil
}

// refuse records an error about a parameter, unless there already is one.
func (q *query) refuse(name string, why any) {
	if q.err == nil {
		q.err = malformed("%s: %v", name, why)
	}
}

// text returns a parameter that must be UTF-8.
func (q *query) text(name string) string {
	if !utf8.ValidString(q.Get(name)) {
		q.refuse(name, "is not UTF-8")
	}
	return q.Get(name)
}

// number returns a parameter, or usual if it is absent.
func (q *query) number(name string, usual uint64) uint64 {
	if !q.Has(name) {
		return usual
	}
	n, err := units.ParseCount(q.Get(name))
	if err != nil {
		q.refuse(name, err)
	}
	return n
}

// flag reports whether a parameter is true. A parameter without a value counts as true.
func (q *query) flag(name string) bool {
	value, ok := units.ParseBool(q.Get(name))
	if !ok && q.Get(name) != "" {
		q.refuse(name, "is not true or false")
	}
	return value || (!ok && q.Has(name))
}

// duration returns a parameter, or nil if it is absent or 0.
func (q *query) duration(name string) *durationpb.Duration {
	if !q.Has(name) {
		return nil
	}
	d, err := units.ParseDuration(q.Get(name))
	if err != nil {
		q.refuse(name, err)
	}
	if d == 0 {
		return nil
	}
	return durationpb.New(d)
}

// start returns the parameter from, or nil if it is absent.
func (q *query) start() *logv1.Start {
	text := q.Get("from")
	offset, offsetErr := strconv.ParseUint(text, 10, 64)
	// a query turns the + of a time zone into a blank
	at, timeErr := time.Parse(time.RFC3339, strings.Replace(text, " ", "+", 1))
	if ago, err := units.ParseDuration(text); err == nil && ago > 0 {
		at = time.Now().Add(-ago)
		timeErr = nil
	}
	switch {
	case !q.Has("from"):
	case text == "first":
		return &logv1.Start{From: &logv1.Start_First{First: true}}
	case text == "next":
		return &logv1.Start{From: &logv1.Start_Next{Next: true}}
	case text == "last":
		return &logv1.Start{From: &logv1.Start_Last{Last: 1}}
	case offsetErr == nil:
		return &logv1.Start{From: &logv1.Start_Offset{Offset: offset}}
	case timeErr == nil:
		return &logv1.Start{From: &logv1.Start_Time{Time: timestamppb.New(at)}}
	default:
		q.refuse("from",
			strconv.Quote(
				text)+" is not first, last, next, an offset (4711), a time (2026-01-02T15:04:05Z) or how long ago (10m)")
	}
	return nil
}
