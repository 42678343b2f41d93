package gateway

import (
	"time"

	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/nats"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// Consumer implements nats.Log.
func (l natsLog) Consumer(name string) (nats.ConsumerState, bool) {
	s, ok := consume.Of(l.p).Stored(name)
	return nats.ConsumerState{ID: s.ID, From: s.From, To: s.To, Open: s.Open, Untold: nats.Loss{Start: s.Untold.Start, End: s.Untold.End}}, ok
}

// WatchConsumer implements an optional method of nats.Log.
func (l natsLog) WatchConsumer(name string, use func() (used time.Time, offset uint64, failures uint32, why string)) (stop func()) {
	return consume.Of(l.p).Watch(name, use)
}

// KeepConsumer implements nats.Log.
func (l natsLog) KeepConsumer(name string, from uint64, config wire.ConsumerConfig) (id uint64, err error) {
	if err := l.gateways.AllRead(cluster.FormatConsumers); err != nil {
		return 0, err
	}
	if err := consume.Of(l.p).Command(func(c *consumers.Commands) { c.Configure(name, from, &config) }); err != nil {
		return 0, err
	}
	s, ok := l.Consumer(name)
	if !ok {
		return 0, nats.ErrMoved
	}
	return s.ID, nil
}

// Finish implements nats.Log.
func (l natsLog) Finish(name string, id, floor uint64, offsets []uint64) error {
	if s, ok := l.Consumer(name); !ok || s.ID != id {
		return nats.ErrMoved
	}
	return consume.Of(l.p).Command(func(c *consumers.Commands) {
		c.Done(id, consumers.Range{Start: 0, End: floor})
		for _, offset := range offsets {
			if offset >= floor {
				c.Done(id, consumers.Range{Start: offset, End: offset + 1})
			}
		}
	})
}

// Lose implements nats.LossLog.
func (l natsLog) Lose(name string, id uint64, lost nats.Loss, told uint64) error {
	return consume.Of(l.p).StoreLoss(name, id, consumers.Range{Start: lost.Start, End: lost.End}, lost.Count, told)
}

// ForgetConsumer implements nats.Log.
func (l natsLog) ForgetConsumer(name string) error {
	s, ok := l.Consumer(name)
	if !ok {
		return nil
	}
	return consume.Of(l.p).Command(func(c *consumers.Commands) { c.Remove(s.ID) })
}
