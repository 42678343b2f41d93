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

// DerivesConsumers reports whether partitions may store nothing for a consumer that has not moved there.
func (s *State) DerivesConsumers() bool { return s.Format == NewestFormat }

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
		Complete:      s.completeStreams,
		NotesArrivals: s.DerivesConsumers(),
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

// fitConsumers updates the consumers after st was created, changed or purged. old is nil if it is new. fitConsumers
// returns an error if two consumers with the same name would then read st. s must not be published yet.
func (s *State) fitConsumers(old, st *Stream) error {
	switch {
	case s.Consumers == nil:
	case s.Streams[st.ID] == nil:
		s.Consumers = s.Consumers.Purged(st.ID)
	case st.Deleted == 0:
		s.Consumers = s.Consumers.Settle(st.ForConsumers(), st.HoldsCopies())
		if old != nil && s.DerivesConsumers() {
			before := old.ForConsumers()
			if old.Standby() && !st.Standby() { // its consumers were those of its source
				before.Subjects = nil
			}
			s.Consumers = s.Consumers.Arrive(before, st.ForConsumers())
		}
		return s.Consumers.Admits(st.ForConsumers())
	}
	return nil
}
