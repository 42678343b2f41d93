package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// closedError returns an error if a stream accepts no publishes. For a stream that is being restored the error is
// retriable, so its publishers try again until the restore is done.
func closedError(st *catalog.Stream) error {
	if !st.FromBackup() {
		return st.RefusesRecords()
	}
	return &wire.Error{
		Code:       wire.CodeOverloaded,
		Bits:       wire.ErrorRetriable,
		RetryAfter: time.Second,
		Stream:     st.Name,
		Message: fmt.Sprintf(
			"stream %q is being restored from a backup, and takes no new records until that is done", st.Name),
	}
}

// restoreAnswer is what the leader of a partition answers to api.Restore.
type restoreAnswer struct {
	End     uint64      `json:"end"`
	Refused *wire.Error `json:"refused,omitempty"` // nil: the records are stored
}

// Restore adds records from a backup to a partition, whichever node leads it. It returns the new end of the partition.
func (c *Caller) Restore(ctx context.Context, r api.Restore) (uint64, error) {
	en := c.engine
	st := en.Catalog.State().Streams[r.Stream]
	if st == nil {
		return 0, catalog.UnknownStream(fmt.Sprintf("#%d", r.Stream), "does not exist")
	}
	if err := c.May(auth.CreateStream, st.Name, st.AllSubjects()...); err != nil {
		return 0, err
	}
	meter := c.Meter()
	if err := cmp.Or(meter.Await(ctx, quota.Store, nil), meter.MayStore()); err != nil {
		return 0, err
	}
	mayScatter := replica.MayScatter(st) && st.Restoring
	strays := false // some keys are in other partitions than native clients expect
	g := gate{caller: c, restores: true}
	w := &Workspace{mayTakeLong: true}
	if err := eachBatch(r.Runs, func(b *wire.Batch) error {
		meter.Charge(quota.Store, int(b.Count), len(b.Bytes))
		raw, err := g.check(w, st, b)
		if err == nil && mayScatter && !strays {
			isStray := func(rec *wire.Record) bool { return replica.Stray(st, r.Partition, rec) }
			strays = indexOfFirst(b.Iterate(raw), isStray) >= 0
		}
		return err
	}); err != nil {
		return 0, err
	}
	if strays {
		// Mark the stream before the records are stored, or readers would look for those keys in one partition only.
		if err := en.scatter(ctx, st); err != nil {
			return 0, err
		}
	}
	return en.restores.run(ctx, replica.Key{Stream: st.ID, Number: r.Partition}, r.After, func() (uint64, error) {
		return en.restoreAtLeader(ctx, st, &r)
	})
}

// restoreAtLeader sends the records to the leader of the partition, which may be this node.
func (en *Engine) restoreAtLeader(ctx context.Context, st *catalog.Stream, r *api.Restore) (uint64, error) {
	if len(r.Runs) > memory.LargeBytes {
		reservation, err := en.Memory.LargeCopy.Await(ctx, len(r.Runs))
		if err != nil {
			return 0, err
		}
		defer reservation.Release()
	}
	end, err := en.restoreHere(ctx, r) // not through OnceAtLeader, which would encode the records
	if _, elsewhere := errors.AsType[*raft.NotLeaderError](err); !elsewhere {
		return end, err
	}
	var a restoreAnswer
	if r.After == 0 {
		err = en.replicas.OnceAtLeader(ctx, st, r.Partition, peer.AskRestore, r, &a)
	} else {
		err = en.replicas.OnceAtLeader(ctx, st, r.Partition, peer.AskRestoreAhead, encodeAhead(*r), &a)
	}
	if err != nil {
		return 0, err
	}
	if a.Refused != nil {
		return a.End, a.Refused
	}
	return a.End, nil
}

// answerRestore serves the restore request of another node.
func (en *Engine) answerRestore(ctx context.Context, r api.Restore) (a restoreAnswer, err error) {
	a.End, err = en.restoreHere(ctx, &r)
	if err != nil {
		a.Refused = en.WireError(err)
	}
	return a, nil
}

