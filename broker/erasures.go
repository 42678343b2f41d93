package broker

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/erase"
	"github.com/tidewire/tidewire/broker/tier"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// An erasure removes records of a partition from all its replicas. It has three steps, and goes on after any node was down or killed:
//
//  1. The leader commits what has to go (eraseHere).
//  2. Each replica removes these records from its files (sweepErasures). A replica that is down does it when it is back.
//  3. When no replica has them any more, not even one that moves away, the leader commits the end of the erasure (endErasures).

// replicated is the state that is replicated together with a partition: its consumers, its erasures, and which of its records are in the object
// store (raft.Attachment).
type replicated partition

// Apply implements raft.Attachment.
func (r *replicated) Apply(data []byte) error {
	switch {
	case erase.Written(data):
		return r.erasures.apply(data)
	case tier.Written(data):
		return r.tier.Apply(data)
	}
	return r.attached.Apply(data)
}

// Snapshot implements raft.Attachment. What is in the object store and the erasures have a line each, if there are any, before the consumers.
func (r *replicated) Snapshot() []byte {
	all := r.attached.Snapshot()
	for _, line := range [][]byte{r.erasures.snapshot(), r.tier.Snapshot()} {
		if line != nil {
			all = slices.Concat(line, []byte("\n"), all)
		}
	}
	return all
}

// Restore implements raft.Attachment.
func (r *replicated) Restore(data []byte) error {
	var moved, erased []byte
	if tier.Written(data) {
		moved, data, _ = bytes.Cut(data, []byte("\n"))
	}
	if erase.Written(data) {
		erased, data, _ = bytes.Cut(data, []byte("\n"))
	}
	if err := errors.Join(r.tier.Restore(moved), r.erasures.restore(erased)); err != nil {
		return err
	}
	return r.attached.Restore(data)
}

// erasures is what this node knows of the erasures of one partition.
type erasures struct {
	node *Node
	run  uint64 // another one each time the partition is opened

	expire atomic.Bool // the partition may have records that expire
	asking atomic.Bool // a goroutine is about to note that

	mu     sync.Mutex
	state  erase.State
	clean  map[string]bool // erasures whose records are gone here, by ID
	filled uint64          // Partition.Restored plus repaired when clean was begun; records that came later may have to go
	why    string          // why the others are not gone; empty: nobody knows yet
	sweep  *erase.Sweep    // the present one, or nil

	// Only sweepErasures uses these fields.
	sweeping []erase.Erasure
	began    time.Time

	expiring sync.Mutex // held by expireRecords; guards the fields below
	expiry   *erase.Expiry
	expired  time.Time // when expiry ran last

	repairing atomic.Int32  // repairs that may bring erased records from another replica
	repaired  atomic.Uint64 // those that have ended
}

// repair says that a repair begins. The caller calls ended when it has ended.
func (e *erasures) repair() (ended func()) {
	e.repairing.Add(1)
	return func() {
		e.repaired.Add(1)
		e.repairing.Add(-1)
		e.node.erasuresChanged()
	}
}

// below returns the offset from which on no replica removes records because they were erased or have expired.
func (e *erasures) below() (to storage.Offset) {
	if e.expire.Load() {
		return math.MaxUint64
	}
	for _, one := range e.all() {
		to = max(to, one.Below)
	}
	return to
}

func (e *erasures) apply(data []byte) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	defer e.node.erasuresChanged()
	err := e.state.Apply(data)
	e.expire.Store(e.state.Expire())
	return err
}

func (e *erasures) snapshot() []byte {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.state.Snapshot()
}

func (e *erasures) restore(data []byte) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	defer e.node.erasuresChanged()
	err := e.state.Restore(data)
	e.expire.Store(e.state.Expire())
	return err
}

func (e *erasures) all() []erase.Erasure {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.state.Erasures()
}

// erasuresChanged wakes the goroutines that sweep partitions and end erasures. It does not block.
func (n *Node) erasuresChanged() {
	signal(n.sweepSoon)
	signal(n.endSoon)
}

// erasureRetry is how long a replica waits before it looks again at an erasure that had to wait, and the leader before it asks again.
const erasureRetry = 500 * time.Millisecond

// eachErasure calls work for the partitions with erasures, until the node stops. While there are any, it calls it again and again.
func (n *Node) eachErasure(wake <-chan struct{}, work func([]*partition)) {
	retry := time.NewTimer(erasureRetry)
	defer retry.Stop()
	for {
		var parts []*partition
		for _, p := range n.partitions.all() {
			if len(p.erasures.all()) > 0 && !p.gone.Load() {
				parts = append(parts, p)
			}
		}
		if len(parts) > 0 {
			work(parts)
			retry.Reset(erasureRetry)
		}
		select {
		case <-wake:
		case <-retry.C:
		case <-n.ctx.Done():
			return
		}
	}
}

