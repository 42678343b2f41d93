package engine

import (
	"cmp"
	"fmt"

	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/latest"
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// admitKeys refuses a batch that has new keys for a compacted stream, if this node has no memory for them. The error
// marks the refused records. Followers, restores and mirrors skip this check, because their keys exist already.
func (p *Producer) admitKeys(b *wire.Batch, raw []byte) error {
	if p.part.Latest() == nil { // the stream is not compacted
		return nil
	}
	if ready := p.engine.refreshKeyBudgets(); !ready {
		return p.keysUnknown()
	}
	st := p.part.Stream()
	m := p.engine.Memory
	budget := &m.Keys
	limit := m.Keys.Limit()
	// keysThatFit returns how many more keys fit. For a NATS stream, whose subjects are its keys, the subject index
	// may be the tighter limit. It then changes budget and limit, so that the error names that one.
	keysThatFit := func() int64 {
		bytesPerKey := latest.KeyBytes(int(st.KeepLatest)) * int64(len(st.Partitions)) // all partitions may grow at once
		room := (limit - budget.Used() + bytesPerKey - 1) / bytesPerKey
		var rec wire.Record
		it := b.Iterate(raw)
		if streamnotes.NATS.In(st.Notes) == "" || !it.Next(&rec) || rec.HasKey() {
			return room
		}
		bytesPerKey = replica.IndexedKeyBytes + int64(len(rec.Subject))
		subjects := (m.SubjectCeiling() - m.Subjects() + bytesPerKey - 1) / bytesPerKey
		if subjects < room {
			budget = &m.Index
			limit = m.SubjectCeiling()
			room = subjects
		}
		return room
	}
	verdict := p.part.Latest().Admit(b, raw, keysThatFit)
	if verdict.Advance { // the key index is behind the log
		p.engine.replicas.LearnKeys(p.part)
	}
	switch {
	case verdict.Wait:
		return p.keysUnknown()
	case len(verdict.Refused) == 0:
		return nil
	}
	refusedBitmap := make([]byte, (b.Count+7)/8)
	for _, i := range verdict.Refused {
		refusedBitmap[i/8] |= 1 << (i % 8)
	}
	return cmp.Or[error](p.part.CheckLeads(), &wire.Error{
		Code:    wire.CodeLimit,
		Value:   uint64(limit),
		Records: string(refusedBitmap),
		Message: fmt.Sprintf("stream %q takes no new keys, because node %d has used up its %s of memory for them (budget %s): "+
			"raise memory.limit, or purge keys; updates and deletes still work",
			st.Name, p.engine.Identity.Node, prose.Size(uint64(limit)), budget.Name()),
	})
}

// keysUnknown returns an error that makes the client send its batch again in a moment.
func (p *Producer) keysUnknown() error {
	return cmp.Or[error](p.part.CheckLeads(), &raft.UndecidedError{RetryAfter: keyLookupRetry})
}
