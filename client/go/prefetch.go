package client

import (
	"slices"

	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/proto/wire"
)

// allowance is the part of a member's prefetch budget (its window) that one node may use. The node divides it among its
// partitions, because only it knows which have records. member.mu guards it.
//
// The node may send granted bytes ahead. The client returns them as credit when the application has processed them. An
// allowance starts small, and grows in two stages while the application reads: up to the node's share of the window
// (growLocked), and then by doubling, if a long round trip limits the throughput (widenLocked).
type allowance struct {
	m        *member
	cn       *conn
	sessions []*memberSession // that are ready and live
	granted  int64            // how many bytes the node may send ahead; conn.credit counts them
	doubled  int              // how often it has grown beyond its part of the budget, for a distant node
	gauge    link.Gauge       // detects whether the round trip limits the throughput

	uncredited     int64            // processed bytes for which the node has got no new credit yet
	awaitingCredit []*memberSession // the sessions that have such bytes
	parked         int64            // bytes in memberSession.parked

	asked  int // with OnDemand: records that the node may still send
	unused int // with OnDemand: frames that have come since the application last took a record of this node
}

// maxGrantLocked returns the size up to which granted may grow: this node's share of the member's window.
func (a *allowance) maxGrantLocked() int64 {
	perPartition := a.m.window / int64(max(len(a.m.parts), 1))
	share := max(perPartition*int64(len(a.sessions)), firstCredit)
	return share << a.doubled
}

// sendLocked sends a CREDIT that concerns all sessions.
func (a *allowance) sendLocked(c wire.Credit) {
	a.cn.out.add(c.AppendTo(nil, a.sessions[0].corr))
	a.cn.out.writeSoon()
}

// restateLocked sends the node the current budget and demand, which replace all earlier ones.
func (a *allowance) restateLocked() {
	if p, isQueue := a.sessions[0].p.kind.(*queuePart); isQueue {
		p.q.restateDemandLocked(a)
	}
	a.sendLocked(wire.Credit{Budget: uint64(a.granted)})
}

// joinAllowanceLocked adds a session that the node has accepted, with its first credit, to the allowance of that node.
func (s *memberSession) joinAllowanceLocked() {
	m := s.p.m
	own := s.allowance
	i := slices.IndexFunc(m.allowances, func(a *allowance) bool { return a.cn == s.cn })
	if i < 0 {
		// This is the member's first session with the node, so the session's own allowance becomes the node's.
		own.sessions = []*memberSession{s}
		m.allowances = append(m.allowances, own)
		own.restateLocked()
		return
	}
	// The node has an allowance already. Release the session's first credit, and grow the shared allowance instead.
	a := m.allowances[i]
	s.allowance = a
	a.sessions = append(a.sessions, s)
	before := a.granted
	step := own.granted
	s.cn.releaseCredit(own.granted)
	if a.far() && s.cn.hasMuchCredit() { // each step would take a round trip
		step = a.maxGrantLocked()
		a.gauge.Begin()
	}
	a.growLocked(step)
	if a.granted != before {
		a.sendLocked(wire.Credit{Budget: uint64(a.granted)})
	}
}

// far reports whether several partitions share the allowance over a long link.
func (a *allowance) far() bool { return len(a.sessions) > 1 && a.cn.roundTrip() >= link.Far }

// hasMuchCredit reports whether the connection can spare credit for a member that may stay idle.
func (cn *conn) hasMuchCredit() bool {
	cn.mu.Lock()
	defer cn.mu.Unlock()
	return uint64(cn.credit) < cn.welcome.CreditLimit/4
}

// leaveAllowanceLocked removes a session that has ended. The node frees its bytes by itself.
func (s *memberSession) leaveAllowanceLocked() {
	a := s.allowance
	a.uncredited -= s.uncredited
	a.sessions = without(a.sessions, s)
	a.awaitingCredit = without(a.awaitingCredit, s)
	if len(a.sessions) == 0 {
		a.m.allowances = without(a.m.allowances, a)
		a.cn.releaseCredit(a.granted)
	} else if a.m.err == nil {
		a.restateLocked() // the last frames of the session may have been dropped, in both directions
	}
}