// sweepErasures removes records from the replicas of this node.
func (n *Node) sweepErasures() {
	lowerPriority()
	var closed closedLogs
	n.eachErasure(n.sweepSoon, func(parts []*partition) {
		var swept []func()
		for _, p := range parts {
			if done := n.sweepPartition(p); done != nil {
				swept = append(swept, done)
			}
		}
		if len(swept) == 0 {
			return
		}
		err := n.pool.Erase()
		if err == nil {
			err = closed.erase(n) // after the pool, so that it covers a log that is closed meanwhile
		}
		if err != nil {
			if n.ctx.Err() == nil {
				n.log.Warn("erased records could not be removed from recycled files; the node will try again", zap.Error(err))
			}
			for _, p := range parts {
				p.erasures.wait(err.Error())
			}
			return
		}
		for _, done := range swept {
			done()
		}
		n.erasuresChanged()
	})
}

// followerPatience is how long a leader waits for slow followers before it removes records. After that, they fetch the rest by offset.
const followerPatience = 10 * time.Second

// sweepPartition removes records from one replica. They may still be in recycled files. done notes that they are gone there, too. It returns
// nil if there is nothing to do, or if the caller has to try again.
func (n *Node) sweepPartition(p *partition) (done func()) {
	e := &p.erasures
	filled := p.raft.Restored() + e.repaired.Load()
	left := e.begin(filled)
	if len(left) == 0 {
		return nil
	}
	if e.sweep == nil || !slices.EqualFunc(left, e.sweeping, func(a, b erase.Erasure) bool { return a.ID == b.ID }) {
		e.sweeping, e.began = left, time.Now()
		next := erase.NewSweep(erase.Config{Partition: p.raft, Latest: p.latest, Erasures: left, Room: n.roomToSweep, Pause: n.halfTime()})
		e.mu.Lock()
		e.sweep = next
		e.mu.Unlock()
	}
	settled, err := p.raft.SettleBelow(e.sweep.Below(), time.Since(e.began) < followerPatience)
	if err == nil && settled {
		err = e.sweep.Run()
	}
	switch {
	case errors.Is(err, storage.ErrClosed) || errors.Is(err, storage.ErrNotFound) || n.ctx.Err() != nil: // retention, or another pass, has changed the segments
		return nil
	case err != nil:
		if damage, ok := errors.AsType[*storage.CorruptError](err); ok {
			n.foundDamage(p, damage)
		}
		n.log.Warn("records could not be erased; the node will try again", zap.String("stream", p.stream().Name), zap.Uint32("partition", p.number), zap.Error(err))
		e.wait(err.Error())
		return nil
	case !settled || p.raft.Log().Leaving() > 0:
		e.wait("")
		return nil
	}
	return func() { e.swept(left, filled) }
}

// roomToSweep reports whether a segment may be written again. That needs space for a moment, and then frees some.
func (n *Node) roomToSweep(bytes int64) bool {
	return !n.space.full.Load() || n.space.free.Load() > 4*bytes
}

// begin returns the erasures whose records may still be here. filled is the present value of Partition.Restored plus repaired.
func (e *erasures) begin(filled uint64) (left []erase.Erasure) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.clean == nil || e.filled != filled {
		e.clean, e.filled, e.sweep = make(map[string]bool), filled, nil
	}
	for _, one := range e.state.Erasures() {
		if !e.clean[one.ID] {
			left = append(left, one)
		}
	}
	return left
}

func (e *erasures) wait(why string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.why = why
}

// swept notes that the records of erasures are gone.
func (e *erasures) swept(gone []erase.Erasure, filled uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.filled != filled {
		return
	}
	known := make(map[string]bool)
	for _, one := range e.state.Erasures() { // not those that have ended
		known[one.ID] = e.clean[one.ID] || slices.ContainsFunc(gone, func(g erase.Erasure) bool { return g.ID == one.ID })
	}
	e.clean, e.why, e.sweep = known, "", nil
}

// replicaErasures is what a replica says about the erasures of its partition.
type replicaErasures struct {
	Clean []string `json:"clean,omitempty"` // those whose records are gone here
	// Run changes when records come to the replica from others, and when the node starts.
	Run  uint64 `json:"run"`
	Left int64  `json:"left,omitempty"` // about how many bytes it still has to look at
	Why  string `json:"why,omitempty"`  // why it does not go on
}

