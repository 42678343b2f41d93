package records_test

import (
	"testing"

	"github.com/tidewire/tidewire/broker/internal/nodetest"
)

func TestMain(m *testing.M) { nodetest.Main(m) }
