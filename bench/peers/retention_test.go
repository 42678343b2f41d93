package main

import (
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"
)

func TestLimitsShareTheLoad(t *testing.T) {
	spec := steady(publish, 4, 10_000)
	if measured, others := spec.limits(); measured+others != 0 {
		t.Errorf("a short case keeps %d and %d bytes", measured, others)
	}
	spec.Sustained, spec.Partitions = true, 100
	if measured, others := spec.limits(); measured != 300<<10 || others != neighborBytes {
		t.Errorf("a sustained case keeps %d and %d bytes", measured, others)
	}
}

func TestOnlySegmentsOfStreamsCount(t *testing.T) {
	dir := t.TempDir()
	err := os.CopyFS(dir, fstest.MapFS{"1/partitions/7/0.seg": {}, "1/partitions/7/0.idx": {}, "1/pool/0.seg": {},
		"1/streams/bench/msgs/1.blk": {}, "1/_js_/raft/msgs/1.blk": {}, "2/partitions/7/0.seg": {}})
	if err != nil {
		t.Fatal(err)
	}
	files := segmentFiles(dir)
	if err := os.RemoveAll(filepath.Join(dir, "1")); err != nil {
		t.Fatal(err)
	}
	if n := countDeleted(files); n != 2 {
		t.Errorf("%d of %q are deleted, not 2", n, files)
	}
}
