package client

import (
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// maxLostSessions is how many ended sessions a partition remembers the unconfirmed acks of.
const maxLostSessions = 16

// answer is a queue worker's outcome (ack, nak, reject and so on) for a range of records, as sent in CONSUMED.
type answer struct {
	span
	outcome wire.Outcome
	refused bool         // the node has refused it
	failure *jobFailure  // set for a Nak or a Reject
	extends *answerState // set for an Extend: that of its job
}

// jobFailure has what the client needs to send a Nak or a Reject again, to another leader.
type jobFailure struct {
	wire.Consumed
	deliveries uint32
}

func answerOf(c wire.Consumed) answer {
	return answer{span: span{c.Offset, c.Offset + c.Count}, outcome: c.Outcome}
}

func ackOf(r span) answer { return answer{span: r, outcome: wire.OutcomeDone} }

// final reports whether the records are not redelivered once the answer is stored.
func (a answer) final() bool { return a.outcome == wire.OutcomeDone || a.outcome == wire.OutcomeReject }

// lostAcks are the acks that the node had not confirmed when their session ended. If the node redelivers these records,
// the client acks them again by itself.
type lostAcks struct {
	offsets spans
	until   int64 // the records were stored by this time, Unix ms; after a restore, newer ones can reuse their offsets

	generation uint64 // of that session; it changes when the queue forgets its acks, as in a seek back; 0: unknown
}

// validIn reports whether the acks still count in a session. After a seek back they do not.
func (l *lostAcks) validIn(s *memberSession) bool {
	return l.generation == s.generation || l.generation == 0 || s.generation == 0
}

// lostLocked notes an answer whose session has ended. Nobody knows whether it is stored.
func (p *queuePart) lostLocked(s *memberSession, a answer) {
	if a.final() || a.outcome == wire.OutcomeRetry {
		p.noteUnconfirmedLocked(a, int(a.end-a.start))
	}
	if a.outcome != wire.OutcomeDone {
		return
	}
	// Acks can share an entry only if the same time and generation decide their validity. If the list is full, the
	// oldest entry is dropped, and the application may get those records again.
	i := slices.IndexFunc(p.lostAcks, func(l lostAcks) bool { return l.until == s.newest && l.generation == s.generation })
	if i < 0 {
		p.lostAcks = append(p.lostAcks[max(0, len(p.lostAcks)+1-maxLostSessions):],
			lostAcks{until: s.newest, generation: s.generation})
		i = len(p.lostAcks) - 1
	}
	p.lostAcks[i].offsets.addBounded(a.span)
}

// addBounded adds r, and then drops the lowest ranges if the set has too many.
func (s *spans) addBounded(r span) {
	s.add(r)
	*s = (*s)[max(0, len(*s)-maxAckRanges):]
}

// ackedBeforeLocked reports whether the application has acked all of r in an earlier session. stored is the time of
// these records.
func (p *queuePart) ackedBeforeLocked(r span, stored int64) bool {
	return slices.ContainsFunc(p.lostAcks, func(l lostAcks) bool {
		return stored <= l.until && l.validIn(p.session) && slices.Contains(l.offsets.within(r), r)
	})
}

// sendAgainLocked repeats the lost acks in r, as far as the current session has shown that the offsets still mean the same
// records. Queue.take acks the rest when they are redelivered.
//
// It does nothing once the application has got a record with a key. Such records must reach the application again, and
// the lost acks do not say which records had keys.
func (p *queuePart) sendAgainLocked(r span) {
	s := p.session
	if s == nil || p.keyed {
		return
	}
	for _, l := range p.lostAcks {
		if s.newest <= l.until && l.validIn(s) {
			for _, part := range l.offsets.within(span{r.start, min(r.end, s.end)}) {
				p.sendLocked(wire.Consumed{Offset: part.start, Count: part.end - part.start, Outcome: wire.OutcomeDone})
			}
		}
	}
}

// noteUnconfirmedLocked notes answers that may not be stored, for Flush and Close.
func (p *queuePart) noteUnconfirmedLocked(a answer, count int) {
	p.q.unconfirmedAnswers += count
	if a.final() {
		p.unconfirmedAcks.addBounded(a.span)
		p.unconfirmed = p.unconfirmedAcks.end()
	}
}
