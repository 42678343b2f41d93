package consume

import (
	"math/rand/v2"
	"time"
)

// Fences keep a late commit of an old generation of a Kafka group from overwriting a newer one. The coordinator checks
// that a client may commit, but the commit can reach the partition much later:
//
//	old coordinator:  accepts 10 from generation 1 ........................... delivers 10
//	new coordinator:                  begins generation 2, accepts and delivers 90
//
// So the leader of the partition remembers which generation wrote last. To any other generation it only gives a ticket,
// a random number. The coordinator then confirms that this generation is still current, and repeats the commit with the
// ticket. Each write invalidates the ticket. A leader that remembers nothing gives tickets to all, so nothing has to be
// replicated.

// fence guards the offset of one consumer at a leader.
type fence struct {
	holder string    // Generation.Fence of the last write
	number uint64    // Generation.Number of the holder's last stored write
	ticket uint64    // never 0
	since  time.Time // of the last write
}

// fenceTime is how long a leader keeps a fence after its last write.
const fenceTime = time.Minute

// overtakenLocked reports whether a later request of the same generation is stored. The two were concurrent, so r
// counts as stored and then overwritten.
func (p *Partition) overtakenLocked(r *offsetsRequest) bool {
	f := p.fences[r.Name]
	return f.holder == r.Fence && f.number > r.Number
}

// ticketLocked returns 0 if a request may write, and otherwise its ticket.
func (p *Partition) ticketLocked(r *offsetsRequest, q *offsetRequest) uint64 {
	if _, has := p.fences[r.Name]; !has {
		p.fenceLocked(r.Name, "", 0)
	}
	// A write needs no ticket if it has no generation, or if its generation wrote last.
	if f := p.fences[r.Name]; r.Fence != "" && r.Fence != f.holder && q.Ticket != f.ticket {
		return f.ticket
	}
	return 0
}

// fenceLocked records a write by a generation, and issues a new ticket. holder is the Generation.Fence, or "" if nobody
// has written yet. stored is the Generation.Number of the request once it is stored, and 0 before.
func (p *Partition) fenceLocked(name, holder string, stored uint64) {
	if p.fences == nil {
		p.fences = make(map[string]fence)
	}
	if f := p.fences[name]; f.holder == holder {
		// Writes of one generation can complete out of order, and the number must not go back.
		stored = max(stored, f.number)
	}
	p.fences[name] = fence{holder: holder, number: stored, ticket: rand.Uint64() | 1, since: time.Now()}
}
