package native

import (
	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/env"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// readCheck authorizes the records that a FETCH without a filter has found. Such a request needs the right to read the subjects of the stream,
// as this node knows them. But a replica can get records with a new subject before its node learns of that subject from the catalog.
//
// A nil readCheck allows all records. Any goroutine may use a readCheck.
type readCheck struct {
	server  *Server
	who     auth.Identity
	allowed *cluster.Stream // the client may read its subjects
}

// newReadCheck returns nil if the client may read all subjects. Otherwise the client must be allowed to read those of the stream.
func (s *session) newReadCheck(allowed *cluster.Stream) *readCheck {
	if s.caller.ReadsAll() {
		return nil
	}
	return &readCheck{s.server, s.identity, allowed}
}

// batches returns an error if the client may not read a record of the batches. It opens only those with several subjects.
func (r *readCheck) batches(rest []byte) error {
	for r != nil && len(rest) > 0 {
		b, err := wire.ParseBatch(rest)
		if err == nil {
			err = r.batch(&b)
		}
		if err != nil {
			return err
		}
		rest = rest[len(b.Bytes):]
	}
	return nil
}

func (r *readCheck) batch(b *wire.Batch) error {
	if !b.Mixed() {
		return r.subject(b.Subject)
	}
	raw, err := b.Raw(nil)
	it := b.Iterate(raw)
	for rec := (wire.Record{}); err == nil && it.Next(&rec); {
		err = r.subject(rec.Subject)
	}
	return err
}

func (r *readCheck) subject(subject []byte) error {
	if env.Matches(r.allowed.Subjects, subject) || env.Matches(r.allowed.Former, subject) {
		return nil
	}
	return r.server.guard.Authorize(new(access.Answers), &r.who, auth.Read, "", string(subject))
}

// readCheck returns what has to authorize the records of the cursor; nil if its filter selects only allowed ones.
func (c *cursor) readCheck() *readCheck {
	if f, ok := c.sink.(*fetch); ok {
		return f.check
	}
	return nil
}
