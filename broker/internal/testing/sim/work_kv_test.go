//go:build sim

package sim

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// kvHistory is what the clients of a KV bucket have seen.
type kvHistory struct {
	*trial
	newest    map[string]uint64 // revisions, by key
	values    map[uint64]string // ids, by revision
	successor map[uint64]string // the id of the update that replaced a revision
	refused   map[string]bool   // ids
}

// kvWork reads and updates keys. A get sees what any client knew before it, at most one update replaces a revision, and
// a refused value is never stored.
func (r *trial) kvWork() {
	r.create(&adminv1.Stream{Name: "kv", Partitions: 1, KeepLatest: 1})
	h := &kvHistory{r, map[string]uint64{}, map[uint64]string{}, map[uint64]string{}, map[string]bool{}}
	first := r.connect().KV("kv")
	for key := range keys {
		must(first.Put(r.ctx, fmt.Sprint(key), r.value("first")))
	}
	for who := range 3 {
		kv := r.connect().KV("kv")
		r.goWriter("kv", func() {
			for i := 0; r.pause(300 * time.Millisecond); i++ {
				key := rand.N(keys)
				// Most keys change seldom, so compaction has to keep old records.
				if revision, ok := h.get(kv, fmt.Sprint(key)); ok && (key < 3 || rand.N(20) == 0) {
					h.update(kv, fmt.Sprint(key), fmt.Sprint(who, "/", i), revision)
				}
			}
		})
	}
	r.finally(func() {
		for key := range keys {
			h.get(first, fmt.Sprint(key))
		}
		for revision, id := range h.values {
			if h.refused[id] {
				r.fail("refused", "%s was refused, and has revision %d", id, revision)
			}
		}
	})
}

func (h *kvHistory) saw(key, id string, revision uint64) {
	if other, ok := h.values[revision]; ok && other != id {
		h.fail("lost", "kv: %s and %s both have revision %d", other, id, revision)
	}
	h.values[revision], h.newest[key] = id, max(h.newest[key], revision)
}

func (h *kvHistory) get(kv *client.KV, key string) (revision uint64, ok bool) {
	known := h.newest[key]
	e, err := kv.Get(h.ctx, key)
	if errors.Is(err, client.ErrUnknownKey) { // each key has an acked value, and no client deletes one
		h.fail("lost", "kv: key %s has no value", key)
		return 0, false
	}
	if !h.ok(err, "kv get") {
		return 0, false
	}
	if e.Revision < known {
		h.fail("stale", "key %s: revision %d after %d", key, e.Revision, known)
	}
	h.saw(key, idOf(e.Value), e.Revision)
	return e.Revision, true
}

func (h *kvHistory) update(kv *client.KV, key, id string, old uint64) {
	switch revision, err := kv.Update(h.ctx, key, h.value(id), old); {
	case errors.Is(err, client.ErrKeyChanged):
		h.refused[id] = true
		h.get(kv, key)
	case errors.Is(err, client.ErrUnknownOutcome):
	case h.ok(err, "kv update"):
		if other, ok := h.successor[old]; ok {
			h.fail("lost", "kv: %s and %s both replaced revision %d", other, id, old)
		}
		h.successor[old] = id
		h.saw(key, id, revision)
		h.counts["updates"]++
	}
}
