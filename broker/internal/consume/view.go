package consume

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// View is a snapshot of one consumer in one partition. Package define collects the views of all partitions to decide
// how to create or change a consumer.
type View struct {
	consumers.Binding
	Name        string
	Config      wire.ConsumerConfig
	Scope       scope.Consumer
	PausedUntil int64 `json:",omitempty"` // 0 unless it is paused now
	Since       int64 `json:",omitempty"` // Unix ms; partitions that lack the consumer begin at this time. 0: not set
	OfNATS      bool  `json:"OfDoor,omitempty"`
	Kafka       bool  `json:",omitempty"` // only Kafka clients use it
	Rejoining   bool  `json:",omitempty"` // members of the previous leader may still join
	Live        bool  `json:",omitempty"` // it has Members

	Members []*Member `json:"-"`
}

// View returns the consumer with this name, even a dormant one. It returns nil if the partition has none.
func (a *Partition) View(name string) *View {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.viewLocked(name)
}

// has reports whether View would return a consumer.
func (a *Partition) has(name string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.state.Progress(name) != nil
}

func (a *Partition) viewLocked(name string) *View {
	st := a.part.Stream()
	c := a.state.Progress(name)
	if c == nil {
		return nil
	}
	v := &View{
		Binding:     c.Binding,
		Name:        name,
		Config:      c.Config,
		Scope:       *storedScope(st, c),
		PausedUntil: pausedUntil(st, c),
		Since:       c.Since,
		OfNATS:      ofNATS(st, c),
		Kafka:       a.ofKafkaLocked(c),
		Rejoining:   a.rejoiningLocked(c),
	}
	if g := a.groups[name]; g != nil {
		v.Members = slices.Clone(g.members)
		v.Live = len(g.members) > 0
	}
	return v
}

// rejoiningLocked reports whether the consumer had another leader so recently that its members may still join.
func (a *Partition) rejoiningLocked(c *consumers.Consumer) bool {
	return c.ID <= a.election.lastID && time.Since(a.election.since) < rejoinWithin
}

// nextUnprocessed returns the first offset at or after from that a consumer has not processed.
func (a *Partition) nextUnprocessed(name string, from uint64) uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	if c := a.state.Consumer(name); c != nil {
		return c.Next(from)
	}
	return from
}

// Consumable returns the partition that a CONSUME request names. It returns an error if the settings are invalid, or if
// no filter matches a subject of the stream.
func (cs *Consumers) Consumable(q *wire.Consume) (*replica.Partition, error) {
	if err := ValidSettings(q.Consumer, &q.Config); err != nil {
		return nil, err
	}
	p, err := cs.replicas.Find(q.Stream, q.Partition)
	if err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(q.Config.Filters, func(f string) bool { return env.Overlaps(p.Stream(), f) }) {
		return nil, &wire.Error{Code: wire.CodeSubjectMismatch, Message: fmt.Sprintf(
			"stream %q captures nothing that consumer %q wants (%q)", p.Stream().Name, q.Consumer, q.Config.Filters)}
	}
	return p, nil
}
