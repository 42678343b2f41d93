package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// Recovery says what a cluster keeps if it continues from one node.
type Recovery struct {
	Cluster    string
	Node       uint64          // the survivor
	Lost       []*catalog.Node // all other nodes, by id
	Partitions []RecoveredPartition
	// Dropped counts the entries of the catalog from the first corrupt one on. Their changes are lost.
	Dropped uint64
}

// RecoveredPartition is what the survivor has of a partition.
type RecoveredPartition struct {
	Stream  string
	Deleted bool // the stream is deleted, and could be undeleted
	Number  uint32
	Held    bool // the survivor has a log; otherwise the partition starts again, without records
	Only    bool // no other node had a replica, so nothing is missing
	Copying bool // the replica was new, and may not have caught up

	End     uint64    // offset after the last record
	Next    uint64    // offset that the next record gets; above End if records may be missing
	Last    time.Time // when the last record was stored; zero if that is not known
	Damaged int       // ranges that are known to be unreadable

	group uint64
}

// Recover lets a cluster continue from the data directory of one stopped node; see broker.Recover.
func Recover(ctx context.Context, dir string, confirm func(*Recovery) error) error {
	if _, err := os.Stat(filepath.Join(dir, disk.IdentityFile)); errors.Is(err, fs.ErrNotExist) {
		return &env.DataDirError{
			ID:     explain.DataDirForeign,
			Dir:    dir,
			Reason: "has no " + disk.IdentityFile + ": name the data directory of the surviving node",
		}
	}
	d, id, err := disk.OpenDataDir(sys.OS{}, dir, nil)
	if err != nil {
		return err
	}
	defer d.Close()
	me, plan, err := planRecovery(d, id)
	if err != nil {
		return err
	}
	for _, other := range plan.Lost {
		if runsAt(ctx, other.Address, id.ClusterHex) {
			return &env.DataDirError{
				ID:  explain.RecoveryRefused,
				Dir: d.Dir,
				Reason: fmt.Sprintf("a node runs at %s, the address of node %d. "+
					"If most nodes have their data, start them instead. Otherwise stop all nodes first", other.Address,
					other.ID),
			}
		}
	}
	if err := confirm(plan); err != nil {
		return err
	}
	if err := d.Replace(disk.RecoveringMark, nil); err != nil {
		return err
	}
	if _, err := d.ReplayWAL(id.WAL); err != nil {
		return err
	}
	if err := recoverLogs(d, id, me, plan); err != nil {
		return err
	}
	if err := d.Readmit(me.Boot); err != nil {
		return err
	}
	if err := d.Fs.Remove(disk.RecoveringMark); err != nil {
		return err
	}
	return d.Fs.SyncDir(".")
}

// planRecovery reads the catalog and the ends of all logs. It changes nothing.
func planRecovery(d *disk.Dir, id env.Identity) (me *catalog.Node, plan *Recovery, err error) {
	log, err := storage.Inspect(storage.Config{FS: d.Fs, Dir: "catalog"})
	if err != nil {
		return nil, nil, fmt.Errorf("catalog: %w", err)
	}
	defer log.Close() // nothing was written
	state, dropped, err := catalog.ReadRecoverable(log)
	if err != nil {
		return nil, nil, err
	}
	me = state.Nodes[id.Node]
	switch {
	case dropped > 0 && (len(state.Nodes) < 2 || me == nil):
		return nil, nil, &env.DataDirError{
			ID:     explain.RecoveryRefused,
			Dir:    d.Dir,
			Reason: "its catalog is corrupt before it names the nodes: name the directory of another node, or restore a backup",
		}
	case len(state.Nodes) < 2 && (me != nil || id.Node == 1):
		return nil, nil, &env.DataDirError{
			ID:     explain.RecoveryRefused,
			Dir:    d.Dir,
			Reason: "its cluster has no other node, so it needs no recovery: start the node",
		}
	case me == nil || me.Incarnation != id.Incarnation:
		return nil, nil, &env.DataDirError{
			ID:     explain.RecoveryRefused,
			Dir:    d.Dir,
			Reason: "its node has left the cluster, was replaced, or had not finished joining: name the directory of another node",
		}
	}
	logs, _, err := storage.ViewWAL(d.Fs, id.WAL, d.Fs, ".")
	if err != nil {
		return nil, nil, d.AdviseOnWAL(err)
	}
	plan = &Recovery{Cluster: id.ClusterHex, Node: id.Node, Dropped: dropped}
	for _, node := range slices.Sorted(maps.Keys(state.Nodes)) {
		if node != id.Node {
			plan.Lost = append(plan.Lost, state.Nodes[node])
		}
	}
	for _, stream := range slices.Sorted(maps.Keys(state.Streams)) {
		st := state.Streams[stream]
		for i, at := range st.Partitions {
			p := RecoveredPartition{
				Stream:  st.Name,
				Deleted: st.Deleted != 0,
				Number:  uint32(i),
				group:   at.Group,
				Only:    slices.Equal(at.Nodes, []uint64{id.Node}),
				Copying: slices.Contains(at.Joining, id.Node),
			}
			if d.Exists(disk.PartitionDir(at.Group)) { // even a replica that has moved away has more than nothing
				if err := p.inspect(logs); err != nil {
					return nil, nil, fmt.Errorf("stream %q, partition %d: %w", st.Name, i, err)
				}
			}
			p.Next = p.End
			if !p.Only && !st.Restoring {
				p.Next = at.ResumeOffset(p.End, catalog.LostInClusterRecovery)
			}
			plan.Partitions = append(plan.Partitions, p)
		}
	}
	return me, plan, nil
}

