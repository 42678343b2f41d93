//go:build !race

package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// compactedLog writes the log of a partition that keeps only the newest record of each key. The first five records have keys of their own.
func compactedLog(t *testing.T, dir string) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	log, err := storage.Open(storage.Config{Dir: dir, Partition: 1, SegmentBytes: 32 << 10})
	must(err)
	stable, err := raft.OpenStable(filepath.Join(t.TempDir(), "stable.db"), raft.StableOptions{})
	must(err)
	group, err := stable.Group(1)
	must(err)
	done := make(chan error, 1)
	part, err := raft.StartPartition(raft.PartitionConfig{ID: 1, Server: "1.1", Log: log, Stable: group,
		Fatal: func(err error) { t.Error(err) }, Committed: func(p []*raft.Pending) { done <- p[0].Err }})
	must(err)
	<-part.Leading()
	for i := range 500 {
		key := fmt.Sprintf("key-%d", i%10)
		if i < 5 {
			key = fmt.Sprintf("old-%d", i)
		}
		var b wire.Builder
		b.Reset(nil, wire.MaxBatch)
		must(b.Append("kv", []byte(key), fmt.Appendf(nil, "value %d %s", i, strings.Repeat("v", 500)), nil, time.Now().UnixMilli()))
		must(part.Publish(&raft.Pending{Count: 1}, b.Finish(uint64(i), false)))
		must(<-done)
	}
	must(part.Settle(time.Hour, nil))
	settled := log.Settled()
	if len(settled) == 0 || settled[len(settled)-1].End < 105 {
		t.Fatalf("too few records are settled: %+v", settled)
	}
	hasOwnKey := func(offset storage.Offset, _ *wire.Record) bool { return offset < 5 }
	_, err = part.Rewrite(settled, raft.Thinning{Keep: hasOwnKey}, nil)
	must(err)
	part.Close()
	must(errors.Join(log.Close(), stable.Close()))
}

// Records that a node has removed are not damage. What is left can be checked and printed.
func TestLogOfNewestRecords(t *testing.T) {
	dir := t.TempDir()
	compactedLog(t, dir)
	c := newCLI(t, nil)
	if out := c.ok("log", "verify", dir); !strings.Contains(out, "no corruption") || !strings.Contains(out, "offsets [0, 500)") {
		t.Errorf("verify prints %s", out)
	}
	out := c.ok("log", "dump", dir)
	if first, last := strings.Index(out, "value 0 "), strings.Index(out, "value 499 "); first < 0 || last < first || strings.Contains(out, "value 5 ") {
		t.Errorf("dump prints %s", out)
	}
	if out := c.ok("log", "dump", dir, "--from", "3", "--limit", "1"); strings.Count(out, "key=") != 1 {
		t.Errorf("dump --from 3 --limit 1 prints %s", out)
	}

	files, err := filepath.Glob(filepath.Join(dir, "*.seg"))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range files {
		b, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if b[8] != 2 { // not a compacted segment
			continue
		}
		at := bytes.Index(b, []byte("value"))
		b[at] ^= 1
		if err := os.WriteFile(name, b, 0o600); err != nil {
			t.Fatal(err)
		}
		if r := c.run("log", "verify", dir); r.code != problem.ExitError || !strings.Contains(r.out, "the checksum is wrong") {
			t.Errorf("after damage, verify ends with %d and prints %s", r.code, r.out)
		}
		return
	}
	t.Error("there is no compacted segment")
}