func without[T comparable](all []T, one T) []T {
	if i := slices.Index(all, one); i >= 0 {
		return slices.Delete(all, i, i+1)
	}
	return all
}

// creditLocked counts bytes as processed. When there are enough, it tells the node, and lets the
// allowance grow.
func (s *memberSession) creditLocked(size int64) {
	if !s.live || size == 0 {
		return
	}
	a := s.allowance
	if s.uncredited == 0 {
		a.awaitingCredit = append(a.awaitingCredit, s)
	}
	s.uncredited += size
	a.uncredited += size
	before := a.granted
	enough := a.granted / 2
	if a.far() {
		// Credit takes long to reach a distant node, so return it in smaller steps, before the node runs out.
		enough = a.granted / 16
	}
	if !a.widenLocked(size) && a.uncredited < enough {
		return
	}
	a.growLocked(a.granted * int64(len(a.sessions)))
	a.shrinkLocked()
	if a.granted != before {
		a.sendLocked(wire.Credit{Budget: uint64(a.granted)})
	}
	for _, s := range a.awaitingCredit {
		a.cn.out.add(wire.Credit{Bytes: uint64(s.uncredited)}.AppendTo(nil, s.corr))
		s.uncredited = 0
	}
	clear(a.awaitingCredit)
	a.awaitingCredit = a.awaitingCredit[:0]
	a.uncredited = 0
	a.cn.out.writeSoon()
}

// widenLocked doubles a full-grown allowance if the round trip limits the member, and reports whether it did.
func (a *allowance) widenLocked(processed int64) bool {
	limits := a.granted >= a.maxGrantLocked() && a.gauge.Limits(processed, a.granted, a.cn.roundTrip())
	if !limits {
		return false
	}
	newWindow := 2 * a.granted * int64(len(a.m.parts)) / int64(len(a.sessions)) // if all nodes had as much
	if !a.cn.widen(a.granted, newWindow, a.m.room) {
		return false
	}
	a.granted *= 2
	a.doubled++
	return true
}

// growLocked raises granted by up to step, within its part of the budget and the credit of the connection.
func (a *allowance) growLocked(step int64) {
	cn := a.cn
	cn.mu.Lock()
	defer cn.mu.Unlock()
	connectionRoom := int64(min(cn.welcome.CreditLimit, 1<<62)) - cn.credit
	more := max(0, min(step, a.maxGrantLocked()-a.granted, connectionRoom))
	cn.credit += more
	a.granted += more
}

// shrinkLocked gives up the part of the partitions that have moved to other nodes.
func (a *allowance) shrinkLocked() {
	if surplus := a.granted - a.maxGrantLocked(); surplus > 0 {
		a.cn.releaseCredit(surplus)
		a.granted -= surplus
	}
}

// parkLocked puts a frame of a paused partition aside. The other partitions get its room, so the parked frames need a
// limit of their own. Beyond it, the client drops them, and the node sends them again after the pause.
func (s *memberSession) parkLocked(d delivered) {
	a := s.allowance
	if a.parked < a.granted {
		s.parked = append(s.parked, d)
		a.parked += int64(len(d.runs))
		return
	}
	// Ask the node to rewind to the first record that is dropped. Until it confirms that, onRecords drops what arrives.
	s.rewinds++
	from := max(d.header.First, s.p.kind.(*consumerPart).next)
	s.cn.out.add(wire.Ownership{Change: wire.OwnershipRewound, Offset: from}.AppendTo(nil, s.corr))
	s.cn.out.writeSoon()
	d.buf.free()
	d.doneLocked()
	s.dropQueuedLocked()
}
