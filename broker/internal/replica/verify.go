package replica

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"slices"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// A replica that leaves may have the only good copy of a record. That is safe if a new replica takes its place, because
// the new one has just read everything. Otherwise a replica that stays must verify its log: it reads and repairs all of
// it, before the others leave.

// verification tracks the checks of one replica. It has the IDs (verifyRequest.Move) of the last one that has begun,
// and of the last one that has ended.
type verification struct{ begun, ended atomic.Uint64 }

// verificationValidity is how long the verification for the preview of a recovery also counts for the recovery itself.
const verificationValidity = 5 * time.Minute

// verifyRequest asks a replica whether it has verified its log (peer.AskVerified).
type verifyRequest struct {
	Group uint64 `json:"group"`
	// Move identifies the verification: catalog.Partition.Since, or a hash of the candidates of a recovery.
	Move uint64 `json:"move"`
	// Recovery says that some replicas will never answer, and that the partition stands still meanwhile.
	Recovery bool `json:"recovery,omitempty"`
}

// MayShrink reports whether the leader may remove the replicas that a move gives up. The caller asks again later.
func (rs *Replicas) MayShrink(ctx context.Context, at *catalog.Partition, staying []raft.ServerID) bool {
	isNew := func(node uint64) bool { return slices.Contains(at.Joining, node) }
	shrinks := at.Target != nil && len(at.Target) < len(at.Nodes)-len(at.Joining)
	if !shrinks || slices.ContainsFunc(at.Target, isNew) {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	request := verifyRequest{Group: at.Group, Move: uint64(at.Since)}
	for r := range peer.AskAll[bool](ctx, rs.peers, staying, peer.AskVerified, request) {
		if r.Reply {
			return true
		}
	}
	return false
}

// MayDiscard reports whether the survivor of a recovery has all good copies that the other candidates can give it.
// Otherwise it has the survivor fetch them, and the caller asks again later.
func (rs *Replicas) MayDiscard(ctx context.Context, group uint64, survivor *Candidate, all []Candidate) (bool, error) {
	// The ID covers the position of each candidate, so a verification stops counting if one of them has changed.
	id := fnv.New64a()
	for _, c := range all {
		fmt.Fprintln(id, c.Server, c.Term, c.Index)
	}
	hasRecords := func(c Candidate) bool { return c.Server != survivor.Server && c.End > 0 }
	if survivor.Verified == id.Sum64() || !slices.ContainsFunc(all, hasRecords) {
		return true, nil
	}
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	return false, rs.peers.Ask(ctx, survivor.Server, peer.AskVerified,
		verifyRequest{Group: group, Move: id.Sum64(), Recovery: true}, new(bool))
}

// answerVerified answers AskVerified. The first question about a move starts the verification.
func (rs *Replicas) answerVerified(_ context.Context, r verifyRequest) (bool, error) {
	p := rs.Partitions.Group(r.Group)
	if p == nil {
		return false, nil
	}
	if p.Raft.Group().Repairing() && !r.Recovery {
		return false, nil
	}
	if p.verified.begun.Swap(r.Move) != r.Move {
		rs.Requests.Go(func() { p.verify(r) })
	}
	repairable := func(d DamagedRange) bool { return p.repairState(d) != RepairLost }
	return p.verified.ended.Load() == r.Move &&
		!slices.ContainsFunc(p.Damage.RangesFrom(p.Raft.LocalStart()), repairable), nil
}

// verify reads the whole log from the disk. For a recovery it does so at full speed, and repairs what it can.
func (p *Partition) verify(r verifyRequest) {
	rs := p.replicas
	log := p.Raft.Log()
	pause := func(int64) error { return rs.Ctx.Err() }
	if !r.Recovery {
		rs.verifying.Lock()
		defer rs.verifying.Unlock()
		pause = rs.Pace(RepairRate)
	}
	rs.Log.Info("the replica is checked for corruption before others leave",
		zap.Stringer("partition", p), zap.Int64("bytes", log.Bounds().Bytes))
	for _, id := range log.SegmentIDs() {
		if p.Scrub(id, pause) != nil {
			// Forget the attempt, so that the next question starts the verification again.
			p.verified.begun.Store(0)
			return
		}
	}
	for again := r.Recovery; again; {
		again = rs.repair(p, time.Now().Add(2*maxRepairWait)) // a time so late that no backoff delays the attempt
	}
	p.verified.ended.Store(r.Move)
	if r.Recovery {
		time.AfterFunc(verificationValidity, func() {
			p.verified.ended.CompareAndSwap(r.Move, 0)
			p.verified.begun.CompareAndSwap(r.Move, 0)
		})
	}
}

// Scrub checks a segment for corruption, and schedules the repair of what it finds. It logs errors, and ignores a
// segment that is gone.
func (p *Partition) Scrub(segment uint64, pause func(bytes int64) error) error {
	rs := p.replicas
	log := rs.Log.WithLazy(zap.String("stream", p.Stream().Name), zap.Uint32("partition", p.Number))
	damage, err := p.Raft.Log().Check(segment, pause)
	for _, c := range damage {
		rs.Metrics.DamagedAtCheck()
		log.Error("records are corrupt on disk", zap.Error(c))
		rs.FoundDamage(p, c)
	}
	if errors.Is(err, storage.ErrNotFound) {
		return nil
	}
	if err != nil && rs.Ctx.Err() == nil && !errors.Is(err, storage.ErrClosed) {
		log.Warn("a segment could not be checked for corruption", zap.Error(err))
	}
	return err
}
