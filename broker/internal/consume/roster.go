package consume

import (
	"maps"
	"math/rand/v2"
	"slices"
	"time"
)

// Which worker holds which record is not replicated, because that would cost a write for each delivery. Only the roster
// is: the tickets (random IDs) of the workers that have got records and have not left. A new leader delivers nothing
// until these workers have returned and claimed their records (claims.go), or until returnTime has passed.

const (
	// returnTime is how long after the first worker the others may return. A client needs up to 4 s to give up a
	// silent node.
	returnTime = 5 * time.Second
	// returnWithin is how long after an election, or after its workers were ended, a queue expects them back at all.
	returnWithin = time.Minute
)

// roster is the workers of a queue that may hold records. absent is a subset of listed. The queue delivers nothing
// while absent or claiming has an entry.
type roster struct {
	listed   map[uint64]bool // their tickets; nil until the stored ones are read
	absent   map[uint64]bool // the listed workers that have not claimed their records
	claiming []*Member       // the workers that wait for the answer to their claims
	changed  bool            // the group is in Partition.rosters
}

// listing is a member's entry in the roster.
type listing struct {
	ticket   uint64 // 0: it has none
	stored   bool   // a majority has the ticket
	withheld []withheldFrames
}

// withheldFrames wait until the ticket of their member is stored.
type withheldFrames struct {
	frames  []byte
	records uint64
}

// loadRosterLocked reads the roster, and admits the workers that have joined so far. The state must have all commands.
func (g *group) loadRosterLocked() {
	p := g.partition
	r := &g.roster
	r.listed = make(map[uint64]bool)
	for _, ticket := range g.consumer.Roster() {
		r.listed[ticket] = true
	}
	r.absent = maps.Clone(r.listed)
	for _, m := range g.members {
		g.admitLocked(m)
	}
	if len(r.absent) > 0 {
		time.AfterFunc(min(returnTime, returnWithin-time.Since(p.takeover)), g.giveUpAbsent)
	}
}

// giveUpAbsent lets other workers have the records of those that have not returned.
func (g *group) giveUpAbsent() {
	g.partition.mu.Lock()
	defer g.partition.mu.Unlock()
	if g.ended || g.partition.node.Draining.Load() {
		// A node that shuts down keeps the tickets, so that the next leader still waits for these workers.
		return
	}
	for ticket := range g.roster.absent {
		g.unlistLocked(ticket)
	}
	clear(g.roster.absent)
	g.pumpLocked()
}

// awaitsWorkersLocked reports whether the queue must deliver nothing, because it does not know yet what workers hold.
// This holds even if all records look processed, because the queue skips a running job whose record is deleted.
func (g *group) awaitsWorkersLocked() bool {
	return len(g.roster.claiming) > 0 || len(g.roster.absent) > 0
}

// admitLocked checks the ticket of a worker that has joined. If it is not valid, the worker has lost its records.
func (g *group) admitLocked(m *Member) {
	p := g.partition
	r := &g.roster
	if r.listed == nil || !m.Claims {
		// Either loadRosterLocked admits the worker later, or the client cannot claim records and so needs no ticket.
		return
	}
	if ticket := m.claims.Ticket; r.absent[ticket] {
		delete(r.absent, ticket)
		m.rosterEntry = listing{ticket: ticket, stored: true}
		if len(m.claims.Jobs) > 0 {
			r.claiming = append(r.claiming, m)
			return
		}
	} else if !ofNATS(p.part.Stream(), g.consumer) {
		// The worker is new, or the queue has stopped waiting for it. Its new ticket is listed with its first records.
		m.rosterEntry.ticket = rand.Uint64() | 1 // never 0
	}
	m.claims.refuseRest()
	g.answerClaimsLocked(m)
}

// withholdLocked adds a worker to the roster when it gets its first records. It returns true if it keeps the frames. It
// delivers them once the roster is replicated, so that the next leader would wait for this worker.
func (g *group) withholdLocked(m *Member, frames []byte, records uint64) bool {
	l := &m.rosterEntry
	if l.stored || l.ticket == 0 {
		return false
	}
	l.withheld = append(l.withheld, withheldFrames{frames: frames, records: records})
	if len(l.withheld) > 1 { // the first frames have started the write of the roster
		return true
	}
	g.roster.listed[l.ticket] = true
	g.storeRosterLocked()
	g.afterLocked(func() {
		for _, w := range l.withheld {
			m.Client.Deliver(w.frames, w.records)
		}
		l.withheld = nil
		l.stored = true
		g.pumpLocked() // for a Poll
	})
	return true
}

// leaveQueueLocked removes a worker from the queue. A node that shuts down disconnects its clients, so a worker whose
// connection is lost then stays in the roster, and can claim its records at the next leader.
func (g *group) leaveQueueLocked(m *Member, lost bool) {
	p := g.partition
	r := &g.roster
	r.claiming = slices.DeleteFunc(r.claiming, func(other *Member) bool { return other == m })
	returns := lost && m.rosterEntry.stored && p.node.Draining.Load()
	if returns {
		r.absent[m.rosterEntry.ticket] = true
		p.takeover = time.Now()
	} else {
		g.unlistLocked(m.rosterEntry.ticket)
	}
	g.queue.Leave(&m.worker, lost && !returns, nowMs(), &p.commands)
}

func (g *group) unlistLocked(ticket uint64) {
	if g.roster.listed[ticket] {
		delete(g.roster.listed, ticket)
		g.storeRosterLocked()
	}
}

// storeRosterLocked schedules the roster for the next log entry, which covers all changes until then.
func (g *group) storeRosterLocked() {
	if p := g.partition; !g.roster.changed {
		g.roster.changed = true
		p.rosters = append(p.rosters, g)
		p.flushLocked()
	}
}

// addRostersLocked adds the commands for the rosters that have changed.
func (p *Partition) addRostersLocked() {
	for _, g := range p.rosters {
		g.roster.changed = false
		if g.consumer.Counters() == "" { // a NATS consumer stores its counters in place of a roster
			p.commands.Roster(g.consumer.ID, slices.Sorted(maps.Keys(g.roster.listed)))
		}
	}
	p.rosters = nil
}
