package native

import (
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/proto/wire"
)

// budgeted is a consumption that has a share in its member's budget instead of credit. It is the sink of its cursor, and
// a prefetch.Partition.
type budgeted struct{ *consumption }

func (m budgeted) Asked() bool { return m.member.Asked() }

func (m budgeted) Called() {
	m.post(func() {
		if m.cursor != nil || !m.member.Called() {
			m.proceed()
		}
	})
}

// proceed feeds a starved cursor. A cursor that reads or is parked uses its turn later.
func (m budgeted) proceed() {
	switch c := m.cursor; {
	case c == nil || c.state == cursorWaiting:
		m.member.Share.Pass()
	case c.state == cursorStarved:
		c.state = cursorIdle
		c.feed()
	}
}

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

func (m budgeted) pause(paused bool) {
	m.member.Share.Pause(paused)
	if m.cursor != nil {
		m.proceed()
	}
}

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
