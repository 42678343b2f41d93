package native

import (
	"math/rand/v2"
	"sync/atomic"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/proto/wire"
)

// readable selects the subjects of a KV bucket that a client may read. Key listings and watches both use it, so they
// agree. Only one goroutine at a time may call Allows.
type readable struct {
	guard    *access.Guard
	who      auth.Identity
	answers  access.Answers
	rules    *access.Rules // when the read began
	withheld atomic.Uint64 // how often Allows has returned false
}

func (s *session) newReadable() *readable {
	return &readable{guard: s.server.guard, who: s.identity, rules: s.server.guard.Rules()}
}

// Allows reports whether the client may read the subject. It leaves refusals out of the audit log, because the client
// has not asked for the subject by name.
func (r *readable) Allows(subject []byte) bool {
	allowed := r.guard.Decide(&r.answers, &r.who, auth.Read, "", []string{string(subject)}) == nil
	if !allowed {
		r.withheld.Add(1)
	}
	return allowed
}

// outdated reports whether the ACLs have changed since the read began. The client must not get its result then.
func (r *readable) outdated() bool { return r.rules != r.guard.Rules() }

// bucketWatch is the state of a cursor that watches a KV bucket (wire.Subscribe.Bucket).
type bucketWatch struct {
	*readable
	salt     uint64         // random; makes the revision differ between cursors of a client that may not read all subjects
	lastSent *wire.Removals // the last REMOVALS frame; nil before the first
}

func (s *session) newBucketWatch() *bucketWatch {
	return &bucketWatch{readable: s.newReadable(), salt: rand.Uint64()}
}

// removals returns the current content of the REMOVALS frame. The frame lets a watcher notice that values have
// disappeared without a record that it receives.
func (c *cursor) removals() wire.Removals {
	p := c.part
	st := c.part.Stream()
	r := wire.Removals{
		Stream:    st.ID,
		Partition: p.Number,
		LogStart:  p.Start(),
		Scattered: p.Scattered(),
		MaxAge:    p.ValueMaxAge(),
	}
	// All replicas have the same digest, so a client that changes its node need not list the keys.
	r.Revision = p.Erasures.Removals()
	// A record that the client may not read can replace a value, so each withheld record changes the revision.
	// The client's previous cursor may have withheld records too, which the salt accounts for.
	r.Revision += c.bucket.withheld.Load()
	if !c.session.caller.Could(auth.Read, "", st.AllSubjects()...) {
		r.Revision += c.bucket.salt + c.session.server.guard.Version()
	}
	return r
}

// sendRemovals sends REMOVALS if its content has changed, and reports whether it did. It must not run while a reader
// goroutine has the cursor: that goroutine's frame could hold an erased record, which must arrive before REMOVALS.
func (c *cursor) sendRemovals() bool {
	current := c.removals()
	if lastSent := c.bucket.lastSent; lastSent != nil && *lastSent == current {
		return false
	}
	c.bucket.lastSent = new(current)
	c.sendWithoutRecords(func(out []byte) []byte { return current.AppendTo(out, c.corr) })
	return true
}

// announce tells the client that it has all records below the cursor. So a watch knows when it has caught up.
func (c *cursor) announce() {
	c.announced = c.next
	c.sendWithoutRecords(func(out []byte) []byte {
		header := wire.RecordsHeader{
			Stream:        c.part.Stream().ID,
			Partition:     c.part.Number,
			LogStart:      c.part.Start(),
			HighWatermark: c.part.High(),
			First:         c.next,
			Next:          c.next,
		}
		return wire.EndRecords(wire.BeginRecords(out, c.corr, &header))
	})
}

// sendWithoutRecords sends a frame that has no records, and charges it to the subscription's credit.
func (c *cursor) sendWithoutRecords(appendFrame func([]byte) []byte) {
	s := c.session
	at := len(s.output())
	s.out = appendFrame(s.out)
	s.updateOutbound()
	c.sink.frameSent(c, len(s.out)-at)
}

// checkBuckets sends REMOVALS to the bucket watches that wait for new records. Other watches send it
// before their next frame.
func (s *session) checkBuckets() {
	if s.state != stateReady && s.state != stateDraining {
		return
	}
	for sub := range s.subscriptions {
		if !sub.bucket {
			continue
		}
		for _, c := range sub.cursors {
			if c.state == cursorWaiting && sub.hasCredit() {
				c.sendRemovals()
			}
		}
	}
}
