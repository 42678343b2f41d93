package broker

import (
	"github.com/tidewire/tidewire/broker/nats"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// Consumer implements nats.Log.
func (l natsLog) Consumer(name string) (nats.ConsumerState, bool) {
	s, ok := consumersOf(l.p).stored(name)
	return nats.ConsumerState{ID: s.ID, From: s.From, To: s.To, Open: s.Open, Untold: nats.Loss{Start: s.Untold.Start, End: s.Untold.End}}, ok
}

// KeepConsumer implements nats.Log.
func (l natsLog) KeepConsumer(name string, from uint64, config wire.ConsumerConfig) (id uint64, err error) {
	if err := l.n.allRead(cluster.FormatConsumers); err != nil {
		return 0, err
	}
	if err := consumersOf(l.p).command(func(c *consumers.Commands) { c.Configure(name, from, &config) }); err != nil {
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
	return consumersOf(l.p).command(func(c *consumers.Commands) {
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
	return consumersOf(l.p).storeLoss(name, id, consumers.Range{Start: lost.Start, End: lost.End}, lost.Count, told)
}

// ForgetConsumer implements nats.Log.
func (l natsLog) ForgetConsumer(name string) error {
	s, ok := l.Consumer(name)
	if !ok {
		return nil
	}
	return consumersOf(l.p).command(func(c *consumers.Commands) { c.Remove(s.ID) })
}
