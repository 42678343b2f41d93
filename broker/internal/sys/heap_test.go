package sys

import (
	"runtime"
	"runtime/metrics"
	"testing"
)

// A node that has become idle returns memory to the system, once.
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
