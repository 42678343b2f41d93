package client

import (
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// maxLostSessions is of how many sessions a partition remembers the lost acks.
const maxLostSessions = 16

// answer is what a CONSUMED says about records.
type answer struct {
	span
	outcome wire.Outcome
	refused bool
	failure *jobFailure // of a Nak or a Reject
}

// jobFailure is what it takes to send a Nak or a Reject to another leader.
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

// lostAcks are the acks that one session has not settled. The client repeats them if the records are redelivered.
type lostAcks struct {
	offsets spans
	until   int64 // the records were stored by this time. After a restore, later ones can have their offsets

	generation uint64 // of the session
}

// holdsIn reports whether the acks still count in a session. After a seek back they do not.
func (l *lostAcks) holdsIn(s *memberSession) bool {
	return l.generation == s.generation || l.generation == 0 || s.generation == 0
}

// lostLocked notes an answer whose session has ended. Nobody knows whether it is stored.
func (p *queuePart) lostLocked(s *memberSession, a answer) {
	if a.final() || a.outcome == wire.OutcomeRetry {
		p.lateLocked(a, int(a.end-a.start))
	}
	if a.outcome != wire.OutcomeDone {
		return
	}
	i := slices.IndexFunc(p.again, func(l lostAcks) bool { return l.until == s.newest && l.generation == s.generation })
	if i < 0 {
		p.again = append(p.again[max(0, len(p.again)+1-maxLostSessions):], lostAcks{until: s.newest, generation: s.generation})
		i = len(p.again) - 1
	}
	p.again[i].offsets.addBounded(a.span)
}

// addBounded is add for a set that forgets its lowest ranges.
func (s *spans) addBounded(r span) {
	s.add(r)
	*s = (*s)[max(0, len(*s)-maxAgain):]
}

// ackedBeforeLocked reports whether the application has acked all of r in an earlier session. stored is the time of these records.
func (p *queuePart) ackedBeforeLocked(r span, stored int64) bool {
	return slices.ContainsFunc(p.again, func(l lostAcks) bool {
		return stored <= l.until && l.holdsIn(p.session) && slices.Contains(l.offsets.within(r), r)
	})
}

// sendAgainLocked repeats the lost acks in r, as far as the current session has shown that they mean the same records.
// take acks the others. Records with a key must reach the application again, and again does not say which those are.
func (p *queuePart) sendAgainLocked(r span) {
	s := p.session
	if s == nil || p.keyed {
		return
	}
	for _, l := range p.again {
		if s.newest <= l.until && l.holdsIn(s) {
			for _, part := range l.offsets.within(span{r.start, min(r.end, s.end)}) {
				p.sendLocked(wire.Consumed{Offset: part.start, Count: part.end - part.start, Outcome: wire.OutcomeDone})
			}
		}
	}
}

// lateLocked notes answers that may not be stored, for Flush and Close.
func (p *queuePart) lateLocked(a answer, count int) {
	p.q.late += count
	if a.final() {
		p.doubts.addBounded(a.span)
		p.unconfirmed = p.doubts.end()
	}
}
