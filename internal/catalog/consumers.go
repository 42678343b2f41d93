package catalog

import (
	"context"

	"github.com/tidewire/tidewire/internal/catalog/definitions"
)

// ChangeConsumers applies a change to the definitions of consumers, State.Consumers. Only the node itself calls it.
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

// releaseConsumers deletes the consumers that read only st, which has become a standby. s must not be published yet. A
// deleted stream does not keep a consumer alive, because the consumer would then outlast the failback of all other
// streams.
func (s *State) releaseConsumers(st *Stream) {
	s.Consumers = s.Consumers.Release(st.ForConsumers(), func(yield func(definitions.Stream) bool) {
		for _, other := range s.living {
			if !other.HoldsCopies() && !yield(other.ForConsumers()) {
				return
			}
		}
	})
}

// fitConsumers updates the consumers after st was created, changed or purged. It returns an error if two consumers with
// the same name would then read st. s must not be published yet.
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
