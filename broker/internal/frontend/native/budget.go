package native

import (
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/proto/wire"
)

// budgeted is a consumption whose flow control is a prefetch budget instead of its own credit. All partitions that one
// member reads share the budget, and take turns to use it. budgeted implements sink and prefetch.Partition.
type budgeted struct{ *consumption }

func (m budgeted) Asked() bool { return m.member.Asked() }

// Called is how the budget tells this partition that its turn has come.
func (m budgeted) Called() {
	m.post(func() {
		if m.cursor != nil || !m.member.Called() {
			m.proceed()
		}
	})
}

// proceed resumes a cursor that waits for the budget. If there is nothing to send, it passes the turn on.
// A cursor that is reading or parked uses its turn later.
func (m budgeted) proceed() {
	switch c := m.cursor; {
	case c == nil || c.state == cursorWaiting:
		m.member.Share.Pass()
	case c.state == cursorStarved:
		c.state = cursorIdle
		c.feed()
	}
}

// more applies a CREDIT frame.
func (m budgeted) more(c wire.Credit) {
	share := m.member.Share
	share.Credit(c.Bytes)
	switch {
	case c.Budget > 0:
		share.Budget.Resize(int64(min(c.Budget, uint64(m.session.creditLimit()))))
	case c.OnDemand:
		share.Budget.Ask(c.Records)
	case c.MaxInFlight > 0:
		m.member.AddCredit(c)
	}
}

// pause applies a PAUSED frame.
func (m budgeted) pause(paused bool) {
	m.member.Share.Pause(paused)
	if m.cursor != nil {
		m.proceed()
	}
}

// open, room, ready and caughtUp implement sink.
func (m budgeted) open() bool {
	if m.member.Paused.Load() {
		m.member.Share.Pass()
		return false
	}
	return m.member.Share.Fits()
}

func (m budgeted) room() int { return m.member.Share.Claim(replica.ChunkBytes) }

func (m budgeted) ready(c *cursor, size int) bool {
	m.member.Share.Spend(size, 0)
	return m.consumption.ready(c, size)
}

func (m budgeted) caughtUp(c *cursor) bool {
	m.member.Share.Pass()
	return m.consumption.caughtUp(c)
}