// inspect reads the partition's log, and fills in what the survivor has of it.
func (p *RecoveredPartition) inspect(fsys storage.FS) error {
	log, err := storage.Inspect(storage.Config{FS: fsys, Dir: disk.PartitionDir(p.group), KeepCorrupt: true})
	if errors.Is(err, storage.ErrRemoved) {
		return nil
	}
	if err != nil {
		return err
	}
	defer log.Close() // nothing was written
	b := log.Bounds()
	p.Held = b.Last > 0
	p.End = uint64(b.End)
	p.Damaged = len(log.Recovered().Damaged)
	if b.End > b.Start {
		_ = log.EntryAt(b.End-1, 0, func(e storage.Entry) error { // the time stays unknown if the record is damaged or gone
			p.Last = time.UnixMilli(e.Time)
			return nil
		})
	}
	return nil
}

// runsAt reports whether a node of the cluster may be running at an address. An open node names its cluster before it
// asks for the secret. A node with certificates names nothing, so runsAt assumes that it belongs to the cluster.
func runsAt(ctx context.Context, address, clusterHex string) bool {
	c, err := (&net.Dialer{Timeout: 2 * time.Second}).DialContext(ctx, "tcp", address)
	if err != nil {
		return false
	}
	defer c.Close()
	theirs, err := peer.DialHandshake(c, "", peer.Claim{Purpose: peer.ForJoin})
	_, refused := errors.AsType[*wire.Error](err)
	refusedBeforeClaim := refused && theirs.Nonce == nil // a node with certificates does that
	return theirs.Cluster == clusterHex || refusedBeforeClaim
}

// recoverLogs makes the node the only member of the catalog and of each partition that it holds.
func recoverLogs(d *disk.Dir, id env.Identity, me *catalog.Node, plan *Recovery) (err error) {
	catalogVotes, err := raft.OpenCatalogStable(d.Path("catalog.db"), raft.StableOptions{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, catalogVotes.Close()) }()
	votes, err := raft.OpenStable(d.Path("stable.db"), raft.StableOptions{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, votes.Close()) }()
	withLog := func(dir string, group uint64, votes func(uint64) (*raft.Stable, error),
		f func(*storage.Log, *raft.Stable) error) error {
		stable, err := votes(group)
		if err != nil {
			return err
		}
		log, err := storage.Open(storage.Config{
			FS:          d.Fs,
			Dir:         dir,
			Cluster:     id.Cluster,
			Partition:   group,
			KeepCorrupt: group != catalog.CatalogGroup,
		})
		if err != nil {
			return fmt.Errorf("%s: %w", dir, err)
		}
		return errors.Join(f(log, stable), log.Close())
	}

	var held []uint64
	var all errgroup.Group
	all.SetLimit(replica.StartParallel)
	for _, p := range plan.Partitions {
		if p.Held {
			held = append(held, p.group)
			all.Go(func() error {
				return withLog(disk.PartitionDir(p.group), p.group, votes.Group,
					func(log *storage.Log, stable *raft.Stable) error {
						return raft.Recover(log, stable, id.Server(), nil)
					})
			})
		}
	}
	if err := all.Wait(); err != nil {
		return err
	}
	if plan.Dropped > 0 {
		if err := d.MarkCatalogOlder(); err != nil {
			return err
		}
	}
	names, err := d.Fs.List("partitions")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, name := range names { // a log that the catalog does not know keeps its number
		group, err := strconv.ParseUint(name, 10, 47)
		hasGroup := func(p RecoveredPartition) bool { return p.group == group }
		if err == nil && !slices.ContainsFunc(plan.Partitions, hasGroup) {
			held = append(held, group)
		}
	}
	return withLog("catalog", catalog.CatalogGroup, catalogVotes.Group, func(log *storage.Log, stable *raft.Stable) error {
		return catalog.Recover(log, stable, me, held)
	})
}
