package client

import (
	"context"
	"errors"
	"maps"

	"github.com/tidewire/tidewire/internal/link"
	"github.com/tidewire/tidewire/proto/wire"
)

// liveKeys returns the wanted keys that have a value. expected is that of versionsIn.
func (kv *KV) liveKeys(ctx context.Context, wanted func(key []byte) bool, expected int) (map[string]keyVersion, error) {
	for again := false; ; again = true {
		st, err := kv.stream(ctx)
		if err != nil {
			return nil, err
		}
		keys, err := kv.versionsIn(ctx, st, wanted, expected)
		if errors.Is(err, ErrUnknownStream) && !again { // another stream may have the name now
			kv.c.topology.forget(st.id)
			continue
		}
		maps.DeleteFunc(keys, func(_ string, v keyVersion) bool { return v.deleted })
		return keys, err
	}
}

// versionsIn returns the newest version of each wanted key with the subject of the bucket. That may be a tombstone, or
// have another subject. If it finds fewer keys than expected, it adds those that have only other subjects.
func (kv *KV) versionsIn(ctx context.Context, st *stream, wanted func(key []byte) bool, expected int) (map[string]keyVersion, error) {
	keys := make(map[string]keyVersion)
	err := kv.list(ctx, st, wire.Fetch{Filter: kv.name, KeysOnly: true}, func(r *Record, v keyVersion) {
		if v.otherSubject || !wanted(r.Key) { // an older node sends all subjects
			return
		}
		if known, is := keys[string(r.Key)]; !is || v.replaces(known) {
			keys[string(r.Key)] = v
		}
	})
	if err != nil {
		return nil, err
	}
	lacking := len(keys) < expected
	if !lacking && !st.scattered.Load() { // within one partition, the node compares the subjects
		return keys, nil
	}
	return keys, kv.listOtherSubjects(ctx, st, wire.Fetch{KeysOnly: true}, func(r *Record, v keyVersion) {
		known, is := keys[string(r.Key)]
		if newer, added := is && v.replaces(known), !is && lacking && wanted(r.Key); newer || added {
			keys[string(r.Key)] = v
		}
	})
}

// listOtherSubjects is list for the subjects besides that of the bucket, as far as the client may read them.
func (kv *KV) listOtherSubjects(ctx context.Context, st *stream, what wire.Fetch, visit func(*Record, keyVersion)) error {
	for _, what.Filter = range kv.otherFilters(st) {
		err := kv.list(ctx, st, what, func(r *Record, v keyVersion) {
			if v.otherSubject {
				visit(r, v)
			}
		})
		if err != nil && !errors.Is(err, ErrDenied) {
			return err
		}
	}
	return nil
}

// otherFilters returns what the stream captures besides the subject of the bucket.
func (kv *KV) otherFilters(st *stream) (filters []string) {
	kv.c.topology.mu.RLock()
	defer kv.c.topology.mu.RUnlock()
	for _, filter := range st.filters {
		if filter != kv.name {
			filters = append(filters, filter)
		}
	}
	return filters
}

// list visits the newest record of each key in each partition. It uses Filter and KeysOnly of what.
func (kv *KV) list(ctx context.Context, st *stream, what wire.Fetch, visit func(*Record, keyVersion)) error {
	for partition := range *st.producers.Load() {
		m := wire.Fetch{Stream: st.id, Partition: uint32(partition), MaxBytes: wire.MaxBatch, Read: wire.ReadLinearizable,
			Filter: what.Filter, Newest: true, KeysOnly: what.KeysOnly}
		for more := true; more; {
			got, err := kv.c.read(ctx, st, &m)
			if err != nil {
				return err
			}
			noteProgress(ctx)
			records, err := got.decode(st, m.Start.Value)
			if err != nil {
				return err
			}
			for i := range records.Records {
				if r := &records.Records[i]; len(r.Key) > 0 {
					visit(r, st.versionOf(r))
				}
			}
			m.Start, more = wire.Start{From: wire.FromOffset, Value: got.Next}, got.Next < got.HighWatermark
		}
	}
	return nil
}

// noteProgress restarts the stall timeout of ctx, if it has one.
func noteProgress(ctx context.Context) {
	if progress := link.ProgressOf(ctx); progress != nil {
		progress()
	}
}
