package catalog

import (
	"context"

	"github.com/tidewire/tidewire/internal/catalog/definitions"
)

// ChangeConsumers changes State.Consumers. It is for the node itself.
//
// Errors: those of the change and of package raft.
func (c *Catalog) ChangeConsumers(ctx context.Context, change *definitions.Change) error {
	_, err := c.propose(ctx, command{Op: opConsumers, Consumers: change})
	return err
}

// ForConsumers returns what the definitions of consumers need to know of the stream.
func (s *Stream) ForConsumers() definitions.Stream {
	return definitions.Stream{ID: s.ID, Name: s.Name, Subjects: s.AllSubjects()}
}

func changeConsumers(s *State, cmd *command) (*State, result) {
	if s.Consumers == nil || cmd.Consumers == nil {
		return s, result{err: ErrUnsupported}
	}
	table, err := s.Consumers.Apply(cmd.Consumers, definitions.Streams{
		Living: func(yield func(definitions.Stream) bool) {
			for _, st := range s.living {
				if !yield(st.ForConsumers()) {
					return
				}
			}
		},
		Complete: s.completeStreams,
	})
	if err != nil {
		return s, result{err: err}
	}
	next := *s
	next.Consumers = table
	return &next, result{}
}

// completeStreams yields the streams whose consumers the catalog defines, including deleted ones.
func (s *State) completeStreams(yield func(definitions.Stream) bool) {
	for _, st := range s.Streams {
		if !st.HoldsCopies() && !yield(st.ForConsumers()) {
			return
		}
	}
}

// releaseConsumers changes a state that is not published, after a stream has become a standby. A deleted stream keeps no
// definition alive: it would outlast the failback of all others.
func (s *State) releaseConsumers(st *Stream) {
	s.Consumers = s.Consumers.Release(st.ForConsumers(), func(yield func(definitions.Stream) bool) {
		for _, other := range s.living {
			if !other.HoldsCopies() && !yield(other.ForConsumers()) {
				return
			}
		}
	})
}

// fitConsumers fits the consumers of a state that is not published to a changed stream, or refuses the change.
func (s *State) fitConsumers(st *Stream) error {
	switch {
	case s.Consumers == nil:
	case s.Streams[st.ID] == nil:
		s.Consumers = s.Consumers.Purged(st.ID)
	case st.Deleted == 0:
		s.Consumers = s.Consumers.Settle(st.ForConsumers(), st.HoldsCopies())
		return s.Consumers.Admits(st.ForConsumers())
	}
	return nil
}
