package engine

import (
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/erase"
	"github.com/tidewire/tidewire/broker/internal/replica/latest"
	"github.com/tidewire/tidewire/internal/record/keyorder"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

const (
	keysAtOnce       = 4096 // in one request
	tombstonesAtOnce = 256  // in flight in one partition
)

// DeleteUncovered runs before a purge or an erasure of the records below an offset, in a partition that this node
// leads. It keeps old values of keys from becoming visible again (uncovered).
//
// For example, a key has the value 1 in partition 0, and the newer value 2 in partition 1. A purge of partition 1 must
// leave the key without a value, and not bring 1 back. So each older value that would stay, in another partition or
// with another subject, gets a tombstone first.
//
// The tombstones only follow values that are replaced already. After an error, the next call continues the work.
func (en *Engine) DeleteUncovered(ctx context.Context, p *replica.Partition, e *api.Erase, below uint64) error {
	if p.Latest() == nil {
		return nil
	}
	keys, err := endangeredKeys(p, e, below)
	if err != nil {
		return err
	}
	st := en.LatestOf(p)
	erased := erase.NewMatcher([]erase.Erasure{erase.New(e.ID, e.Subject, e.Key, storage.Offset(below))})
	for some := range slices.Chunk(keys, keysAtOnce) {
		states, err := en.keyStates(ctx, p, some, erased)
		if err != nil {
			return err
		}
		values := make([][]keyState, len(st.Partitions))
		for _, ofKey := range states {
			for _, s := range uncovered(ofKey) {
				values[s.Partition] = append(values[s.Partition], s)
			}
		}
		for i := range values {
			// Partition p comes last. Its record hides the older values, so it must stay the newest until they have
			// their tombstones.
			number := (p.Number + 1 + uint32(i)) % uint32(len(values))
			if len(values[number]) == 0 {
				continue
			}
			if st.Restoring {
				return &wire.Error{Code: wire.CodeUnsupported, Message: "older values of keys would return, and a mirror or a " +
					"restore takes no tombstones: erase by key or by time in all partitions, or wait until the copy has ended"}
			}
			request := tombstonesRequest{Stream: st.ID, Partition: number, Values: values[number]}
			if err := en.replicas.AtLeader(ctx, st, number, peer.AskTombstones, request, nil); err != nil {
				return errMayUncover(err)
			}
		}
	}
	return nil
}

// errMayUncover returns the retriable error for an erasure that cannot rule out that old values return.
func errMayUncover(cause error) error {
	return &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: time.Second, Message: fmt.Sprintf(
		"older values of keys could return, and cannot be deleted now: %v; try again, or purge all partitions by time", cause)}
}

// uncovered gets the state of one key in each partition, and returns the states whose value needs a tombstone. It does
// not rely on a tombstone in another partition, which may be purged at the same time.
func uncovered(states []keyState) []keyState {
	if len(states) == 0 {
		return nil
	}
	current := slices.MaxFunc(states, func(a, b keyState) int { return a.Newest.Compare(b.Newest) })
	if current.HasValue && current.Value == current.Newest.Offset { // the newest record of the key stays
		return nil
	}
	return slices.DeleteFunc(states, func(s keyState) bool { return !s.HasValue })
}

// endangeredKeys returns the digests of the keys that may have a value which the erasure uncovers. It reads no records.
func endangeredKeys(p *replica.Partition, e *api.Erase, below uint64) (keys [][]byte, err error) {
	st := p.Stream()
	spared := func(filter string) bool { return e.Subject != "" && !wire.Covers(e.Subject, filter) }
	// An older value can stay if the erasure takes only some subjects of a key's history, or if it is in another
	// partition.
	splitsHistory := st.KeepLatest > 1 && slices.ContainsFunc(st.AllSubjects(), spared)
	sparesOlder := splitsHistory || p.Scattered()
	if len(e.Key) > 0 && sparesOlder {
		return [][]byte{latest.Digest(e.Key)}, nil
	}
	if splitsHistory {
		keys, err = p.Latest().Digests(below, 2) // the keys with a history
	}
	if err != nil || !p.Scattered() {
		return keys, err
	}
	all, err := p.Latest().Digests(below, 1)
	if err != nil {
		return nil, err
	}
	elsewhere, err := p.ValuesElsewhere(func() [][]byte { return all })
	if err != nil {
		return nil, errMayUncover(err)
	}
	keys = append(keys, elsewhere...)
	slices.SortFunc(keys, slices.Compare)
	return slices.CompactFunc(keys, slices.Equal), nil
}

// tombstonesRequest is the request of peer.AskTombstones.
type tombstonesRequest struct {
	Stream    uint64     `json:"stream"`
	Partition uint32     `json:"partition"`
	Values    []keyState `json:"values"`
}

// answerTombstones stores a tombstone for each value, unless its key has changed meanwhile.
func (en *Engine) answerTombstones(ctx context.Context, r tombstonesRequest) (none peer.Nothing, err error) {
	p, err := en.replicas.FindLed(r.Stream, r.Partition)
	if err != nil {
		return none, err
	}
	ends := make(map[uint64]uint64, len(r.Values))
	for _, s := range r.Values {
		ends[s.Value] = s.End
	}
	publishing, ctx := errgroup.WithContext(ctx)
	publishing.SetLimit(tombstonesAtOnce)
	headers := []wire.Header{{Name: []byte(wire.DeletedHeader), Value: []byte(keyorder.Replaced)}}
	err = readAt(ctx, p, ends, func(rec *replica.Record, end uint64) {
		subject := string(rec.Subject)
		key := slices.Clone(rec.Key)
		publishing.Go(func() error {
			var b wire.Builder
			b.Reset(nil, wire.MaxBatch)
			err := b.Append(subject, key, nil, headers, en.Config().Clock().UnixMilli())
			if err == nil {
				const compress = false
				_, err = en.PublishUnlessNewer(ctx, p, b.Finish(0, compress), end)
			}
			return err
		})
	})
	if failed := publishing.Wait(); failed != nil {
		return none, failed
	}
	en.replicas.AwaitFollowers(context.WithoutCancel(ctx), []*replica.Partition{p}) // they serve watches too
	return none, err
}
