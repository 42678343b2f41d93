package replica

import (
	"errors"
	"hash/maphash"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/storage"
)

// FarBehind is how many records the directory of keys may lack before it catches up. Partition remembers the keys of a few more.
const FarBehind = 1 << 13

// HashOfKey returns the hash of a record's key, which is its subject if it has none.
func HashOfKey(key, subject []byte) uint64 {
	if len(key) > 0 {
		return maphash.Bytes(KeySeed, key)
	}
	return ^maphash.Bytes(KeySeed, subject)
}

// LearnKeys has a goroutine bring the directory of keys up to date, unless one does that already.
func (rs *Replicas) LearnKeys(p *Partition) {
	if !p.learning.CompareAndSwap(false, true) {
		return
	}
	taken := rs.Requests.Go(func() {
		defer p.learning.Store(false)
		if err := rs.Guarded(p.Latest.Advance); err != nil && !errors.Is(err, storage.ErrClosed) {
			rs.Log.Warn("the keys of a partition cannot be read", zap.String("stream", p.Stream().Name), zap.Uint32("partition", p.Number), zap.Error(err))
		}
	})
	if !taken {
		p.learning.Store(false)
	}
}

// KeySeed makes the hashes of keys. Only this node uses them, as what workers have is not replicated.
var KeySeed = maphash.MakeSeed()
