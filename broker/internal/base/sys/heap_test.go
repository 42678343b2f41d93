package sys

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"
)

// A node that has become idle returns memory to the system.
func TestIdleMemoryIsGivenBack(t *testing.T) {
	released := func() uint64 {
		sample := []metrics.Sample{{Name: "/memory/classes/heap/released:bytes"}}
		metrics.Read(sample)
		return sample[0].Value.Uint64()
	}
	var m IdleMemory
	m.Look()
	b := make([]byte, 256<<20)
	for i := 0; i < len(b); i += 4096 {
		b[i] = 1
	}
	m.Look()
	if m.quiet != 0 {
		t.Fatalf("%d looks found nothing to do", m.quiet)
	}
	runtime.KeepAlive(b)
	before := released()
	for range quietLooks {
		m.Look()
	}
	if now := released(); now < before+(128<<20) {
		t.Errorf("%d MiB have been returned, %d before", now>>20, before>>20)
	}
}

var garbage []byte

// A node that stays idle collects when its garbage has added up, and not before.
func TestIdleGarbageIsCollected(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	var m IdleMemory
	collects := func() bool {
		sample := []metrics.Sample{{Name: "/gc/cycles/forced:gc-cycles"}}
		metrics.Read(sample)
		before := sample[0].Value.Uint64()
		m.Look()
		metrics.Read(sample)
		return sample[0].Value.Uint64() > before
	}
	for m.quiet < quietLooks {
		m.Look()
	}
	if collects() {
		t.Error("a node without garbage collects")
	}
	garbage = make([]byte, 18<<20) // as from 1,000 idle partitions
	garbage = nil
	if !collects() {
		t.Error("a node that has grown does not collect")
	}
	if collects() {
		t.Error("it collects twice")
	}
}
