package raft

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	hraft "github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// logStore lets raft use a storage.Log (hraft.LogStore). It writes each entry that raft gives to StoreLogs exactly
// once. It never deletes old entries: only retention does (storage.Log.Trim).
//
// raft calls StoreLogs and DeleteRange from its main goroutine, and GetLog from any goroutine.
type logStore struct {
	log    *storage.Log
	rule   entryRule
	commit func() storage.Index // returns the highest index known to be committed
	// applied returns the highest index given to the state machine. Entries up to it must never be removed as a
	// conflict.
	applied func() storage.Index
	// single reports whether this server is the only one of the group. Then no other copy of a damaged entry exists,
	// and none is sent to others, so the entry is treated as one without payload. In a larger group, that holds only
	// for lost entries.
	single func() bool
	lost   lostEntries
	// first is the configuration that this server wrote as entry 1, and replaces
	// that entry if it is damaged. It is nil if entry 1 came from a leader.
	first []byte
	// beforeWrite is called with the entries that StoreLogs is about to write. It must not block, and may be nil.
	beforeWrite func([]*hraft.Log)
	// afterWrite is called when these entries are durable. It must not block, and may be nil.
	afterWrite func([]*hraft.Log)
	// beforeFirstAck is called before the first entries of a run are acknowledged. It may be nil.
	beforeFirstAck func() error
	// damaged is called with the error of each damaged entry that is needed and cannot be skipped. It must not block.
	damaged func(error)
	// fail ends the group. After a failed write the contents of the disk are unknown.
	fail   func(error)
	failed func() error
	rolled func() // called after a segment was sealed; must not block
	logger *zap.Logger

	// chainLost is the term up to which damage hides the chain of commands (see rebuildChain), or 0. StoreLogs refuses
	// those commands.
	chainLost atomic.Uint64

	// After the start, only raft's main goroutine uses the fields below.
	chain   chain
	scratch []storage.Entry
	seals   uint64 // Bounds.Seals of the log at the last call of StoreLogs

	yield   writePriority
	writes  *writeTimes  // nil if there is no observer
	written atomic.Int64 // bytes of payload that StoreLogs has written in this run of the process
}

var (
	_ hraft.LogStore          = (*logStore)(nil)
	_ hraft.MonotonicLogStore = (*logStore)(nil)
)

// open rebuilds the chain from the log. It is called before each start of raft.
func (s *logStore) open() error {
	from, known, err := s.snapshotChain()
	if err != nil {
		return err
	}
	b := s.log.Bounds()
	s.seals = b.Seals
	var lost storage.Term
	s.chain, lost, err = rebuildChain(s.log, s.rule, b, from, known)
	s.chainLost.Store(uint64(lost))
	return err
}

// snapshotChain returns the chain at the newest snapshot, and the index after that snapshot. If there is no snapshot,
// the chain is zero.
func (s *logStore) snapshotChain() (next storage.Index, known chain, err error) {
	infos := s.log.Snapshots()
	if len(infos) == 0 {
		return 1, chain{}, nil
	}
	snap, err := s.log.LoadSnapshot(infos[len(infos)-1].Index)
	if err != nil {
		return 0, chain{}, err
	}
	blob, err := decodeSnapshot(snap.Data)
	if err != nil {
		return 0, chain{}, err
	}
	return snap.Index + 1, blob.mark.chain, nil
}

// logStartSnapshot returns the snapshot directly before the first entry of a log that was trimmed or installed.
func logStartSnapshot(log *storage.Log) (storage.SnapshotInfo, bool) {
	first := log.Bounds().First
	for _, info := range log.Snapshots() {
		if info.Index+1 == first {
			return info, true
		}
	}
	return storage.SnapshotInfo{}, false
}

// FirstIndex always returns 0, which means "no entries". raft uses it for two things: for compaction, which is off
// (TrailingLogs), and for a gauge. For that gauge, every leader would read its oldest entry from disk every ten
// seconds, up to 1 MiB, in every group.
func (s *logStore) FirstIndex() (uint64, error) { return 0, nil }

// LastIndex returns the index of the last entry, or 0 if there is none. It also returns 0 if the
// log begins at a snapshot and is empty, or, in a group of several servers, if the last entry is
// damaged and a snapshot exists at its index. raft then uses the index and term of that snapshot.
func (s *logStore) LastIndex() (uint64, error) {
	b := s.log.Bounds()
	if b.Last < b.First {
		return 0, nil
	}
	if _, err := s.log.Header(b.Last); errors.Is(err, storage.ErrCorrupt) && !s.single() {
		if infos := s.log.Snapshots(); len(infos) > 0 && infos[len(infos)-1].Index == b.Last {
			return 0, nil
		}
	}
	return uint64(b.Last), nil
}

