package engine

import (
	"context"
	"fmt"
	"maps"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/latest"
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// Compaction keeps a record without a key under its subject, so it would delete all but the last such record of a Kafka
// topic. A stream therefore becomes compacted only if all its records have keys:
//
//  1. The leaders read their partitions (keysurvey.go).
//  2. The stream gets streamnotes.KeyCheck. Leaders hold back records without a key while it has that note.
//  3. All nodes with a replica confirm that they know the note, because each of them may lead next. A node that
//     restarts may forget it, and takes no records until its catalog has caught up (errCatalogBehind).
//  4. The leaders read the records that have come since step 1.
//  5. One command turns compaction on and removes the note, unless the stream has changed since step 2.
//
// So anyone may remove the note at any time: step 5 then fails. EndKeyChecks does that after a crash.

const (
	// keyCheckTime is how long steps 2 to 4 may take.
	keyCheckTime = 10 * time.Second
	// heldBackTime is how long a client waits before it repeats a batch that was held back.
	heldBackTime = 50 * time.Millisecond
)

// compact applies an update that turns on compaction for the stream old, in the steps above. With dryRun, it
// stops after step 1 and a check of the nodes' memory, and changes nothing.
func (en *Engine) compact(ctx context.Context, old *catalog.Stream, update catalog.StreamUpdate,
	dryRun bool, options []catalog.Option) (*catalog.Stream, error) {
	update.Compact = true
	update.Notes = streamnotes.KeyCheck.Clear(maps.Clone(update.Notes))
	if len(old.Partitions) > 1 { // the stream may have grown, and until now clients could choose any partition for a key
		streamnotes.Scattered.Set(update.Notes)
	}
	const validateOnly = true
	st, err := en.Catalog.UpdateStream(ctx, old.Name, update, withDryRun(validateOnly, options)...)
	if err != nil {
		return nil, err
	}
	keys, err := en.surveyKeys(ctx, old) // step 1
	if err != nil {
		return nil, err
	}
	plan := keyPlan{Stream: old.ID, Keep: st.KeepLatest, Keys: keys}
	if err := en.prepareReplicas(ctx, old, plan); err != nil {
		return nil, err
	}
	if dryRun {
		return st, nil
	}

	checking, cancel := context.WithTimeout(ctx, keyCheckTime)
	defer cancel()
	setNote := catalog.StreamUpdate{Notes: streamnotes.KeyCheck.Set(nil)} // step 2
	withNote, err := en.Catalog.UpdateStream(checking, old.Name, setNote, catalog.WithETag(old.ETag()))
	if err != nil {
		return nil, err
	}
	err = en.prepareReplicas(checking, withNote, plan) // step 3
	if err == nil {
		_, err = en.surveyKeys(checking, withNote) // step 4
	}
	if err == nil { // step 5
		st, err = en.Catalog.UpdateStream(ctx, old.Name, update, append(options, catalog.WithETag(withNote.ETag()))...)
	}
	if err != nil {
		en.endKeyCheck(old.Name)
		return nil, err
	}
	return st, nil
}

// notCompacted refuses to turn on compaction.
func notCompacted(st *catalog.Stream, code wire.Code, format string, args ...any) *wire.Error {
	return &wire.Error{Code: code, Stream: st.Name,
		Message: fmt.Sprintf("stream %q cannot become compacted: ", st.Name) + fmt.Sprintf(format, args...)}
}

// notCompactedYet refuses to turn on compaction for a temporary reason, with a retriable error.
func notCompactedYet(st *catalog.Stream, format string, args ...any) error {
	return &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: time.Second, Stream: st.Name,
		Message: fmt.Sprintf("stream %q is not compacted yet: ", st.Name) + fmt.Sprintf(format, args...)}
}

// keyPlan asks a node how much memory the keys of a stream would need there (peer.AskKeyRoom).
type keyPlan struct {
	Stream uint64   `json:"stream"`
	Keep   uint32   `json:"keep"`
	Keys   []uint64 `json:"keys"` // about how many each partition has
}

// keyRoom is the answer to a keyPlan, in bytes.
type keyRoom struct {
	Needed int64 `json:"needed"`
	Free   int64 `json:"free"`
}

