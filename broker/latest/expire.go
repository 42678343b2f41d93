package latest

import (
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// Expire notes that a record has expired. If it is the newest one of its key, it counts as a deletion from now on: it goes after the older records
// of the key. After a restart, the caller has to say it again.
func (k *Keeper) Expire(r *wire.Record, at storage.Offset) {
	k.passing.Lock() // a Pass that has counted the older records as staying would remove the deletion before them
	defer k.passing.Unlock()
	k.mu.Lock()
	dir := k.dir
	k.mu.Unlock()
	if dir != nil {
		dir.expire(digestOf(r.Key, r.Subject), at)
	}
}

// expired reports whether the record in run has expired at a time in Unix milliseconds. now is 0 if no record of the partition can expire.
func (k *Keeper) expired(run *wire.Run, now int64) bool {
	if now == 0 {
		return false
	}
	b, err := wire.ParseBatch(run.Batches)
	if err != nil || !b.Compressed() && !wire.MayExpire(run.Batches) {
		return false
	}
	raw, err := b.Raw(nil)
	if err != nil {
		return false
	}
	var r wire.Record
	it := b.Iterate(raw)
	return it.Next(&r) && r.Expired(k.part.StoredAt(storage.Offset(run.Base), int64(run.Time), now), now)
}
