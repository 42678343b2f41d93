package replica

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica/latest"
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// Scattered reports whether the keys of a KV bucket are scattered: a key may have records in other partitions than the
// one to which it hashes. The note streamnotes.Scattered marks such a bucket.
func Scattered(st *catalog.Stream) bool { return streamnotes.Scattered.In(st.Notes) }

// MayScatter reports whether a stream is a KV bucket with several partitions that is not marked as scattered yet. A
// bucket is a compacted stream that has its own name as a subject.
func MayScatter(st *catalog.Stream) bool {
	return st.KeepLatest > 0 && len(st.Partitions) > 1 && !Scattered(st) && st.MayHave(st.Name)
}

// Stray reports whether a native client would look for the key of a record in another partition.
func Stray(st *catalog.Stream, partition uint32, r *wire.Record) bool {
	return len(r.Key) > 0 && wire.PartitionOf("", r.Key, uint32(len(st.Partitions))) != partition
}

// Scattered reports whether the keys of the partition's stream are scattered.
func (p *Partition) Scattered() bool { return Scattered(p.Stream()) }

// hidesExpiredAt returns the time by which latest.Keeper hides expired values (latest.Config.Now). It is 0 if keys are
// scattered, because an expired value then has to hide older ones in other partitions. So the Keeper returns the value,
// and the view turns it into a tombstone.
func (p *Partition) hidesExpiredAt() int64 {
	if p.Scattered() {
		return 0
	}
	return p.ExpiryTime()
}

// ValueMaxAge returns the age at which values expire before retention deletes them, or 0. They do if keys are
// scattered: retention deletes whole segments, so a newer record in another partition may be gone already.
func (p *Partition) ValueMaxAge() time.Duration {
	st := p.Stream()
	if st.Retention.MaxAge == 0 || st.Sealed || !Scattered(st) {
		return 0
	}
	return st.Retention.MaxAge
}

// pastMaxAge reports whether a run is older than ValueMaxAge.
func (p *Partition) pastMaxAge(run *wire.Run) bool {
	rs := p.replicas
	maxAge := p.ValueMaxAge()
	if maxAge == 0 {
		return false
	}
	now := rs.disk.ClusterTime.Cap(rs.Config().Clock()).UnixMilli()
	return now-p.StoredBy(run.Base, int64(run.Time), now) > maxAge.Milliseconds()
}

// expireValue replaces the value in a run of one record with a tombstone. Clients then send all conditional writes of
// the key to this partition, so only one of them succeeds.
func expireValue(run *wire.Run) error {
	r := FirstRecord(run.Batches)
	if r == nil || len(r.Key) == 0 || latest.Deletes(r) {
		return nil
	}
	var b wire.Builder
	b.Reset(nil, wire.MaxBatch)
	headers := []wire.Header{{Name: []byte(wire.DeletedHeader)}}
	if err := b.Append(string(r.Subject), r.Key, nil, headers, r.Time); err != nil {
		return err
	}
	run.Base += uint64(r.OffsetDelta)
	const compress = false
	run.Batches = b.Finish(0, compress)
	return nil
}

// valuesRequest asks a node which of some keys have a value in the partitions that it leads (peer.AskValues).
type valuesRequest struct {
	Stream  uint64   `json:"stream"`
	Except  uint32   `json:"except"` // the partition that asks
	Digests [][]byte `json:"digests"`
}

// valuesAnswer has the numbers of the partitions that a node leads, and the digests of the keys with a value in them.
type valuesAnswer struct {
	Led   []uint32 `json:"led"`
	Found [][]byte `json:"found"`
}

// valuesAtOnce is how many digests one request has.
const valuesAtOnce = 4096

// firstCopyTime is how long a new mirror may take to copy the first stray key of its source.
const firstCopyTime = 24 * time.Hour

// mayGetOlderValues reports whether a restore or a mirror fills a bucket whose keys may be scattered. Its partitions advance
// independently, so a tombstone can arrive long before the older value that it hides.
func mayGetOlderValues(st *catalog.Stream, now time.Time) bool {
	undecided := MayScatter(st) && (st.FromBackup() || now.Sub(time.UnixMilli(st.Created)) < firstCopyTime)
	return st.Restoring && (Scattered(st) || undecided)
}

// ValuesElsewhere returns the digests of the keys that may have a value in another partition, whose tombstones must
// therefore stay. It implements latest.Config.Elsewhere.
func (p *Partition) ValuesElsewhere(digests func() [][]byte) (found [][]byte, err error) {
	rs := p.replicas
	st := p.Stream()
	if mayGetOlderValues(st, rs.Config().Clock()) {
		return digests(), nil
	}
	if !Scattered(st) {
		return nil, nil
	}
	for some := range slices.Chunk(digests(), valuesAtOnce) {
		ctx, cancel := context.WithTimeout(rs.Ctx, peer.StatusTime)
		request := valuesRequest{Stream: st.ID, Except: p.Number, Digests: some}
		answered := map[uint32]bool{p.Number: true}
		for r := range peer.AskAll[valuesAnswer](ctx, rs.peers, rs.peers.ConnectedServers(), peer.AskValues, request) {
			found = append(found, r.Reply.Found...)
			for _, number := range r.Reply.Led {
				answered[number] = true
			}
		}
		cancel()
		if missing := len(st.Partitions) - len(answered); missing > 0 {
			// A partition whose leader is silent may have a value for any of the keys. After the error, all tombstones
			// stay.
			return nil, fmt.Errorf("the leaders of %d partitions do not answer", missing)
		}
	}
	return found, nil
}

func (rs *Replicas) answerValues(_ context.Context, r valuesRequest) (a valuesAnswer, err error) {
	for key, p := range rs.Partitions.All() {
		if key.Stream != r.Stream || p.Number == r.Except || p.Latest() == nil || !p.Leads() {
			continue
		}
		var found [][]byte
		// The next partition is asked only for the keys that have not been found yet.
		found, r.Digests, err = p.Latest().Valued(r.Digests)
		if err != nil {
			return a, err
		}
		a.Led = append(a.Led, p.Number)
		a.Found = append(a.Found, found...)
	}
	return a, nil
}
