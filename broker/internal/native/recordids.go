package native

import (
	"crypto/sha256"

	"github.com/tidewire/tidewire/proto/wire"
)

// subjectIDs returns the ids under which the partition remembers the records of a batch. They depend on the subject. Otherwise a client that
// may publish to one subject could use up ids of another one, and the records there would be taken for duplicates. raw has the records of b.
// The result is valid until the next call.
//
// NATS has one set of ids for a whole stream. So with wholeStream the ids do not depend on the subject, and differ from all that do.
//
// All nodes must compute the same ids, because a new leader looks for those that others have stored.
func (l *Loop) subjectIDs(b *wire.Batch, raw, ids []byte, wholeStream bool) []byte {
	l.ids = l.ids[:0]
	subject := b.Subject
	it := b.Iterate(raw)
	var rec wire.Record
	for ; len(ids) > 0; ids = ids[wire.IDBytes:] {
		if b.Mixed() && it.Next(&rec) {
			subject = rec.Subject
		}
		if wholeStream {
			subject = nil
		}
		id := wire.ID(ids)
		if id != (wire.ID{}) {
			l.named = append(append(l.named[:0], id[:]...), subject...)
			sum := sha256.Sum256(l.named)
			id = wire.ID(sum[:])
		}
		l.ids = append(l.ids, id[:]...)
	}
	return l.ids
}
