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
// names these records. Followers, restores and mirrors do not come here: their keys exist already.
func (p *Producer) admitKeys(b *wire.Batch, raw []byte) error {
	if p.part.Latest() == nil {
		return nil
	}
	if !p.engine.keysCounted() {
		return p.keysUnknown()
	}
	st := p.part.Stream()
	m := p.engine.Memory
	budget := &m.Keys
	limit := m.Keys.Limit()
	verdict := p.part.Latest().Admit(b, raw, func() int64 {
		each := latest.KeyBytes(int(st.KeepLatest)) * int64(len(st.Partitions)) // all partitions may grow at once
		room := (limit - budget.Used() + each - 1) / each
		var rec wire.Record
		if it := b.Iterate(raw); streamnotes.NATS.In(st.Notes) == "" || !it.Next(&rec) || rec.HasKey() {
			return room
		}
		each = replica.IndexedKeyBytes + int64(len(rec.Subject))
		if subjects := (m.SubjectCeiling() - m.Subjects() + each - 1) / each; subjects < room {
			budget = &m.Index
			limit = m.SubjectCeiling()
			room = subjects
		}
		return room
	})
	if verdict.Advance {
		p.engine.replicas.LearnKeys(p.part)
	}
	switch {
	case verdict.Wait:
		return p.keysUnknown()
	case len(verdict.Refused) == 0:
		return nil
	}
	records := make([]byte, (b.Count+7)/8)
	for _, i := range verdict.Refused {
		records[i/8] |= 1 << (i % 8)
	}
	return cmp.Or[error](p.part.CheckLeads(), &wire.Error{Code: wire.CodeLimit, Value: uint64(limit), Records: string(records),
		Message: fmt.Sprintf("stream %q takes no new keys, because node %d has used up its %s of memory for them (budget %s): "+
			"raise memory.limit, or purge keys; updates and deletes still work",
			st.Name, p.engine.Identity.Node, prose.Size(uint64(limit)), budget.Name())})
}

// keysUnknown has the client send its batch again in a moment.
func (p *Producer) keysUnknown() error {
	return cmp.Or[error](p.part.CheckLeads(), &raft.UndecidedError{RetryAfter: learnTime})
}
