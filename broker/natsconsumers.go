package broker

import (
	"github.com/tidewire/tidewire/broker/nats"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// Consumer implements nats.Log.
func (l natsLog) Consumer(name string) (s nats.ConsumerState, ok bool) {
	a := &l.p.consumers
	a.mu.Lock()
	defer a.mu.Unlock()
	c := a.state.Consumer(name)
	if c == nil {
		return s, false
	}
	s = nats.ConsumerState{ID: c.ID, From: c.Floor, To: c.End(), Untold: nats.Loss{Start: c.Untold.Start, End: c.Untold.End}}
	for _, r := range c.Left(c.Floor, s.To) {
		for offset := r.Start; offset < r.End; offset++ {
			s.Open = append(s.Open, offset)
		}
	}
	return s, true
}

// KeepConsumer implements nats.Log.
func (l natsLog) KeepConsumer(name string, from uint64, config wire.ConsumerConfig) (id uint64, err error) {
	if err := l.n.allRead(cluster.FormatConsumers); err != nil {
		return 0, err
	}
	if err := l.p.consumers.command(func(c *consumers.Commands) { c.Configure(name, from, &config) }); err != nil {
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
	return l.p.consumers.command(func(c *consumers.Commands) {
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
	a := &l.p.consumers
	return a.command(func(out *consumers.Commands) {
		c := a.state.Consumer(name)
		if c == nil || c.ID != id { // Finish says so
			return
		}
		out.Done(id, consumers.Range{End: lost.End})
		a.noteLostLocked(c, consumers.Range{Start: lost.Start, End: lost.End}, lost.Count)
		if told > 0 {
			a.noteToldLocked(id, told)
		}
	})
}

// ForgetConsumer implements nats.Log.
func (l natsLog) ForgetConsumer(name string) error {
	s, ok := l.Consumer(name)
	if !ok {
		return nil
	}
	return l.p.consumers.command(func(c *consumers.Commands) { c.Remove(s.ID) })
}
