package replica

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica/tier"
	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// Nodes with the same setting tiering.store may still have different stores, for example if a shared file system is not
// mounted. So the records of a chunk stay on the disks until the replicas have seen its object themselves:
//
//   - The leader writes to a directory only if the earlier objects are still there (CheckMounted).
//   - The leader commits a chunk only if a majority sees the object, and no replica says that it does not
//     (SeenByReplicas).
//   - Each replica looks again before it drops its copy (Release). That also covers a replica that was away.

// checkObjectTimeout bounds how long a node looks for one object.
const checkObjectTimeout = 10 * time.Second

// checkObjectRequest asks a node whether its store has the object of a chunk. The answer is empty if it has, and
// otherwise the reason.
type checkObjectRequest struct {
	Stream uint64     `json:"stream"`
	Group  uint64     `json:"group"`
	Chunk  tier.Chunk `json:"chunk"`
}

// checkObject returns nil if the store of this node has the object.
func (rs *Replicas) checkObject(ctx context.Context, r checkObjectRequest) error {
	ctx, cancel := context.WithTimeout(ctx, checkObjectTimeout)
	defer cancel()
	err := tier.See(ctx, rs.Tiering.Store, rs.tierPrefix(r.Stream, r.Group)+r.Chunk.Object(), r.Chunk.Bytes)
	// The error leaves out the object's name. That changes with each attempt, and the node logs each new text.
	if errors.Is(err, objects.ErrNotFound) {
		return fmt.Errorf("%s lacks the object with the records from offset %d on", rs.Tiering.Store, r.Chunk.First)
	}
	return err
}

// answerSees answers peer.AskSees; see checkObjectRequest.
func (rs *Replicas) answerSees(ctx context.Context, r checkObjectRequest) (why string, _ error) {
	if err := rs.checkObject(ctx, r); err != nil {
		return err.Error(), nil
	}
	return "", nil
}

// answerChunks answers peer.AskChunks with the chunks of a partition that are in object storage.
func (rs *Replicas) answerChunks(_ context.Context, group uint64) ([]tier.Chunk, error) {
	p := rs.Partitions.Group(group)
	if p == nil {
		return nil, &raft.NotLeaderError{Group: group}
	}
	return p.Tier.State().Chunks, nil
}

// errUnseen is the error for a node that does not find an object.
func errUnseen(node uint64, why string) error {
	return fmt.Errorf(
		"node %d does not see an object that the leader has stored, so check that all nodes share the object storage of tiering.store: %s", node, why)
}

// CheckMounted returns an error if the store is a directory that seems not to be mounted: this node's partitions have
// objects, but the newest object of each is missing.
func (rs *Replicas) CheckMounted(ctx context.Context) error {
	store := rs.Tiering.Store
	missing := ""
	if strings.Contains(store.String(), "://") { // not a directory
		return nil
	}
	for _, p := range rs.Partitions.All() {
		if chunks := p.Tier.State().Chunks; len(chunks) > 0 && !p.Gone.Load() {
			newest := &chunks[len(chunks)-1]
			// Any of the missing objects would do for the error. max names the same one each time, whatever the map's
			// order.
			missing = max(missing, p.Tier.Object(newest))
			if err := tier.See(ctx, store, p.Tier.Object(newest), newest.Bytes); !errors.Is(err, objects.ErrNotFound) {
				return nil // a corrupt object is also evidence, and any other error stops the caller too
			}
		}
	}
	if missing == "" {
		return nil
	}
	return fmt.Errorf(
		"%s lacks the earlier objects, so check that it is mounted. If they are lost for good, create the empty file %s",
		store, filepath.Join(store.String(), missing))
}

// SeenByReplicas returns nil if the leader may commit a chunk whose object it has stored and read back.
func (rs *Replicas) SeenByReplicas(ctx context.Context, p *Partition, c tier.Chunk) error {
	ctx, cancel := context.WithTimeout(ctx, checkObjectTimeout+peer.StatusTime)
	defer cancel()

	voters, seen := 0, 0
	answers := make(map[raft.ServerID]peer.Response[string])
	others := rs.otherMembers(p)
	request := checkObjectRequest{Stream: p.Stream().ID, Group: p.Group, Chunk: c}
	for r := range peer.AskAll[string](ctx, rs.peers, others, peer.AskSees, request) {
		answers[r.From] = r
	}
	for _, m := range p.Raft.Group().Members() {
		switch r, asked := answers[m.Server]; {
		case r.Reply != "": // the reason why it lacks the object
			return errUnseen(rs.NodeOf(m.Server), r.Reply)
		case m.Voter:
			voters++
			answered := asked && r.Err == nil
			if m.Server == rs.Self || answered {
				seen++
			}
		}
	}
	if 2*seen <= voters {
		return fmt.Errorf("only %d of %d replicas say that they see the object storage: are the other nodes running?",
			seen, voters)
	}
	return nil
}

// Release returns nil if this node sees the objects with the records [from, to), so that the replica may drop its local
// copy. It implements raft.Releaser. It must not use the field Raft, which is not set while the partition starts.
func (r *replicated) Release(ctx context.Context, from, to storage.Offset, leader raft.ServerID) error {
	p := (*Partition)(r)
	rs := r.replicas
	chunks := p.Tier.State().Chunks
	if leader != "" && rs.Clustered { // this replica may not know of the newest chunks
		asking, cancel := context.WithTimeout(ctx, peer.StatusTime)
		defer cancel()
		var known []tier.Chunk
		if err := rs.peers.Ask(asking, leader, peer.AskChunks, p.Group, &known); err != nil {
			return err
		}
		chunks = known
	}
	for _, c := range chunks {
		if c.End <= from || c.First >= to {
			continue
		}
		if err := rs.checkObject(ctx, checkObjectRequest{Stream: p.Stream().ID, Group: p.Group, Chunk: c}); err != nil {
			if ctx.Err() == nil {
				why := fmt.Sprintf("stream %s partition %d: %v", p.Stream().Name, p.Number,
					errUnseen(rs.Identity.Node, err.Error()))
				rs.Tiering.unseen.Store(&failedRead{why: why, at: time.Now()})
			}
			return err
		}
		rs.Tiering.unseen.Store(nil)
	}
	return nil
}

// WhyUnseen returns why a replica of this node keeps records that have moved to the store; nil if none does.
func (t *Tiering) WhyUnseen(now time.Time) error {
	if last := t.unseen.Load(); last != nil && now.Sub(last.at) < FailedReadLasts {
		return errors.New(last.why)
	}
	return nil
}
