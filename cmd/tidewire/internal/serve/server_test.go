package serve

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

func TestRefusedDirectoryAdvisesAReplacement(t *testing.T) {
	for _, err := range []error{&broker.DataDirError{ID: explain.DataDirDamaged}, storage.ErrCorrupt, raft.ErrLogLost, cluster.ErrCatalog} {
		if got := new(server).refusedAdvice(fmt.Errorf("start: %w", err)); !strings.Contains(got, "--replace") {
			t.Errorf("%v: %s", err, got)
		}
	}
}
