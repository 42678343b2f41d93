package subjectindex

import (
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// Selection is a set of subjects: those that one of the filters matches. A nil selection has all. One that is not of an open cursor must not be
// used after the index has changed.
type Selection struct {
	filters []string
	Known   []int8 // by the number of the subject: 1 wanted, -1 not, 0 not known yet
}

// NewSelection returns nil if there are no filters.
func NewSelection(filters ...string) *Selection {
	if len(filters) == 0 || slices.Contains(filters, ">") {
		return nil
	}
	return &Selection{filters: filters}
}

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

// forget notes that another subject gets a number.
func (s *Selection) forget(id uint32) {
	if s != nil && int(id) < len(s.Known) {
		s.Known[id] = 0
	}
}

func (s *Selection) Matches(subject string) bool {
	return s == nil || slices.ContainsFunc(s.filters, func(f string) bool { return wire.Match(f, subject) })
}