// answerErased answers askErased.
func (n *Node) answerErased(_ context.Context, group uint64) (replicaErasures, error) {
	p := n.partitions.group(group)
	if p == nil { // its files may be here nevertheless
		return replicaErasures{Why: "the replica is starting, or has moved and is not removed yet"}, nil
	}
	return n.erasuresHere(p), nil
}

// erasuresHere says how far this node's replica is with the erasures.
func (n *Node) erasuresHere(p *partition) replicaErasures {
	e := &p.erasures
	importing, filled := p.raft.Importing() || e.repairing.Load() > 0, p.raft.Restored()+e.repaired.Load()
	e.mu.Lock()
	defer e.mu.Unlock()
	r := replicaErasures{Run: e.run + filled, Why: e.why}
	if e.sweep != nil {
		r.Left = e.sweep.Left()
	}
	for _, one := range e.state.Erasures() {
		if e.clean[one.ID] && e.filled == filled && !importing {
			r.Clean = append(r.Clean, one.ID)
		}
	}
	return r
}

// endErasures ends the erasures of partitions that this node leads when no replica has their records any more.
func (n *Node) endErasures() {
	n.eachErasure(n.endSoon, func(parts []*partition) {
		for _, p := range parts {
			if !p.raft.IsLeader() || len(n.erasuresHere(p).Clean) == 0 {
				continue
			}
			if err := n.endIn(p); err != nil && n.ctx.Err() == nil && !errors.Is(err, raft.ErrNotLeader) && !errors.Is(err, raft.ErrClosed) {
				n.log.Warn("an erasure has ended, but that could not be stored; the node will try again", zap.String("stream", p.stream().Name), zap.Error(err))
			}
		}
	})
}

// endIn asks all replicas twice. A replica that has no such records could get them from another one that still does, for example after it
// was far behind. If all are clean in both rounds and none has got records in between, all were clean at the same time. After that, there is
// no replica from which the records could come back.
func (n *Node) endIn(p *partition) error {
	first := n.erasuresOfAll(n.ctx, p)
	clean := cleanIn(first)
	if len(clean) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(n.ctx, requestTimeout)
	defer cancel()
	if err := n.catalog.Confirm(ctx); err != nil { // an older catalog may lack a node with a copy
		return err
	}
	second := n.erasuresOfAll(n.ctx, p)
	same := func(a, b *replicaErasures) bool { return a != nil && b != nil && a.Run == b.Run }
	if !maps.EqualFunc(first, second, same) {
		return nil
	}
	for _, id := range cleanIn(second) {
		if !slices.Contains(clean, id) {
			continue
		}
		if err := p.raft.Control(erase.End(id)); err != nil {
			return err
		}
	}
	return nil
}

// cleanIn returns the erasures whose records are gone in all replicas.
func cleanIn(replicas map[raft.ServerID]*replicaErasures) (ids []string) {
	begun := false
	for _, r := range replicas {
		switch {
		case r == nil:
			return nil
		case !begun:
			begun, ids = true, slices.Clone(r.Clean)
		default:
			ids = slices.DeleteFunc(ids, func(id string) bool { return !slices.Contains(r.Clean, id) })
		}
	}
	return ids
}

// copiesOf returns the servers that may have records of a partition on their disks. A replica that moves away leaves the Raft group first, and
// removes its data later. Until then the catalog names its node.
func (n *Node) copiesOf(p *partition) (servers []raft.ServerID) {
	for _, m := range p.raft.Group().Members() {
		servers = append(servers, m.Server)
	}
	state := n.catalog.State()
	if at := p.placeIn(state); at != nil && n.clustered {
		for _, id := range slices.Concat(at.Nodes, at.Leaving) {
			if m := state.Nodes[id]; m != nil {
				servers = append(servers, m.Server())
			}
		}
	}
	slices.Sort(servers)
	return slices.Compact(servers)
}

// erasuresOfAll asks the servers with a copy of the partition. The answer is nil for those that do not answer.
func (n *Node) erasuresOfAll(ctx context.Context, p *partition) map[raft.ServerID]*replicaErasures {
	ctx, cancel := context.WithTimeout(ctx, statusTime)
	defer cancel()
	all := make(map[raft.ServerID]*replicaErasures)
	for r := range askAll[*replicaErasures](ctx, n.peers, n.copiesOf(p), askErased, p.group) {
		all[r.From] = r.Reply
	}
	return all
}
