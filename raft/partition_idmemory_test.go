//go:build !race

package raft

import (
	"encoding/binary"
	"errors"
	"runtime"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft/internal/entryfmt"
	"github.com/tidewire/tidewire/storage"
)

// A million ids need no more memory than the newest MaxIDs.
func TestAMillionIDs(t *testing.T) {
	s := scripted(t, 1)
	heap := func() int64 {
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	before := heap()
	var name [8]byte
	batchOf := func(first int) *Pending {
		pend := &Pending{Count: wire.MaxIDs, If: &wire.Conditions{IDs: make([]byte, 0, wire.MaxIDs*wire.IDBytes)}}
		for i := range wire.MaxIDs {
			binary.LittleEndian.PutUint64(name[:], uint64(first+i))
			id := wire.IDOf(string(name[:]))
			pend.If.IDs = append(pend.If.IDs, id[:]...)
		}
		return pend
	}
	const million = 1_000_000 / wire.MaxIDs * wire.MaxIDs
	for i := 0; i < million; i += wire.MaxIDs {
		must(t, s.offer(batchOf(i)))
		s.commit(s.take(), 1)
		s.answered(1)
		s.log = nil
	}
	if used := heap() - before; used > 24<<20 || s.p.state.ids.len() != MaxIDs {
		t.Errorf("%d ids need %d KiB", s.p.state.ids.len(), used>>10)
	}
	if dup, ok := errors.AsType[*DuplicateError](s.offer(batchOf(million - MaxIDs))); !ok || len(dup.Records) != wire.MaxIDs || dup.Records[0].Offset != million-MaxIDs {
		t.Errorf("the oldest ids that are remembered: %+v", dup)
	}
	must(t, s.offer(batchOf(million-MaxIDs-wire.MaxIDs)))
	s.commit(s.take(), 1)
	began := time.Now()
	b := s.p.state.encode()
	t.Logf("a snapshot of %d KiB, encoded in %v", len(b)>>10, time.Since(began))
	if len(b) > 6<<20 {
		t.Errorf("a snapshot of %d bytes", len(b))
	}
}

func TestWarningOfFullIDWindow(t *testing.T) {
	core, logs := observer.New(zap.WarnLevel)
	p := newPartition(PartitionConfig{})
	p.group = &Group{logger: zap.New(core)}
	p.state.ids.keep = (2 * time.Hour).Milliseconds()
	for range MaxIDs - 1 {
		p.state.ids.add(storedID{})
	}
	entry := storage.Entry{Payload: entryfmt.AppendID(make([]byte, entryfmt.HeaderBytes), entryfmt.ID{})}
	for _, step := range []struct {
		at       time.Duration
		warnings int
	}{{0, 0}, {0, 1}, {time.Minute, 1}, {time.Hour, 2}, {2 * time.Hour, 2}} {
		p.state.time = step.at.Milliseconds()
		if p.applyIDsLocked(entry, entryfmt.Header{}); logs.Len() != step.warnings {
			t.Errorf("%d warnings at %v, want %d", logs.Len(), step.at, step.warnings)
		}
	}
}