// prepareReplicas returns nil if all nodes with a replica serve the stream as it is now, and have memory for its keys.
func (en *Engine) prepareReplicas(ctx context.Context, st *catalog.Stream, plan keyPlan) error {
	ctx, cancel := context.WithTimeout(ctx, replica.ConfirmTime)
	defer cancel()
	for r := range peer.AskAll[keyRoom](ctx, en.peers, append(en.othersWith(st), en.Self), peer.AskKeyRoom, plan) {
		node := r.Node
		if r.From == en.Self { // a lone node is not in the catalog
			node = en.Identity.Node
		}
		switch {
		case r.Err != nil:
			en.Log.Debug("a node does not confirm a check of keys", zap.Uint64("node", node), zap.Error(r.Err))
			return notCompactedYet(st,
				"that needs all its replicas, and node %d does not answer: try again when it is back", node)
		case r.Reply.Needed > r.Reply.Free:
			return notCompacted(st, wire.CodeLimit,
				"its keys need about %s of memory on node %d, which has %s left for keys: raise memory.limit, or purge records",
				prose.Size(uint64(r.Reply.Needed)), node, prose.Size(uint64(r.Reply.Free)))
		}
	}
	return nil
}

// answerKeyRoom catches up with the catalog, and answers a keyPlan for this node's replicas.
func (en *Engine) answerKeyRoom(ctx context.Context, plan keyPlan) (room keyRoom, err error) {
	if err := en.replicas.CatchUp(ctx, plan.Stream); err != nil {
		return room, err
	}
	here := en.replicas.Partitions.All()
	for number, keys := range plan.Keys {
		if here[replica.Key{Stream: plan.Stream, Number: uint32(number)}] != nil {
			room.Needed += int64(keys) * latest.KeyBytes(int(plan.Keep))
		}
	}
	room.Free = max(en.Memory.Keys.Limit()-en.Memory.Keys.Used(), 0)
	return room, nil
}

// endKeyCheck lets records without a key into a stream again.
func (en *Engine) endKeyCheck(name string) {
	ctx, cancel := context.WithTimeout(en.Ctx, replica.ConfirmTime)
	defer cancel()
	clearNote := catalog.StreamUpdate{Notes: streamnotes.KeyCheck.Clear(nil)}
	if _, err := en.Catalog.UpdateStream(ctx, name, clearNote); err != nil {
		en.Log.Debug("the check of a stream's keys ends later", zap.String("stream", name), zap.Error(err))
	}
}

// EndKeyChecks cleans up after attempts to turn on compaction that did not finish, until the node stops.
func (en *Engine) EndKeyChecks() {
	var before map[string]bool // the ETags of the streams that had the note in the last round
	for range en.Every(keyCheckTime) {
		now := make(map[string]bool)
		for _, st := range en.Catalog.State().Streams {
			if st.Deleted != 0 || !streamnotes.KeyCheck.In(st.Notes) {
				continue
			}
			now[st.ETag()] = true
			if before[st.ETag()] && en.Catalog.Leads() {
				// The note has stayed unchanged for a whole keyCheckTime, so the attempt that set it is over.
				en.endKeyCheck(st.Name)
			}
		}
		before = now
		en.Surveys.forgetUnused()
	}
}

// keyRule says what happens to a record without a key. Higher values are stricter.
type keyRule uint8

const (
	keyOptional keyRule = iota
	keyHeldBack         // it is held back
	keyRequired         // it is refused
)

func (p *Producer) keyRuleIn(st *catalog.Stream) keyRule {
	switch {
	case st.KeepLatest > 0 && p.Kafka:
		return keyRequired
	case streamnotes.KeyCheck.In(st.Notes):
		return keyHeldBack
	}
	return keyOptional
}

// admitKeyless applies the keyRule to the records of a batch. st is from the catalog, because the partition of a node
// that has just started may still lack a note that the node has confirmed.
func (p *Producer) admitKeyless(st *catalog.Stream, b *wire.Batch, raw []byte) error {
	p.admittedIn = st
	rule := p.keyRuleIn(st)
	switch {
	case rule == keyOptional || indexOfFirst(b.Iterate(raw), func(r *wire.Record) bool { return !r.HasKey() }) < 0:
		return nil
	case rule == keyHeldBack:
		return p.holdBack()
	}
	return &wire.Error{Code: wire.CodeBadBatch, Message: fmt.Sprintf(
		"Stream %s keeps the newest record of each key, so a record needs a key.", st.Name)}
}

// holdBack returns an error that makes the client send its batch again in a moment.
func (p *Producer) holdBack() error {
	if err := p.part.CheckLeads(); err != nil {
		return err
	}
	return &raft.UndecidedError{RetryAfter: heldBackTime}
}

// enqueueLocked gives a batch to Raft, unless the keyRule has become stricter since the batch was admitted.
func (p *Producer) enqueueLocked(batch *Batch, encoded []byte) error {
	if st := p.engine.LatestOf(p.part); st != p.admittedIn && p.keyRuleIn(st) > p.keyRuleIn(p.admittedIn) {
		return p.holdBack()
	}
	return p.part.Raft.Enqueue(batch, encoded)
}
