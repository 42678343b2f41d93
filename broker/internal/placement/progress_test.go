package placement

import (
	"testing"

	"github.com/tidewire/tidewire/internal/catalog"
)

func TestProgressOmitsSkippedOffsets(t *testing.T) {
	p := &catalog.Partition{Losses: []catalog.Loss{{Start: 20, End: 1e12, Cause: catalog.LostInRecovery}}}
	on := GroupReplicas{1: {Votes: true, Bytes: 400, End: 1e12 + 20}, 2: {End: 10}}
	if size, copied := on.progress(p, 2); size != 400 || copied != 100 {
		t.Errorf("%d of %d bytes", copied, size)
	}
}
