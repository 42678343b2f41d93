package native

import (
	"math/rand/v2"
	"sync/atomic"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/proto/wire"
)

// readable selects the subjects of a bucket that a client may read. Listings and watches both use it, so they agree. One
// goroutine at a time may call Allows.
type readable struct {
	guard    *access.Guard
	who      auth.Identity
	answers  access.Answers
	rules    *access.Rules // when the read began
	withheld atomic.Uint64 // counts the refusals
}

func (s *session) newReadable() *readable {
	return &readable{guard: s.server.guard, who: s.identity, rules: s.server.guard.Rules()}
}

// Allows leaves refusals out of the audit log, because the client has not asked for these subjects.
func (r *readable) Allows(subject []byte) bool {
	allowed := r.guard.Decide(&r.answers, &r.who, auth.Read, "", []string{string(subject)}) == nil
	if !allowed {
		r.withheld.Add(1)
	}
	return allowed
}

// outdated reports whether the ACLs have changed since the read began. The client must not get its result then.
func (r *readable) outdated() bool { return r.rules != r.guard.Rules() }

// bucketWatch is the part of a cursor that serves wire.Subscribe.Bucket.
type bucketWatch struct {
	*readable
	salt uint64
	told *wire.Removals // nil: nothing yet
}

func (s *session) newBucketWatch() *bucketWatch {
	return &bucketWatch{readable: s.newReadable(), salt: rand.Uint64()}
}

// removals returns what REMOVALS says at present.
func (c *cursor) removals() wire.Removals {
	p := c.part
	st := c.part.Stream()
	r := wire.Removals{Stream: st.ID, Partition: p.Number, LogStart: p.Start(), Scattered: p.Scattered(), MaxAge: p.ValueMaxAge()}
	// All replicas have the same digest, so a client that changes its node need not list the keys.
	r.Revision = p.Erasures.Removals()
	// A record that the client may not read can replace a value. The last cursor of the client may have passed one too.
	r.Revision += c.bucket.withheld.Load()
	if !c.session.caller.Could(auth.Read, "", st.AllSubjects()...) {
		r.Revision += c.bucket.salt + c.session.server.guard.Version()
	}
	return r
}

// tellRemovals sends REMOVALS if it has changed, and reports whether it did. No reader goroutine may have the cursor:
// its frame could have a record that is erased by now, and the client must get all of those first.
func (c *cursor) tellRemovals() bool {
	now := c.removals()
	if told := c.bucket.told; told != nil && *told == now {
		return false
	}
	c.bucket.told = new(now)
	c.sendOwn(func(out []byte) []byte { return now.AppendTo(out, c.corr) })
	return true
}

// announce tells the client that it has all records below the cursor. So a watch knows when it has caught up.
func (c *cursor) announce() {
	c.announced = c.next
	c.sendOwn(func(out []byte) []byte {
		return wire.EndRecords(wire.BeginRecords(out, c.corr, &wire.RecordsHeader{Stream: c.part.Stream().ID,
			Partition: c.part.Number, LogStart: c.part.Start(), HighWatermark: c.part.High(), First: c.next, Next: c.next}))
	})
}

// sendOwn sends a frame without records, which uses credit.
func (c *cursor) sendOwn(appendFrame func([]byte) []byte) {
	s := c.session
	at := len(s.output())
	s.out = appendFrame(s.out)
	s.account()
	c.sink.ready(c, len(s.out)-at)
}

// checkBuckets tells the watches that wait for records of removals. The others learn of them before their next frame.
func (s *session) checkBuckets() {
	if s.state != stateReady && s.state != stateDraining {
		return
	}
	for sub := range s.subscriptions {
		if !sub.bucket {
			continue
		}
		for _, c := range sub.cursors {
			if c.state == cursorWaiting && sub.open() {
				c.tellRemovals()
			}
		}
	}
}
