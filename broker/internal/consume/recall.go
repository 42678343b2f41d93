package consume

import (
	"fmt"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// recall describes a request to the member that owns a partition of a consumer group to return it, as in a rebalance.
// When the description changes, CheckRecall restarts its timeout.
type recall struct {
	grant uint64 // the value of group.grants, which tells one ownership from the next
	by    waiter
}

// waiter says who waits for a recalled partition.
type waiter uint8

const (
	nobody      waiter = iota // the consumer is paused
	sameMember                // the owner gets the partition back
	otherMember               // only in this case does a timeout end the owner
)

// Recalled reports whether the member has to return its partition.
func (m *Member) Recalled() bool {
	m.partition.mu.Lock()
	defer m.partition.mu.Unlock()
	return m.group.owner == m && m.group.recalled
}

// CheckRecall returns an error if another member has waited for the partition for longer than limit. The client calls
// it regularly between Recall and Returned, and ends the member with the error.
func (m *Member) CheckRecall(now time.Time, limit time.Duration) error {
	m.partition.mu.Lock()
	defer m.partition.mu.Unlock()
	g := m.group
	if m.gone || g.owner != m {
		return nil
	}
	r := recall{grant: g.grants, by: g.waiterLocked()}
	switch {
	case r != m.recall:
		// This is a new request, or another member waits now. The owner gets the full limit again.
		m.recall = r
		m.recallSince = now
	case now.Sub(m.recallSince) < limit: // keep waiting
	case r.by == otherMember:
		return &wire.Error{Code: wire.CodeFenced, Bits: wire.ErrorRetriable, Message: fmt.Sprintf(
			"the partition was not returned within %s: commit sooner, or ask for a longer rebalance timeout", limit)}
	case r.by == sameMember:
		// No other member needs the partition, so a slow owner is not punished: it keeps its position.
		m.recallSince = now
		g.cancelRecallLocked()
	}
	return nil
}

func (g *group) waiterLocked() waiter {
	switch next := g.nextOwnerLocked(); {
	case g.paused || next == nil:
		return nobody
	case next == g.owner:
		return sameMember
	}
	return otherMember
}

// cancelRecallLocked has the owner join again and continue where it is, as after a leader change. Its application may
// wait for more records before it commits, and would then never return the partition.
func (g *group) cancelRecallLocked() {
	m := g.owner
	g.reserveLocked(m.Name, rejoinWithin)
	g.owner = nil
	m.gone = true
	const lost = false
	g.leaveLocked(m, lost)
	m.Client.Evict(&wire.Error{
		Code:    wire.CodeNotLeader,
		Bits:    wire.ErrorRetriable,
		Message: "the member need not return the partition: consume again",
	})
}

// reserveLocked keeps the partition for the member with this name, for some time.
func (g *group) reserveLocked(name string, d time.Duration) {
	if g.timer != nil {
		g.timer.Stop()
	}
	g.reservedFor = name
	g.timer = time.AfterFunc(d, func() {
		g.partition.mu.Lock()
		defer g.partition.mu.Unlock()
		g.reservedFor = ""
		g.balanceLocked()
	})
}
