package broker

import (
	"errors"
	"fmt"
	"hash/maphash"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/latest"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// farBehind is how many records the directory of keys may lack before it catches up. Partition remembers the keys of a few more.
const farBehind = 1 << 13

// keysOf returns what conditions on keys need to know of a batch; nil if nobody uses them in this partition. raw has the records of b. The
// result is valid until the next call.
func (p *producer) keysOf(b *wire.Batch, raw []byte, c *wire.Conditions) (*raft.Keys, error) {
	conditional, l := c != nil && c.Key != 0, p.session.loop
	switch {
	case conditional && p.part.latest == nil:
		return nil, &wire.Error{Code: wire.CodeUnsupported, Message: fmt.Sprintf("stream %q keeps all records: only a stream that keeps the newest "+
			"records of each key can compare them", p.part.stream().Name)}
	case !conditional && (p.part.latest == nil || !p.part.raft.TracksKeys()):
		return nil, nil
	}
	l.keys = raft.Keys{Records: l.keys.Records[:0]}
	it := b.Iterate(raw)
	for rec := (wire.Record{}); it.Next(&rec); {
		subject := b.Subject
		if b.Mixed() {
			subject = rec.Subject
		}
		l.keys.Records = append(l.keys.Records, raft.Key{Hash: hashOfKey(rec.Key, subject), Deletes: latest.Deletes(&rec)})
		if !conditional {
			continue
		}
		var known bool
		if l.keys.Stored, l.keys.Known, known = p.part.latest.Newest(rec.Key, subject); !known {
			p.session.node.learnKeys(p.part)
			return nil, &raft.UndecidedError{RetryAfter: parkRetry}
		}
		if p.part.raft.HighWatermark() > l.keys.Known+farBehind {
			p.session.node.learnKeys(p.part)
		}
	}
	return &l.keys, nil
}

// hashOfKey returns the hash of a record's key, which is its subject if it has none.
func hashOfKey(key, subject []byte) uint64 {
	if len(key) > 0 {
		return maphash.Bytes(keySeed, key)
	}
	return ^maphash.Bytes(keySeed, subject)
}

// learnKeys has a goroutine bring the directory of keys up to date, unless one does that already.
func (n *Node) learnKeys(p *partition) {
	if !p.learning.CompareAndSwap(false, true) {
		return
	}
	taken := n.requests.Go(func() {
		defer p.learning.Store(false)
		if err := n.guarded(p.latest.Advance); err != nil && !errors.Is(err, storage.ErrClosed) {
			n.log.Warn("the keys of a partition cannot be read", zap.String("stream", p.stream().Name), zap.Uint32("partition", p.number), zap.Error(err))
		}
	})
	if !taken {
		p.learning.Store(false)
	}
}
