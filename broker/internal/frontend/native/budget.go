package native

import (
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/proto/wire"
)

// sharedBudget is a consumption whose flow control is a prefetch budget instead of its own credit. All partitions that
// one member reads share the budget, and take turns to use it. It implements sink and prefetch.Partition.
type sharedBudget struct{ *consumption }

// Asked implements prefetch.Partition. It reports whether the client has asked for records.
func (m sharedBudget) Asked() bool { return m.member.RecordsRequested() }

// Called is how the budget tells this partition that its turn has come.
func (m sharedBudget) Called() {
	m.post(func() {
		// A member of a queue has no cursor, and its queue uses the turn.
		if m.cursor != nil || !m.member.TurnGranted() {
			m.proceed()
		}
	})
}

// proceed resumes a cursor that waits for the budget. If there is nothing to send, it passes the turn on.
// A cursor that is reading or parked uses its turn later.
func (m sharedBudget) proceed() {
	switch c := m.cursor; {
	case c == nil || c.state == cursorWaiting:
		m.member.Share.Pass()
	case c.state == cursorStarved:
		c.state = cursorIdle
		c.feed()
	}
}

// addCredit applies a CREDIT frame.
func (m sharedBudget) addCredit(c wire.Credit) {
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
func (m sharedBudget) pause(paused bool) {
	m.member.Share.Pause(paused)
	if m.cursor != nil {
		m.proceed()
	}
}

// hasCredit, room, frameSent and caughtUp implement sink. They replace the methods of consumption.
func (m sharedBudget) hasCredit() bool {
	if m.member.Paused.Load() {
		m.member.Share.Pass()
		return false
	}
	return m.member.Share.Fits()
}

func (m sharedBudget) room() int { return m.member.Share.Claim(replica.ChunkBytes) }

func (m sharedBudget) frameSent(c *cursor, size int) bool {
	m.member.Share.Spend(size, 0)
	return m.consumption.frameSent(c, size)
}

func (m sharedBudget) caughtUp(c *cursor) bool {
	m.member.Share.Pass()
	return m.consumption.caughtUp(c)
}
