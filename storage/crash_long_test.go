//go:build !race && long

package storage_test

import (
	"testing"

	"github.com/tidewire/tidewire/internal/testing/crashfs"
)

func TestCrash(t *testing.T) {
	for name, from := range map[string]pooling{
		"no pool": noPool, "small writes": pooled, "recycled segments": recycled,
		"WAL": withWAL, "WAL and recycled segments": recycled + withWAL,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			failures := 0
			report := func(err error) {
				t.Error(err)
				if failures++; failures == 10 {
					t.FailNow()
				}
			}
			stop := 1
			for ; !crash(func(*crashfs.FS) {}, from, stop, 8, report); stop++ {
			}
			if stop < 100 {
				t.Errorf("the scenario had only %d steps", stop)
			}
			t.Logf("%d steps", stop)
		})
	}
}
