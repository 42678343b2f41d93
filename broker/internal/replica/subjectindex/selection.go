package subjectindex

import (
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// Selection is the set of subjects that some filters match. It caches the result by subject ID. A nil Selection has all
// subjects.
//
// The index reuses IDs, and updates only the selections of open cursors. So any other Selection must not be used after
// the index has changed.
type Selection struct {
	filters []string
	Known   []int8 // the cache, by subject ID: 1 wanted, -1 not wanted, 0 not known yet
}

// NewSelection returns the selection of the subjects that the filters match. It is nil if there are no filters, or one
// matches everything.
func NewSelection(filters ...string) *Selection {
	if len(filters) == 0 || slices.Contains(filters, ">") {
		return nil
	}
	return &Selection{filters: filters}
}

// Wants reports whether the selection has the subject with an ID in x.
func (s *Selection) Wants(x *Index, id uint32) bool {
	if s == nil {
		return true
	}
	if int(id) >= len(s.Known) {
		s.Known = append(s.Known, make([]int8, len(x.Names)-len(s.Known))...)
	}
	if s.Known[id] == 0 {
		s.Known[id] = -1
		if s.Matches(x.Names[id].Name) {
			s.Known[id] = 1
		}
	}
	return s.Known[id] > 0
}

// forget clears the cached result for an ID that another subject gets.
func (s *Selection) forget(id uint32) {
	if s != nil && int(id) < len(s.Known) {
		s.Known[id] = 0
	}
}

// Matches reports whether the selection has a subject.
func (s *Selection) Matches(subject string) bool {
	return s == nil || slices.ContainsFunc(s.filters, func(f string) bool { return wire.Match(f, subject) })
}
