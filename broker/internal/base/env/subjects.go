package env

import (
	"slices"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// Overlaps reports whether a record of the stream can have a subject that filter matches.
func Overlaps(st *catalog.Stream, filter string) bool {
	for _, f := range st.AllSubjects() {
		if wire.Overlap(f, filter) {
			return true
		}
	}
	return false
}

// Covers reports whether filter matches every subject that a record of the stream can have.
func Covers(st *catalog.Stream, filter string) bool {
	for _, f := range st.AllSubjects() {
		if !wire.Covers(filter, f) {
			return false
		}
	}
	return true
}

// CoversAll reports whether the filters match every subject that a record of the stream can have.
func CoversAll(st *catalog.Stream, filters []string) bool {
	return CoversFilters(filters, st.AllSubjects())
}

// CoversFilters reports whether each of the others matches only subjects that one of the filters matches.
func CoversFilters(filters, others []string) bool {
	return !slices.ContainsFunc(others, func(other string) bool {
		return !slices.ContainsFunc(filters, func(f string) bool { return wire.Covers(f, other) })
	})
}

// Matches reports whether any of the filters matches the subject.
func Matches(filters []string, subject []byte) bool {
	for _, f := range filters {
		if wire.Match(f, subject) {
			return true
		}
	}
	return false
}
