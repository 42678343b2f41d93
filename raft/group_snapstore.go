package raft

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"sync/atomic"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// snapshotStore stores raft's snapshots beside the log (hraft.SnapshotStore). They hold only metadata, a few KB.
// storage keeps each snapshot until retention has passed it. The oldest one is at the log start. A follower that lacks
// entries below the log start gets that snapshot, and then the log as ordinary appends.
type snapshotStore struct {
	log  *storage.Log
	fail func(error)

	boot atomic.Pointer[snapshotBlob] // the state that NewRaft must restore; nil afterwards
}

var _ hraft.SnapshotStore = (*snapshotStore)(nil)

// Create begins a snapshot at an index that the state machine has applied.
func (s *snapshotStore) Create(_ hraft.SnapshotVersion, index, term uint64, configuration hraft.Configuration,
	configIndex uint64, _ hraft.Transport,
) (hraft.SnapshotSink, error) {
	return &snapshotSink{
		store: s,
		blob: snapshotBlob{
			index:         storage.Index(index),
			term:          storage.Term(term),
			configIndex:   configIndex,
			configuration: hraft.EncodeConfiguration(configuration),
		},
	}, nil
}

// List returns one snapshot. While NewRaft looks for a state to restore, that is the replayed state. Later only a
// leader calls List, for a follower that lacks entries below the log start, and gets the log-start snapshot. If older
// records are settled, the follower gets the newest snapshot: it has to fetch records anyway, and the log-start
// snapshot may be gone before it has them.
func (s *snapshotStore) List() ([]*hraft.SnapshotMeta, error) {
	if blob := s.boot.Load(); blob != nil {
		meta, err := blob.meta()
		return []*hraft.SnapshotMeta{meta}, err
	}
	infos := s.log.Snapshots()
	if len(infos) == 0 {
		return nil, nil
	}
	send := infos[0]
	if b := s.log.Bounds(); b.Settled > b.Start {
		send = infos[len(infos)-1]
	}
	blob, err := s.load(send.Index)
	if err != nil {
		return nil, err
	}
	meta, err := blob.meta()
	if err != nil {
		return nil, err
	}
	return []*hraft.SnapshotMeta{meta}, nil
}

// Open returns a snapshot and its body.
func (s *snapshotStore) Open(id string) (*hraft.SnapshotMeta, io.ReadCloser, error) {
	index, err := strconv.ParseUint(id, 10, 64)
	if err != nil {
		return nil, nil, fmt.Errorf("raft: snapshot %q: %w", id, err)
	}
	blob := s.boot.Load()
	if blob == nil {
		blob, err = s.load(storage.Index(index))
		if err != nil {
			return nil, nil, err
		}
	}
	meta, err := blob.meta()
	if err != nil {
		return nil, nil, err
	}
	return meta, io.NopCloser(bytes.NewReader(blob.body())), nil
}

func (s *snapshotStore) load(index storage.Index) (*snapshotBlob, error) {
	snap, err := s.log.LoadSnapshot(index)
	if err != nil {
		return nil, fmt.Errorf("raft: snapshot at index %d: %w", index, err)
	}
	blob, err := decodeSnapshot(snap.Data)
	if err != nil {
		return nil, fmt.Errorf("raft: snapshot at index %d: %w", index, err)
	}
	if blob.index != snap.Index || blob.term != snap.Term {
		return nil, rpc.Malformed("snapshot", "it has index %d and term %d, but the log says %d and %d",
			blob.index, blob.term, snap.Index, snap.Term)
	}
	return blob, nil
}

// snapshotSink collects the body of a snapshot and saves it when it is closed.
type snapshotSink struct {
	store *snapshotStore
	blob  snapshotBlob
	body  []byte
	done  bool
}

func (s *snapshotSink) ID() string { return strconv.FormatUint(uint64(s.blob.index), 10) }

func (s *snapshotSink) Write(b []byte) (int, error) {
	s.body = append(s.body, b...)
	return len(b), nil
}

// Cancel discards the snapshot. Nothing was written yet.
func (s *snapshotSink) Cancel() error {
	s.done = true
	return nil
}

// Close saves the snapshot. When it returns nil, the snapshot is durable. Like any failed write, a failed one here ends
// the group.
func (s *snapshotSink) Close() error {
	if s.done {
		return nil
	}
	s.done = true
	var err error
	s.blob.mark, s.blob.state, err = splitBody(s.body)
	if err != nil {
		return err
	}
	sameIndex := func(i storage.SnapshotInfo) bool { return i.Index == s.blob.index }
	if slices.ContainsFunc(s.store.log.Snapshots(), sameIndex) {
		return nil // nothing was applied since the last snapshot
	}
	err = s.store.log.SaveSnapshot(storage.Snapshot{
		Index:  s.blob.index,
		Term:   s.blob.term,
		Offset: s.blob.mark.end,
		Data:   s.blob.encode(),
	})
	if err != nil {
		err = fmt.Errorf("raft: saving the snapshot at index %d: %w", s.blob.index, err)
		// A snapshot that is too large was not written at all. The group can continue; its log only stays longer.
		if !errors.Is(err, storage.ErrTooLarge) {
			s.store.fail(err)
		}
	}
	return err
}
