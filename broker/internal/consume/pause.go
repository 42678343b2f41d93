package consume

import (
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// While a consumer is paused, a queue hands out no records, and the partitions of a consumer group have no owner. The
// members stay connected, so clients need not know about pauses.

// pausedUntil returns when the pause of a consumer ends, in Unix ms. It returns 0 if the consumer is not paused now. A
// NATS consumer has its pause in its settings, where NATS clients see and change it.
func pausedUntil(st *catalog.Stream, c *consumers.Consumer) int64 {
	until := c.PausedUntil
	if note := natsNote(st, c); strings.Contains(note, `"pause_until"`) {
		until = notedSettings(note).PauseUntil.UnixMilli()
	}
	if until <= nowMs() {
		return 0
	}
	return until
}

// pause pauses a consumer until a time, or resumes it with 0. The caller has claimed its name. For a NATS consumer it
// does nothing; see pauseNATS.
func (p *Partition) pause(name string, until int64) error {
	defer p.Changed(name)
	return p.edit(name, func(c *consumers.Consumer, out *consumers.Commands) {
		if c.PausedUntil != until && !ofNATS(p.part.Stream(), c) {
			out.Pause(name, until)
		}
	})
}

// pauseNATS asks the NATS front end to pause or resume a NATS consumer, and does nothing for other consumers. The front
// end claims the name itself.
func (p *Partition) pauseNATS(name string, until int64) error {
	st := p.part.Stream()
	note := ""
	p.mu.Lock()
	if c := p.state.Consumer(name); c != nil {
		note = natsNote(st, c)
	}
	p.mu.Unlock()
	if note == "" {
		return nil
	}
	var end time.Time
	if until != 0 {
		end = time.UnixMilli(until)
	}
	return p.node.PauseNATS(st.Name, notedSettings(note).Name, end)
}

// pauseCheck is how often a paused group checks whether its pause has ended. One timer would not do, because the end is
// a wall-clock time, and the clock may be set meanwhile.
const pauseCheck = time.Second

// followPauseLocked pauses or resumes the group, as the stored pause says. A read-only stream pauses it too.
func (g *group) followPauseLocked() {
	was := g.paused
	until := pausedUntil(g.partition.part.Stream(), g.consumer)
	if g.partition.part.Stream().ReadOnly != nil {
		// The stream may be moving to another cluster, which would deliver the same records again.
		until = wire.PausedUntilResumed
	}
	g.paused = until != 0
	if g.paused && g.pauseTimer == nil {
		g.pauseTimer = time.AfterFunc(min(time.Until(time.UnixMilli(until)), pauseCheck), func() {
			g.partition.mu.Lock()
			defer g.partition.mu.Unlock()
			g.pauseTimer = nil
			if !g.ended {
				g.followPauseLocked()
			}
		})
	}
	switch {
	case g.paused == was: // no change
	case g.consumer.Config.Kind != wire.KindQueue:
		g.balanceLocked()
	case g.queue != nil:
		for _, m := range g.members {
			m.updatePausedLocked()
		}
	}
}
