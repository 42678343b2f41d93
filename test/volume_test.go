//go:build linux && faults

package test

import (
	"os/exec"
	"sync"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

// The harness can mount a volume again while other tests start processes.
func TestRemountWhileProcessesStart(t *testing.T) {
	v := harness.NewVolume(t, 32<<20)
	var starters sync.WaitGroup
	t.Cleanup(starters.Wait)
	for range 4 {
		starters.Go(func() {
			for t.Context().Err() == nil {
				if err := exec.Command("true").Run(); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	for range 300 {
		v.Unmount()
		v.Mount()
	}
}
