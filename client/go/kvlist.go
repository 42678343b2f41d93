package client

import (
	"context"
	"errors"
	"maps"

	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/proto/wire"
)

// keyChoice selects keys, and the partitions in which to look for them.
type keyChoice struct {
	key       func(key []byte) bool
	partition func(number uint32) bool
}

// listing is the result of liveKeys.
type listing struct {
	keys       map[string]keyVersion
	oneSubject bool // a node without wire.FeatureBuckets has left out the other subjects of the bucket
}

var allKeys = keyChoice{
	key:       func([]byte) bool { return true },
	partition: func(uint32) bool { return true },
}

// liveKeys returns the chosen keys that have a value.
func (kv *KV) liveKeys(ctx context.Context, chosen keyChoice) (listing, error) {
	for again := false; ; again = true { // at most two attempts
		st, err := kv.stream(ctx)
		if err != nil {
			return listing{}, err
		}
		keys := make(map[string]keyVersion)
		const keysOnly = true
		oneSubject, err := kv.list(ctx, st, chosen, keysOnly, func(r *Record, v keyVersion) {
			if known, is := keys[string(r.Key)]; !is || v.replaces(known) {
				keys[string(r.Key)] = v
			}
		})
		if errors.Is(err, ErrUnknownStream) && !again { // another stream may have the name now
			kv.c.topology.forget(st.id)
			continue
		} else if err != nil {
			return listing{}, err
		}
		maps.DeleteFunc(keys, func(_ string, v keyVersion) bool { return v.deleted })
		return listing{keys: keys, oneSubject: oneSubject}, nil
	}
}

// list calls visit with the newest record of each chosen key in each chosen partition, if the client may read its subject.
// With keysOnly, the records have no values. For oneSubject, see listing.
func (kv *KV) list(ctx context.Context, st *stream, chosen keyChoice, keysOnly bool,
	visit func(*Record, keyVersion)) (oneSubject bool, err error) {
	for partition := range uint32(len(*st.producers.Load())) {
		m := wire.Fetch{
			Stream:    st.id,
			Partition: partition,
			MaxBytes:  wire.MaxBatch,
			Read:      wire.ReadLinearizable,
			Filter:    kv.name,
			Newest:    true,
			KeysOnly:  keysOnly,
			Bucket:    true,
		}
		more := chosen.partition(partition)
		for more {
			got, err := kv.c.read(ctx, st, &m)
			if err != nil {
				return false, err
			}
			noteProgress(ctx)
			oneSubject = oneSubject || got.oneSubject
			records, err := got.decode(st, m.Start.Value)
			if err != nil {
				return false, err
			}
			for i := range records.Records {
				if r := &records.Records[i]; len(r.Key) > 0 && chosen.key(r.Key) {
					visit(r, st.versionOf(r))
				}
			}
			m.Start = wire.Start{From: wire.FromOffset, Value: got.Next}
			more = got.Next < got.HighWatermark
		}
	}
	return oneSubject, nil
}

// noteProgress restarts the stall timeout of ctx, if it has one.
func noteProgress(ctx context.Context) {
	if progress := link.ProgressOf(ctx); progress != nil {
		progress()
	}
}
