package catalog

import (
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// Recover changes the stopped catalog of a node whose cluster has lost its majority for good. Afterwards the node leads
// the catalog alone, and all other nodes count as lost disks: new nodes replace them, and their old data are refused.
//
// held are the groups of which the node has a log. The caller makes the node their only member (raft.Recover). All
// other partitions begin anew on this node, without records. When the node starts, it recovers each partition that may
// lack records (Recovery).
func Recover(log *storage.Log, stable *raft.Stable, survivor *Node, held []uint64) error {
	cmd := command{Format: formatKnownLosses, Op: opRecover, Now: time.Now().UnixMilli(), Node: survivor.ID, Held: held}
	b, err := json.Marshal(&cmd)
	if err != nil {
		return err
	}
	if err := log.TruncateSuffix(lastUsable(log) + 1); err != nil {
		return err
	}
	return raft.Recover(log, stable, survivor.Server(), b)
}

// ReadRecoverable returns the catalog from which Recover continues, and how many entries it drops: those from the first
// corrupt one on, because each command builds on the earlier ones. It returns the errors of ReadCatalog.
func ReadRecoverable(log *storage.Log) (state *State, dropped uint64, err error) {
	last := lastUsable(log)
	state, err = readCatalog(log, last)
	return state, uint64(log.Bounds().Last - last), err
}

// lastUsable returns the last entry before corruption that no snapshot covers.
func lastUsable(log *storage.Log) storage.Index {
	b := log.Bounds()
	for _, s := range log.Snapshots() {
		b.First = max(b.First, s.Index+1)
	}
	err := log.Scan(b.First, b.Last, func(storage.Entry) error { return nil })
	if damage, ok := errors.AsType[*storage.CorruptError](err); ok {
		return max(damage.FirstIndex, b.First) - 1
	}
	return b.Last
}

// incarnationStep separates the incarnations before a recovery from those after it. The survivor may have missed that
// nodes joined or were replaced, and none of those may pass for a new node.
const incarnationStep = 1000

// recoverFrom applies the command of Recover.
func recoverFrom(s *State, cmd *command) (*State, *Node, error) {
	me, err := s.member(cmd.Node)
	if err != nil {
		return nil, nil, err
	}
	// The survivor may have missed that ids were given out, so skip those too.
	next := skip(s, &command{Group: slices.Max(append(cmd.Held, 0)), Producer: s.NextProducer})
	for _, n := range s.Nodes {
		next.LeastIncarnation = max(next.LeastIncarnation, (n.Incarnation/incarnationStep+1)*incarnationStep)
	}
	// Every other node becomes a placeholder with the new incarnation, which has not announced itself. NodeKnown then
	// refuses the old data directories, whose incarnations are lower.
	next.Nodes = make(map[uint64]*Node)
	next.Rebalance = false
	next.KafkaGroups = nil // the survivor may have missed generations and commits
	if s.Autopilot != nil {
		next.Autopilot = &Autopilot{Mode: s.Autopilot.Mode, Actions: s.Autopilot.Actions}
	}
	for id, n := range s.Nodes {
		next.Nodes[id] = &Node{
			ID:          id,
			Incarnation: next.LeastIncarnation,
			Address:     n.Address,
			Joined:      cmd.Now,
			Removing:    n.Removing,
		}
	}
	survivor := *me
	survivor.Drained = false
	survivor.Removing = false
	survivor.Successor = 0
	next.Nodes[me.ID] = &survivor

	newGroups := make(map[uint64]uint64) // by old group, for the partitions of which the survivor has no log
	for _, id := range slices.Sorted(maps.Keys(s.Streams)) {
		for _, p := range s.Streams[id].Partitions {
			if !slices.Contains(cmd.Held, p.Group) {
				newGroups[p.Group] = next.NextGroup
				next.NextGroup++
			}
		}
	}
	return next.editPartitions(func(st *Stream, p *Partition) bool {
		old := *p
		nodes := p.Wanted()
		// The survivor has the only copy, so it must be listed. It takes the first node's place, which keeps the number
		// of replicas.
		if !slices.Contains(nodes, me.ID) {
			nodes = append([]uint64{me.ID}, nodes[1:]...)
		}
		if group, lost := newGroups[p.Group]; lost { // Plan adds the other replicas
			*p = Partition{Group: group, Nodes: []uint64{me.ID}, Servers: []raft.ServerID{me.Server()}}
		} else {
			*p = Partition{Group: p.Group, Nodes: nodes, Servers: p.Servers, Moved: true}
		}
		p.Generation = old.Generation
		p.Losses = old.Losses
		r := old.Recovery
		hadOtherNodes := !slices.Equal(old.Nodes, []uint64{me.ID})
		switch {
		case r != nil && r.Server == me.Server() && r.Resume != 0 && p.Group == old.Group:
			// The recovery that was under way continues, because the survivor's log may already have skipped offsets.
			p.Recovery = r
		case cmd.Format >= formatKnownLosses && (r != nil || hadOtherNodes):
			// Other replicas may have had records that the survivor lacks, so their offsets must be skipped. A
			// partition that was only on the survivor has lost nothing.
			p.beginRecovery(st, Recovery{Node: me.ID, Server: me.Server(), Cause: LostInClusterRecovery})
		}
		return true
	}), &survivor, nil
}

// awaited returns how many nodes a recovery has taken for lost, and that are neither replaced nor being removed.
func (s *State) awaited() (count int) {
	for _, n := range s.Nodes {
		if s.LeastIncarnation > 0 && !n.announced() && n.stays() {
			count++
		}
	}
	return count
}

// GivenUp reports whether a recovery has taken a node for lost, and no new node has replaced it. Such a node votes in
// no partition.
func (s *State) GivenUp(node uint64) bool {
	n := s.Nodes[node]
	return n != nil && s.LeastIncarnation > 0 && n.Incarnation == s.LeastIncarnation
}
