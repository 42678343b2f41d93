package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/broker/admin"
	"github.com/tidewire/tidewire/broker/erase"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// adminErasures erases records for the admin API (admin.Erasures). Only the leaders of partitions can, so it asks all nodes.
type adminErasures struct{ n *Node }

// eraseRequest asks a node about the partitions of a stream that it leads.
type eraseRequest struct {
	Stream uint64       `json:"stream"`
	Begin  *admin.Erase `json:"begin,omitempty"` // nil: list the erasures that are not finished
}

// eraseAnswer is what a node says about the partitions that it leads.
type eraseAnswer struct {
	Led      []uint32        `json:"led"`
	Erasures []admin.Erasure `json:"erasures,omitempty"`
	Refused  *wire.Error     `json:"refused,omitempty"` // why the node did not do all; nil: it did
}

// eraseHere answers for the partitions that this node leads.
func (n *Node) eraseHere(ctx context.Context, r eraseRequest) (a eraseAnswer, err error) {
	var parts []*partition
	for key, p := range n.partitions.all() {
		if key.stream == r.Stream && !p.gone.Load() && p.raft.IsLeader() && (r.Begin == nil || r.Begin.Partition == nil || *r.Begin.Partition == p.number) {
			parts = append(parts, p)
		}
	}
	if r.Begin == nil {
		found := make([][]admin.Erasure, len(parts))
		var asked sync.WaitGroup
		for i, p := range parts {
			a.Led = append(a.Led, p.number)
			asked.Go(func() { found[i] = n.unfinished(ctx, p) })
		}
		asked.Wait()
		a.Erasures = slices.Concat(found...)
		return a, nil
	}
	for _, p := range parts {
		one, err := n.eraseIn(ctx, p, r.Begin, countTime/time.Duration(len(parts)))
		if err != nil {
			return a, fmt.Errorf("stream %q partition %d: %w", p.stream().Name, p.number, err)
		}
		a.Led = append(a.Led, p.number)
		a.Erasures = append(a.Erasures, one)
	}
	return a, nil
}

// eraseIn begins an erasure in a partition that this node leads. With r.Count it only counts the records, for the given time.
func (n *Node) eraseIn(ctx context.Context, p *partition, r *admin.Erase, count time.Duration) (out admin.Erasure, err error) {
	out = admin.Erasure{ID: r.ID, Partition: p.number, Below: uint64(p.raft.HighWatermark())}
	if st := n.catalog.State().Streams[p.stream().ID]; st != nil && (st.Tiering != nil || p.tiered()) {
		return out, errNoErasure(st)
	}
	if r.Before != nil {
		if out.Below, err = p.resolve(*r.Before); err != nil {
			return out, err
		}
	}
	switch {
	case r.Count:
		return out, p.countErased(ctx, r, count, &out)
	case r.Check:
		return out, nil
	}
	if err := n.allRead(cluster.FormatErasures); err != nil {
		return out, err
	}
	if len(p.erasures.all()) >= erase.MaxErasures {
		return out, &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: time.Second, Value: erase.MaxErasures,
			Message: fmt.Sprintf("%d erasures of the partition are not finished: wait for them, or erase more records at a time with a wider filter", erase.MaxErasures)}
	}
	if r.Subject == "" && len(r.Key) == 0 {
		// Nobody can read the records from now on. The erasure then removes what is left of them on the disks.
		if err := p.raft.DeleteBelow(storage.Offset(out.Below)); err != nil {
			return out, err
		}
	}
	e := erase.New(r.ID, r.Subject, r.Key, storage.Offset(out.Below))
	e.Began = n.config().Clock().UnixMilli()
	return out, p.raft.Control(erase.Begin(&e))
}

// countTime is for how long a node counts records, at most.
const countTime = 4 * time.Second

