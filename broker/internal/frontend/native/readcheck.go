package native

import (
	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// readCheck authorizes the records that a FETCH without a filter has found. Such a request needs the permission to read the
// subjects of the stream, as this node knows them. But a replica can get records with a new subject before its node
// learns of that subject from the catalog.
//
// A nil readCheck allows all records. Any goroutine may use a readCheck.
type readCheck struct {
	guard   *access.Guard
	who     auth.Identity
	allowed *catalog.Stream // the client may read its subjects
}

// checkBatches returns an error if the client may not read a record of the batches.
// It decodes the records only of batches that have several subjects.
func (r *readCheck) checkBatches(rest []byte) error {
	for r != nil && len(rest) > 0 {
		b, err := wire.ParseBatch(rest)
		if err == nil {
			err = r.checkBatch(&b)
		}
		if err != nil {
			return err
		}
		rest = rest[len(b.Bytes):]
	}
	return nil
}

func (r *readCheck) checkBatch(b *wire.Batch) error {
	if !b.Mixed() {
		return r.checkSubject(b.Subject)
	}
	raw, err := b.Raw(nil)
	it := b.Iterate(raw)
	var rec wire.Record
	for err == nil && it.Next(&rec) {
		err = r.checkSubject(rec.Subject)
	}
	return err
}

func (r *readCheck) checkSubject(subject []byte) error {
	if env.Matches(r.allowed.Subjects, subject) || env.Matches(r.allowed.Former, subject) {
		return nil
	}
	return r.guard.Authorize(new(access.Answers), &r.who, auth.Read, "", string(subject))
}
