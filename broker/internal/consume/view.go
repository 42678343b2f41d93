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
func (p *Partition) View(name string) *View {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.viewLocked(name)
}

// has reports whether the partition stores a consumer with this name, even a dormant one.
func (p *Partition) has(name string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.state.Progress(name) != nil
}

func (p *Partition) viewLocked(name string) *View {
	st := p.part.Stream()
	c := p.progressLocked(name)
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
		Kafka:       p.ofKafkaLocked(c),
		Rejoining:   p.rejoiningLocked(c),
	}
	if g := p.groups[name]; g != nil {
		v.Members = slices.Clone(g.members)
		v.Live = len(g.members) > 0
	}
	return v
}

// rejoiningLocked reports whether the consumer had another leader so recently that its members may still join.
func (p *Partition) rejoiningLocked(c *consumers.Consumer) bool {
	return c.ID <= p.election.lastID && time.Since(p.election.since) < rejoinWithin
}

// nextUnprocessed returns the first offset at or after from that a consumer has not processed.
func (p *Partition) nextUnprocessed(name string, from uint64) uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c := p.consumerLocked(name); c != nil {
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
