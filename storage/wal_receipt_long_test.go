//go:build long && !race

package storage_test

import "testing"

func TestEveryByteOfSyncedWALWrites(t *testing.T) {
	t.Parallel()
	corruptSyncedWrites(t, 1)
}
