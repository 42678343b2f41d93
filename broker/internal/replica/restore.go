package replica

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/broker/admin"
	"github.com/tidewire/tidewire/broker/internal/base"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// RestoringError refuses publishers of a stream that is being restored. They try again until it is done.
func RestoringError(st *cluster.Stream) error {
	return &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: time.Second,
		Message: fmt.Sprintf("stream %q is being restored from a backup, and takes no new records until that is done", st.Name)}
}

// restoreAnswer is what the leader of a partition answers to admin.Restore.
type restoreAnswer struct {
	End     uint64      `json:"end"`
	Refused *wire.Error `json:"refused,omitempty"` // nil: the records are stored
}

// RestoreRecords adds records from a backup to a partition, wherever it is led. It returns where the partition ends then.
func (rs *Replicas) RestoreRecords(ctx context.Context, r admin.Restore) (uint64, error) {
	if err := rs.AllRead(cluster.FormatRestore); err != nil {
		return 0, err
	}
	end, err := rs.restoreHere(ctx, &r) // not through AtLeader, which would encode the records
	st := rs.Catalog.State().Streams[r.Stream]
	if _, elsewhere := errors.AsType[*raft.NotLeaderError](err); !elsewhere || st == nil {
		return end, err
	}
	var a restoreAnswer
	if err := rs.AtLeader(ctx, st, r.Partition, peer.AskRestore, &r, &a); err != nil {
		return 0, err
	}
	if a.Refused != nil {
		return a.End, a.Refused
	}
	return a.End, nil
}

// answerRestore answers AskRestore.
func (rs *Replicas) answerRestore(ctx context.Context, r admin.Restore) (a restoreAnswer, err error) {
	if a.End, err = rs.restoreHere(ctx, &r); err != nil {
		a.Refused = rs.WireError(err)
	}
	return a, nil
}

// restoreHere adds the records to a partition that this node leads.
func (rs *Replicas) restoreHere(ctx context.Context, r *admin.Restore) (uint64, error) {
	p, err := rs.FindLed(r.Stream, r.Partition)
	if err != nil {
		return 0, err
	}
	if st := rs.Catalog.State().Streams[r.Stream]; st != nil && !st.Restoring {
		return 0, &wire.Error{Code: wire.CodeUnsupported,
			Message: fmt.Sprintf("stream %q is not being restored: records can be restored only into a new stream", st.Name)}
	}
	if rs.disk.Space.Full.Load() {
		return 0, rs.disk.Space.Refusal()
	}
	var runs []wire.Run
	for rest := r.Runs; len(rest) > 0; {
		var run wire.Run
		if run, rest, err = wire.NextRun(rest); err != nil {
			return 0, err
		}
		if err := p.expectRestored(&run); err != nil {
			return 0, err
		}
		runs = append(runs, run)
	}
	rs.disk.Space.CountWrite(int64(len(r.Runs)))
	end, err := p.Raft.Restore(ctx, runs, storage.Offset(r.End))
	if errors.Is(err, raft.ErrFormat) {
		err = base.BadBatch(err)
	}
	if err == nil && r.Start > 0 && end >= storage.Offset(r.Start) {
		err = p.Raft.DeleteBelow(storage.Offset(r.Start))
	}
	return uint64(end), err
}

// expectRestored has the partition note that it has records that expire, if the run has some.
func (p *Partition) expectRestored(run *wire.Run) error {
	if p.Erasures.Expire.Load() {
		return nil
	}
	for rest := run.Batches; len(rest) > 0; {
		b, err := wire.ParseBatch(rest)
		if err != nil {
			return err
		}
		rest = rest[len(b.Bytes):]
		raw, err := b.Raw(nil)
		if err != nil {
			return base.BadBatch(err)
		}
		if wire.MayExpire(raw) {
			return p.ExpectExpiry()
		}
	}
	return nil
}
