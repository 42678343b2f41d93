//go:build sim || faults

package placement_test

import (
	"testing"

	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
)

func TestMain(m *testing.M) { nodetest.Main(m) }
