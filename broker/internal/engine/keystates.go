package engine

import (
	"context"
	"maps"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/erase"
	"github.com/tidewire/tidewire/broker/internal/replica/latest"
	"github.com/tidewire/tidewire/internal/record/keyorder"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// keyState is the state of one key of a KV bucket in one partition, before and after an erasure. An erasure needs it to
// find out whether an older value of the key would become visible again.
type keyState struct {
	Partition uint32           `json:"partition"`
	Newest    keyorder.Version `json:"newest"`    // the newest record that readers get at present
	End       uint64           `json:"end"`       // the offset after the last record, which may be erased already
	HasValue  bool             `json:"has_value"` // the newest record that the erasure leaves is not a tombstone
	Value     uint64           `json:"value"`     // the offset of that record
}

// keyStatesRequest is the request of peer.AskKeyStates.
type keyStatesRequest struct {
	Stream    uint64   `json:"stream"`
	Partition uint32   `json:"partition"`
	Digests   [][]byte `json:"digests"`
}

// keyStates returns the states of each key in all partitions that have it, by the key's index in digests. A digest is
// the hash by which compaction knows a key. keyStates asks other partitions only if one key may have records in several
// of them (scattered.go). erased matches the records of p that are to be erased.
func (en *Engine) keyStates(ctx context.Context, p *replica.Partition, digests [][]byte,
	erased *erase.Matcher) (map[int][]keyState, error) {
	st := p.Stream()
	all := make(map[int][]keyState)
	for number := range uint32(len(st.Partitions)) {
		var found map[int]keyState
		var err error
		if number == p.Number {
			found, err = keyStatesIn(ctx, p, digests, erased)
		} else if p.Scattered() {
			r := keyStatesRequest{Stream: st.ID, Partition: number, Digests: digests}
			err = en.replicas.AtLeader(ctx, st, number, peer.AskKeyStates, r, &found)
		}
		if err != nil {
			return nil, errMayUncover(err)
		}
		for key, s := range found {
			all[key] = append(all[key], s)
		}
	}
	return all, nil
}

// answerKeyStates serves keyStates at the leader of another partition.
func (en *Engine) answerKeyStates(ctx context.Context, r keyStatesRequest) (map[int]keyState, error) {
	p, err := en.replicas.FindLed(r.Stream, r.Partition)
	if err != nil || p.Latest() == nil {
		return nil, err
	}
	if err := p.Confirm(ctx); err != nil {
		return nil, err
	}
	return keyStatesIn(ctx, p, r.Digests, erase.NewMatcher(nil))
}

// keyStatesIn returns the states of the keys that a partition has, by their indexes in digests.
func keyStatesIn(ctx context.Context, p *replica.Partition, digests [][]byte,
	erased *erase.Matcher) (map[int]keyState, error) {
	offsets, err := p.Latest().Offsets(digests)
	if err != nil {
		return nil, err
	}
	keyAt := make(map[uint64]int) // the index in digests, by offset
	states := make(map[int]keyState)
	for keyIndex := range offsets {
		for _, at := range offsets[keyIndex] {
			keyAt[at] = keyIndex
		}
	}
	err = readAt(ctx, p, keyAt, func(rec *replica.Record, keyIndex int) {
		if len(rec.Key) == 0 { // a record without a key is not a KV entry
			return
		}
		// readAt visits a key's records from the oldest to the newest, so the last assignment of each field stays.
		s := states[keyIndex]
		s.Partition = p.Number
		s.Newest = versionOf(p, rec)
		s.End = offsets[keyIndex][0] + 1 // the offsets are newest first
		if !erased.Match(storage.Offset(rec.Offset), rec.Record) {
			s.HasValue = !latest.Deletes(rec.Record)
			s.Value = rec.Offset
		}
		states[keyIndex] = s
	})
	return states, err
}

// versionOf returns the version by which records of one key are ordered across partitions. A tombstone from
// DeleteUncovered only hides a replaced value in its own partition. It gets the time 0, so that it never counts as
// newer than a record elsewhere.
func versionOf(p *replica.Partition, rec *replica.Record) keyorder.Version {
	nativePartition := wire.PartitionOf("", rec.Key, uint32(len(p.Stream().Partitions)))
	v := keyorder.Version{Stored: rec.Stored, Rank: keyorder.Rank(p.Number, nativePartition), Offset: rec.Offset}
	for h := range rec.Headers {
		if string(h.Name) == wire.DeletedHeader && string(h.Value) == keyorder.Replaced && len(rec.Value) == 0 {
			v.Stored = 0
		}
	}
	return v
}

// readAt calls visit for the records whose offsets are in wanted, in the order of offsets. It leaves out records that
// no reader can get.
func readAt[T any](ctx context.Context, p *replica.Partition, wanted map[uint64]T, visit func(*replica.Record, T)) error {
	reader := p.Reader(p.Start())
	high := p.High()
	defer reader.Close()
	for _, at := range slices.Sorted(maps.Keys(wanted)) {
		reader.Seek(max(at, reader.Position()))
		// One read returns a whole entry, which can cover several wanted offsets. The reader has then passed them, so
		// they are skipped here.
		for reader.Position() == at && at < high && ctx.Err() == nil {
			chunk, err := reader.Next(high, 1)
			if gap := replica.AsReadError(err); gap.Final() {
				reader.Seek(max(at+1, gap.End))
				break
			}
			if err == nil {
				err = chunk.Records(func(rec *replica.Record) {
					if value, ok := wanted[rec.Offset]; ok {
						visit(rec, value)
					}
				})
			}
			if err != nil {
				return err
			}
		}
	}
	return ctx.Err()
}