// restoreHere adds the records to a partition that this node leads.
func (en *Engine) restoreHere(ctx context.Context, r *api.Restore) (uint64, error) {
	p, err := en.replicas.FindLed(r.Stream, r.Partition)
	if err != nil {
		return 0, err
	}
	st := en.LatestOf(p)
	if !st.Restoring {
		return 0, &wire.Error{Code: wire.CodeUnsupported,
			Message: fmt.Sprintf("stream %q is not being restored: records can be restored only into a new stream", st.Name)}
	}
	if err := en.writable(p); err != nil {
		return 0, err
	}
	if high := p.High(); high < r.After {
		// Earlier records are still missing, and storing these would leave a gap. The caller sees that from the end.
		return high, nil
	}
	defer en.chargeLargeBatch(r.Runs).Release()
	empty := len(r.Runs) == 0 && r.End == 0 && r.Start == 0
	if st.Mirror != nil && empty { // a request without records only asks where the copy ends
		if err := en.jobs.StoreDropped(st); err != nil {
			return 0, err
		}
		en.replicas.AwaitFollowers(ctx, []*replica.Partition{p}) // they serve readers too
	}
	// The partition must know that it has records with a TTL before it stores the first one.
	if err := eachBatch(r.Runs, func(b *wire.Batch) error {
		if p.Erasures.Expire.Load() {
			return nil
		}
		raw, err := b.Raw(nil)
		if err != nil {
			return env.BadBatch(err)
		}
		if wire.MayExpire(raw) {
			return p.NoteExpiry()
		}
		return nil
	}); err != nil {
		return 0, err
	}
	var runs []wire.Run
	lastTime := uint64(max(p.Raft.LastTime(), 0))
	for rest := r.Runs; len(rest) > 0; {
		var run wire.Run
		run, rest, err = wire.NextRun(rest)
		if err != nil {
			return 0, err
		}
		if err := wire.CheckTime(int64(min(run.Time, math.MaxInt64))); err != nil {
			return 0, err
		}
		if st.Mirror != nil { // the clock of its source may have gone back, and the times of a partition must not
			lastTime = max(lastTime, run.Time)
			run.Time = lastTime
		}
		runs = append(runs, run)
	}
	if err := en.noteGaps(ctx, p, runs, r.Start, r.End); err != nil {
		return 0, err
	}
	first := r.End
	if len(runs) > 0 {
		first = runs[0].Base
	}
	first = max(first, r.Start)
	if st.Mirror != nil && first > 0 && p.High() == 0 { // the copy never had earlier records, so no consumer loses them
		if err := consume.Of(p).PassRemoved(0, first); err != nil {
			return 0, err
		}
	}
	en.disk.Space.CountWrite(int64(len(r.Runs)))
	end, err := p.Raft.Restore(ctx, runs, storage.Offset(r.End))
	if errors.Is(err, raft.ErrFormat) { // the batches are valid, so an offset or a time is wrong
		err = &wire.Error{Code: wire.CodeBadBatch, Message: err.Error()}
	}
	if err == nil && r.Start > 0 && end >= storage.Offset(r.Start) {
		err = p.Raft.DeleteBelow(storage.Offset(r.Start))
	}
	if err == nil && r.LostEnd > 0 {
		err = en.restoreLoss(ctx, p, r.LostStart, r.LostEnd)
	}
	return uint64(end), err
}

// eachBatch verifies the checksum of each batch of encoded runs, and calls f for it. It stops at the first error.
func eachBatch(runs []byte, f func(*wire.Batch) error) (err error) {
	for len(runs) > 0 {
		var run wire.Run
		run, runs, err = wire.NextRun(runs)
		if err != nil {
			return err
		}
		for rest := run.Batches; len(rest) > 0; {
			var b wire.Batch
			b, rest, err = wire.NextBatch(rest)
			if err == nil {
				err = b.Verify()
			}
			if err == nil {
				err = f(&b)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// notesAfterCopy returns the notes for an update that ends a restore or a mirror. To the given ones it adds two, as far
// as they apply and the stream has room: that its offsets may have gaps (streamnotes.Gaps), and when the mirror was
// promoted (streamnotes.Promoted).
func notesAfterCopy(st *catalog.Stream, given catalog.Notes) catalog.Notes {
	notes := make(catalog.Notes)
	room := catalog.MaxNotes - len(st.Notes) - len(given)
	if len(st.Partitions) == 1 && room > 0 {
		streamnotes.Gaps.Set(notes)
	}
	if st.Mirror != nil && room > len(notes) {
		streamnotes.Promoted.Set(notes, time.Now().UnixMilli()-1)
	}
	maps.Copy(notes, given)
	return notes
}