// GetLog reads one entry. It returns commands without their payload, because raft reads up to MaxAppendEntries of them
// at a time, of up to 1.4 MB each. raft reads commands to learn their term, to send them to followers, and to apply
// them after a restart or on a follower. transport.load and fsm read each payload when they need it.
//
// If the entry is missing, GetLog returns exactly hraft.ErrLogNotFound, because raft compares with ==.
func (s *logStore) GetLog(index uint64, out *hraft.Log) error {
	i := storage.Index(index)
	e, err := s.header(i)
	if err == nil && hraft.LogType(e.Type) == hraft.LogConfiguration && e.Payload == nil {
		// raft needs the payload of a configuration. If the payload is lost, fall back to the header.
		e, err = s.log.Entry(i)
		if errors.Is(err, storage.ErrCorrupt) && s.maySkip(i) {
			e, err = s.header(i)
		}
	}
	switch {
	case err == nil:
		*out = hraft.Log{Index: index, Term: uint64(e.Term), Type: hraft.LogType(e.Type), Data: e.Payload}
		return nil
	case errors.Is(err, storage.ErrNotFound):
		// The snapshot at the log start stands for the last entry that was deleted. raft asks a follower for the term
		// of that entry when the first entry after it arrives. The payload is gone, but raft does not need it.
		if start, ok := logStartSnapshot(s.log); ok && start.Index == i {
			*out = hraft.Log{Index: index, Term: uint64(start.Term), Type: hraft.LogNoop}
			return nil
		}
		return hraft.ErrLogNotFound
	}
	return err
}

// maySkip reports whether entry i may be skipped if it is corrupt, because no other replica has a good copy.
func (s *logStore) maySkip(i storage.Index) bool { return s.single() || s.lost.has(i) }

// entry returns an entry with its payload, which must not be changed. If the entry is lost, the payload is nil.
func (s *logStore) entry(i storage.Index) (storage.Entry, error) {
	e, err := s.log.Entry(i)
	if !errors.Is(err, storage.ErrCorrupt) {
		return e, err
	}
	if !s.maySkip(i) {
		s.damaged(err)
		return e, err
	}
	s.logger.Error("a corrupt entry is skipped; its records, and the sequences of their producers, are lost",
		zap.Uint64("index", uint64(i)))
	return s.header(i)
}

// header returns an entry without its payload. For a corrupt range that may be skipped, it invents commands without
// payload. The first of them gets all offsets of the range, and the others none, so the offsets after the range stay
// the same. If entry 1 is corrupt, header rebuilds it from s.first.
func (s *logStore) header(i storage.Index) (storage.Entry, error) {
	h, err := s.log.Header(i)
	damage, ok := errors.AsType[*storage.CorruptError](err)
	if !ok {
		return h, err
	}
	if i == 1 && s.first != nil {
		return storage.Entry{
			Index:   1,
			Term:    1,
			Type:    uint8(hraft.LogConfiguration),
			Base:    damage.Start,
			Payload: s.first,
		}, nil
	}
	if !s.maySkip(i) {
		s.damaged(err)
		return h, err
	}
	lost := describeHole(s.log, damage)
	h = storage.Entry{Index: i, Term: lost.minTerm, Type: uint8(hraft.LogCommand), Base: damage.End}
	// Entry 1 is a configuration, so the first entry that can own offsets is entry 2.
	if i == max(damage.FirstIndex, 2) {
		h.Base = damage.Start
		h.Records = uint32(damage.End - damage.Start)
	}
	if i+1 == damage.EndIndex {
		h.Term = lost.lastTerm
	}
	return h, nil
}

// storeFirst writes entry 1 into the empty log.
func (s *logStore) storeFirst() error {
	if err := s.open(); err != nil {
		return err
	}
	return s.StoreLog(&hraft.Log{Index: 1, Term: 1, Type: hraft.LogConfiguration, Data: s.first})
}

// StoreLog stores one entry.
func (s *logStore) StoreLog(l *hraft.Log) error { return s.StoreLogs([]*hraft.Log{l}) }

