package raft

import (
	"fmt"
	"io"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/storage"
)

// StateMachine is the state that a group replicates. The group calls its methods one at a time: during the start from
// the goroutine that starts the group, and afterwards from a single goroutine of raft.
type StateMachine interface {
	// Apply applies one committed entry. Entries come in log order. Apply must not change or keep e.Payload. Its result
	// goes to the proposer's Future. The new state and the result may depend only on the old state and the entry.
	//
	// If e.Payload is nil, the entry was damaged and no other copy exists. The records at its e.Records offsets are
	// lost.
	Apply(e storage.Entry) any

	// Snapshot returns the encoded state. It should be small: a few KB to a few MB.
	Snapshot() ([]byte, error)

	// Restore replaces the state by one that Snapshot returned. If data is nil,
	// it restores the state before the first entry. It must not keep data.
	Restore(data []byte) error
}

// recordMachine is a StateMachine whose entries hold records. Only a group with such a machine sends outlines
// (group_seed.go).
type recordMachine interface {
	StateMachine

	// HighWatermark returns the first offset that is not committed yet.
	HighWatermark() storage.Offset

	// LastTime returns the time of the last applied record, Unix milliseconds.
	LastTime() int64

	// knownSince returns the time, in Unix ms, since which this replica still has all tombstones, given that it keeps
	// them for grace (rpc.InstallRecordsRequest.Since).
	knownSince(grace time.Duration) int64

	// release is called before a snapshot of leader replaces the records below an offset. If it fails, the group keeps
	// its log.
	release(to storage.Offset, leader ServerID) error
}

// fsm gives committed entries to a StateMachine (hraft.BatchingFSM). It does not copy their payload. On the leader,
// that is the slice that was proposed; on other replicas it is mostly in the log's memory.
//
// With ApplyBatch, raft also counts configurations as applied. So an idle group can take a snapshot after a change of
// members.
type fsm struct {
	machine StateMachine
	header  func(storage.Index) (storage.Entry, error) // reads the header of an entry; an error ends the group
	entry   func(storage.Index) (storage.Entry, error) // reads an entry with its payload; an error ends the group
	rule    entryRule
	failed  func() error
	fail    func(error)
	// configured is called with each committed configuration.
	configured     func(hraft.Configuration)
	afterApply     func() // called after entries were applied
	afterLostEntry func() // called after a lost entry

	applied progress
	mark    mark          // the chain and the end offset after the last applied entry; only for the FSM goroutine
	one     [1]*hraft.Log // saves Apply an allocation; only for the FSM goroutine
}

var (
	_ hraft.BatchingFSM        = (*fsm)(nil)
	_ hraft.ConfigurationStore = (*fsm)(nil)
)

// Apply applies one entry.
func (f *fsm) Apply(l *hraft.Log) any {
	f.one[0] = l
	return f.ApplyBatch(f.one[:])[0]
}

// ApplyBatch applies entries in order. After a failure it applies nothing more, so nothing more is acknowledged.
func (f *fsm) ApplyBatch(logs []*hraft.Log) []any {
	out := make([]any, len(logs))
	for i, l := range logs {
		if f.failed() != nil {
			return out
		}
		switch l.Type {
		case hraft.LogConfiguration:
			f.StoreConfiguration(l.Index, hraft.DecodeConfiguration(l.Data))
		case hraft.LogCommand:
			e, err := f.read(l)
			if err != nil {
				f.fail(fmt.Errorf("raft: applying index %d: %w", l.Index, err))
				return out
			}
			if uint64(e.Term) != l.Term && e.Payload != nil {
				panic(fmt.Sprintf("raft: raft applies index %d of term %d, but the log has term %d there",
					l.Index, l.Term, e.Term))
			}
			out[i] = f.applyCommand(e)
		}
		f.applied.advance(l.Index)
	}
	f.afterApply()
	return out
}

// read returns the entry of a command. The number of its records was decided when it was stored. raft has the payload
// only if the entry was proposed here (see logStore.GetLog).
func (f *fsm) read(l *hraft.Log) (storage.Entry, error) {
	if l.Data == nil {
		return f.entry(storage.Index(l.Index))
	}
	e, err := f.header(storage.Index(l.Index))
	e.Payload = l.Data
	return e, err
}

// applyCommand gives a command to the state machine, and advances f.mark past it.
func (f *fsm) applyCommand(e storage.Entry) any {
	out := f.machine.Apply(e)
	if isLost(e) {
		// The lost entry's number is unknown, so no later entry of its term can be checked against the chain.
		f.mark.chain = chain{term: e.Term, number: unknownNumber}
		f.afterLostEntry()
	}
	if e.Records > 0 {
		if c, err := f.rule.chainAfter(e.Term, e.Payload); err == nil { // a damaged entry has no number
			f.mark.chain = c
		}
		f.mark.end = e.Base + storage.Offset(e.Records)
	}
	return out
}

// StoreConfiguration handles a committed configuration. raft calls it if it does not batch.
func (f *fsm) StoreConfiguration(_ uint64, c hraft.Configuration) { f.configured(c) }

// Snapshot returns the state to be saved. It runs on the FSM goroutine and delays Apply, but saving the state does not.
// After a failure it returns an error, because raft counts entries as applied that ApplyBatch skipped.
func (f *fsm) Snapshot() (hraft.FSMSnapshot, error) {
	if err := f.failed(); err != nil {
		return nil, err
	}
	state, err := f.machine.Snapshot()
	if err != nil {
		return nil, err
	}
	return &stateSnapshot{body: (&snapshotBlob{mark: f.mark, state: state}).body()}, nil
}

// Restore replaces the state by that of a snapshot.
func (f *fsm) Restore(r io.ReadCloser) error {
	body, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	m, state, err := splitBody(body)
	if err != nil {
		return err
	}
	if err := f.machine.Restore(state); err != nil {
		return err
	}
	f.mark = m
	return nil
}

// begin sets the state to that of a snapshot, or to the state before the first entry.
func (f *fsm) begin(s *snapshotBlob) error {
	f.mark = s.mark
	f.applied.advance(uint64(s.index))
	return f.machine.Restore(s.state)
}

// stateSnapshot is an encoded state that raft will save.
type stateSnapshot struct{ body []byte }

func (s *stateSnapshot) Persist(sink hraft.SnapshotSink) error {
	if _, err := sink.Write(s.body); err != nil {
		return err
	}
	return sink.Close()
}

func (s *stateSnapshot) Release() {}
