package consume

import (
	"cmp"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// ScopeOf returns what a consumer with these settings reads and writes.
func ScopeOf(c *wire.ConsumerConfig) *scope.Consumer {
	return &scope.Consumer{Reads: c.Filters, DeadLetter: c.DeadLetter}
}

// storedScope returns what a stored consumer reads and writes; nil if c is nil.
func storedScope(st *catalog.Stream, c *consumers.Consumer) *scope.Consumer {
	if c == nil {
		return nil
	}
	s := ScopeOf(&c.Config)
	if note := natsNote(st, c); note != "" {
		if env.CoversAll(st, s.Reads) { // it reads only this stream, so permissions on the stream's subjects suffice
			s.Reads = st.AllSubjects()
		}
		s.DeliverTo = deliverSubject(note)
	}
	return s
}

// Authorize returns an error if the client of a member may not use the consumer any more.
func (m *Member) Authorize(may scope.Rights) error {
	p := m.partition
	p.mu.Lock()
	defer p.mu.Unlock()
	name := m.group.consumer.Name
	c := cmp.Or(p.state.Consumer(name), m.group.consumer)
	return scope.Authorize(may, name, storedScope(p.part.Stream(), c), nil)
}

// MayRead reports whether the client of a member may read these filters.
func (m *Member) MayRead(filters []string) bool { return m.partition.node.MayRead(m.Identity, filters) }

// Reads returns the filters of the records that the member gets. They include the filters that it asked for.
func (m *Member) Reads() []string {
	m.partition.mu.Lock()
	defer m.partition.mu.Unlock()
	return m.group.filters
}