// StoreLogs decides which entries are void, and writes all of them with one pwritev and one fdatasync. When it returns
// nil, they are durable. The log keeps the Data of each entry, so nobody may ever change it.
//
// Any error ends the group. raft itself would continue after an error, with a wrong last index.
func (s *logStore) StoreLogs(logs []*hraft.Log) error {
	if err := s.failed(); err != nil {
		return err
	}
	// Work on a copy of the chain. s.chain advances only once the entries are durable.
	c := s.chain
	end := s.log.Bounds().End
	s.scratch = s.scratch[:0]
	for _, l := range logs {
		if len(l.Extensions) > 0 {
			return s.failWith(fmt.Errorf("raft: index %d has extensions, which the log cannot store", l.Index))
		}
		e := storage.Entry{
			Index:   storage.Index(l.Index),
			Term:    storage.Term(l.Term),
			Type:    uint8(l.Type),
			Payload: l.Data,
		}
		if l.Type == hraft.LogCommand {
			if s.chainLost.Load() >= l.Term {
				return s.failWith(fmt.Errorf(
					"raft: index %d: the log is corrupt, so the last valid entry of term %d is unknown",
					l.Index, l.Term))
			}
			var err error
			e.Records, e.Time, c, err = s.rule.evaluate(c, end, e.Term, l.Data)
			if err != nil {
				return s.failWith(fmt.Errorf("raft: index %d: %w", l.Index, err))
			}
			end += storage.Offset(e.Records)
		}
		s.scratch = append(s.scratch, e)
	}
	bytes := rpc.PayloadBytes(logs)
	s.written.Add(int64(bytes))
	if s.beforeWrite != nil {
		s.beforeWrite(logs)
	}
	var began time.Time
	if s.writes != nil {
		began = time.Now()
	}
	if err := s.yield.write(s.log, s.scratch, bytes, s.commit()); err != nil {
		return s.failWith(fmt.Errorf("raft: appending index %d: %w", logs[0].Index, err))
	}
	// A change of members must never look like a torn write, because the replica would not know which servers to ask
	// for the lost entry. The checkpoint records in the manifest that the entry was synced.
	changesMembers := func(l *hraft.Log) bool { return l.Type == hraft.LogConfiguration && l.Index > 1 }
	if slices.ContainsFunc(logs, changesMembers) {
		if err := s.log.Checkpoint(); err != nil {
			return s.failWith(err)
		}
	}
	if s.writes != nil {
		s.writes.add(logs[0].Index, logs[len(logs)-1].Index, began, time.Now())
	}
	if s.afterWrite != nil {
		s.afterWrite(logs)
	}
	clear(s.scratch)
	s.chain = c
	if s.beforeFirstAck != nil {
		if err := s.beforeFirstAck(); err != nil {
			return s.failWith(err)
		}
		s.beforeFirstAck = nil
	}
	s.noticeRoll()
	return nil
}

// noticeRoll calls rolled if a segment was sealed. It cannot use storage's
// OnRoll, because that is set when the log is opened, before the group exists.
func (s *logStore) noticeRoll() {
	if n := s.log.Bounds().Seals; n != s.seals {
		s.seals = n
		s.rolled()
	}
}

// failWith ends the group with err, and returns err.
func (s *logStore) failWith(err error) error {
	s.fail(err)
	return err
}

// DeleteRange removes the entries [low, high]. raft calls it only for a conflict, to remove entries at the end of the
// log that were never committed. Any other range is refused and ends the group.
func (s *logStore) DeleteRange(low, high uint64) error {
	if err := s.failed(); err != nil {
		return err
	}
	b := s.log.Bounds()
	from := storage.Index(low)
	if storage.Index(high) != b.Last || from < b.First || from <= s.applied() {
		return s.failWith(fmt.Errorf("raft: refusing to delete [%d, %d] of a log [%d, %d] applied up to %d",
			low, high, b.First, b.Last, s.applied()))
	}
	if err := s.log.TruncateSuffix(from); err != nil {
		return s.failWith(fmt.Errorf("raft: truncating from index %d: %w", low, err))
	}
	s.lost.truncate(from)
	if err := s.open(); err != nil {
		return s.failWith(fmt.Errorf("raft: after truncating from index %d: %w", low, err))
	}
	return nil
}

// IsMonotonic reports that the log does not accept gaps in the index. raft asks only in installSnapshot and Restore,
// which never run.
func (s *logStore) IsMonotonic() bool { return true }
