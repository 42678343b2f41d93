package serve

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

func TestRefusedDirectoryAdvisesAReplacement(t *testing.T) {
	for _, err := range []error{&broker.DataDirError{ID: explain.DataDirDamaged}, storage.ErrCorrupt, raft.ErrLogLost, catalog.ErrCatalog} {
		if got := new(server).refusedAdvice(fmt.Errorf("start: %w", err)); !strings.Contains(got, "--replace") {
			t.Errorf("%v: %s", err, got)
		}
	}
}