// countErased counts the records that an erasure would remove.
func (p *partition) countErased(ctx context.Context, r *admin.Erase, most time.Duration, out *admin.Erasure) error {
	start, high, below := p.raft.LogStart(), p.raft.HighWatermark(), storage.Offset(out.Below)
	match := erase.NewMatcher([]erase.Erasure{erase.New(r.ID, r.Subject, r.Key, below)})
	reader := p.raft.Reader(start)
	defer reader.Close()
	for began := time.Now(); reader.Position() < below && time.Since(began) < most && ctx.Err() == nil; {
		entries, err := reader.Next(below, chunkBytes)
		if damage, ok := errors.AsType[*storage.CorruptError](err); ok && damage.End > reader.Position() {
			reader.Seek(damage.End)
			continue
		}
		if errors.Is(err, storage.ErrOutOfRange) { // retention was faster
			reader.Seek(max(reader.Position()+1, p.raft.LogStart()))
			continue
		}
		if err != nil {
			return err
		}
		for _, e := range entries {
			err := raft.Records(e, func(o storage.Offset, rec *wire.Record) {
				if o >= start && match.Match(o, rec) {
					out.Records++
					out.Bytes += uint64(len(rec.Subject) + len(rec.Key) + len(rec.Value))
				}
			})
			if err != nil {
				return err
			}
		}
	}
	out.Complete = reader.Position() >= below
	if !out.Complete && r.Subject == "" && len(r.Key) == 0 { // the offsets tell about how many there are
		out.Records, out.Complete = uint64(below-start), true
		out.Bytes = uint64(float64(p.raft.Log().Bounds().Bytes) * float64(below-start) / float64(high-start))
	}
	return nil
}

// unfinished returns the erasures of a partition that this node leads, with the replicas that may still have the records.
func (n *Node) unfinished(ctx context.Context, p *partition) (out []admin.Erasure) {
	all := p.erasures.all()
	if len(all) == 0 {
		return nil
	}
	replicas := n.erasuresOfAll(ctx, p)
	for _, e := range all {
		one := admin.Erasure{ID: e.ID, Partition: p.number, Below: uint64(e.Below), Began: e.Began}
		for server, r := range replicas {
			switch {
			case r == nil:
				one.Replicas = append(one.Replicas, admin.ErasingReplica{Node: n.nodeOf(server)})
			case !slices.Contains(r.Clean, e.ID):
				one.Replicas = append(one.Replicas, admin.ErasingReplica{Node: n.nodeOf(server), Reachable: true, Left: uint64(r.Left), Reason: r.Why})
			}
		}
		slices.SortFunc(one.Replicas, func(a, b admin.ErasingReplica) int { return int(a.Node) - int(b.Node) })
		out = append(out, one)
	}
	return out
}

// everywhere asks all nodes, each for the partitions that it leads. The error says what went wrong on some; the answers of the others are
// valid.
func (a *adminErasures) everywhere(ctx context.Context, request eraseRequest) (all eraseAnswer, err error) {
	n := a.n
	for r := range askAll[eraseAnswer](ctx, n.peers, n.peers.everyone(n.catalog.State()), askErase, request) {
		all.Led, all.Erasures = append(all.Led, r.Reply.Led...), append(all.Erasures, r.Reply.Erasures...)
		if r.Err == nil && r.Reply.Refused != nil {
			r.Err = r.Reply.Refused
		}
		if r.Err != nil && !errors.Is(r.Err, raft.ErrNoPeer) { // a node that is down leads nothing
			err = errors.Join(err, fmt.Errorf("node %d: %w", r.Node, r.Err))
		}
	}
	return all, err
}

// answerForErasures has the node answer askErase.
func (n *Node) answerForErasures() {
	n.reconfigured = make(chan struct{}, 1)
	handle(n.peers, askErase, func(ctx context.Context, r eraseRequest) (eraseAnswer, error) {
		a, err := n.eraseHere(ctx, r)
		if err != nil {
			a.Refused = n.wireError(err)
		}
		return a, nil
	})
}

// Erase implements admin.Erasures.
func (a *adminErasures) Erase(ctx context.Context, e admin.Erase) ([]admin.Erasure, error) {
	all, err := a.everywhere(ctx, eraseRequest{Stream: e.Stream, Begin: &e})
	return all.Erasures, err
}

// Erasures implements admin.Erasures.
func (a *adminErasures) Erasures(ctx context.Context, st *cluster.Stream) (found []admin.Erasure, unknown []uint32) {
	ctx, cancel := context.WithTimeout(ctx, 2*statusTime) // a leader waits up to statusTime for the other replicas
	defer cancel()
	all, _ := a.everywhere(ctx, eraseRequest{Stream: st.ID})
	for i := range st.Partitions {
		if !slices.Contains(all.Led, uint32(i)) {
			unknown = append(unknown, uint32(i))
		}
	}
	return all.Erasures, unknown
}
