package native

import (
	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// ReadCheck authorizes the records that a FETCH without a filter has found. Such a request needs the right to read the subjects of the stream,
// as this node knows them. But a replica can get records with a new subject before its node learns of that subject from the catalog.
//
// A nil ReadCheck allows all records. Any goroutine may use a ReadCheck.
type ReadCheck struct {
	Guard   *access.Guard
	Who     auth.Identity
	Allowed *catalog.Stream // the client may read its subjects
}

// Batches returns an error if the client may not read a record of the batches. It opens only those with several subjects.
func (r *ReadCheck) Batches(rest []byte) error {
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

func (r *ReadCheck) batch(b *wire.Batch) error {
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

func (r *ReadCheck) subject(subject []byte) error {
	if env.Matches(r.Allowed.Subjects, subject) || env.Matches(r.Allowed.Former, subject) {
		return nil
	}
	return r.Guard.Authorize(new(access.Answers), &r.Who, auth.Read, "", string(subject))
}
