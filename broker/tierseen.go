package broker

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/broker/tier"
	"github.com/tidewire/tidewire/objects"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// Nodes with the same setting tiering.store may still have different stores, for example if a shared file system is not mounted. So the
// records of a chunk stay on the disks until the replicas have seen its object themselves:
//
//   - The leader commits a chunk only if a majority sees the object, and no replica says that it does not (seenByReplicas).
//   - Each replica looks again before it drops its copy (Release). That also covers a replica that was away.

// seeTime bounds how long a node looks for one object.
const seeTime = 10 * time.Second

// seeRequest asks a node whether its store has the object of a chunk. The answer says why not, or is empty.
type seeRequest struct {
	Stream uint64     `json:"stream"`
	Group  uint64     `json:"group"`
	Chunk  tier.Chunk `json:"chunk"`
}

// see returns nil if the store of this node has the object.
func (n *Node) see(ctx context.Context, r seeRequest) error {
	ctx, cancel := context.WithTimeout(ctx, seeTime)
	defer cancel()
	err := tier.See(ctx, n.tiering.store, n.tierPrefix(r.Stream, r.Group)+r.Chunk.Object(), r.Chunk.Bytes)
	if errors.Is(err, objects.ErrNotFound) { // without the name, which changes with each attempt: the node logs each new text
		return fmt.Errorf("%s lacks the object with the records from offset %d on", n.tiering.store, r.Chunk.First)
	}
	return err
}

// answerSees answers askSees.
func (n *Node) answerSees(ctx context.Context, r seeRequest) (why string, _ error) {
	if err := n.see(ctx, r); err != nil {
		return err.Error(), nil
	}
	return "", nil
}

// answerChunks answers askChunks.
func (n *Node) answerChunks(_ context.Context, group uint64) ([]tier.Chunk, error) {
	p := n.partitions.group(group)
	if p == nil {
		return nil, &raft.NotLeaderError{Group: group}
	}
	return p.tier.State().Chunks, nil
}

// errUnseen is the error for a node that does not find an object.
func errUnseen(node uint64, why string) error {
	return fmt.Errorf("node %d does not see an object that the leader has stored, so check that all nodes share the store of tiering.store: %s", node, why)
}

// seenByReplicas returns nil if the leader may commit a chunk whose object it has stored and read back.
func (n *Node) seenByReplicas(ctx context.Context, p *partition, c tier.Chunk) error {
	ctx, cancel := context.WithTimeout(ctx, seeTime+statusTime)
	defer cancel()

	voters, seen := 0, 0
	said := make(map[raft.ServerID]response[string])
	for r := range askAll[string](ctx, n.peers, n.otherMembers(p), askSees, seeRequest{p.stream().ID, p.group, c}) {
		said[r.From] = r
	}
	for _, m := range p.raft.Group().Members() {
		switch r, asked := said[m.Server]; {
		case r.Reply != "":
			return errUnseen(n.nodeOf(m.Server), r.Reply)
		case errors.Is(r.Err, raft.ErrRefused):
			return fmt.Errorf("the version of Tidewire on node %d cannot check that it sees the store: upgrade that node", n.nodeOf(m.Server))
		case m.Voter:
			if voters++; m.Server == n.server || asked && r.Err == nil {
				seen++
			}
		}
	}
	if 2*seen <= voters {
		return fmt.Errorf("only %d of %d replicas say that they see the store: are the other nodes running?", seen, voters)
	}
	return nil
}

// Release implements raft.Releaser. It must not use the field raft, which is not set while the partition starts.
func (r *replicated) Release(ctx context.Context, from, to storage.Offset, leader raft.ServerID) error {
	p, n := (*partition)(r), r.erasures.node
	chunks := p.tier.State().Chunks
	if leader != "" && n.clustered {
		asking, cancel := context.WithTimeout(ctx, statusTime)
		defer cancel()
		var known []tier.Chunk
		switch err := n.peers.ask(asking, leader, askChunks, p.group, &known); {
		case err == nil:
			chunks = known
		case !errors.Is(err, raft.ErrRefused): // a leader of an older version does not tell
			return err
		}
	}
	for _, c := range chunks {
		if c.End <= from || c.First >= to {
			continue
		}
		if err := n.see(ctx, seeRequest{p.stream().ID, p.group, c}); err != nil {
			if ctx.Err() == nil {
				why := fmt.Sprintf("stream %s partition %d: %v", p.stream().Name, p.number, errUnseen(n.identity.Node, err.Error()))
				n.tiering.unseen.Store(&failedRead{why, time.Now()})
			}
			return err
		}
		n.tiering.unseen.Store(nil)
	}
	return nil
}

// whyUnseen returns why a replica of this node keeps records that have moved to the store; nil if none does.
func (t *tiering) whyUnseen(now time.Time) error {
	if last := t.unseen.Load(); last != nil && now.Sub(last.at) < failedReadLasts {
		return errors.New(last.why)
	}
	return nil
}
