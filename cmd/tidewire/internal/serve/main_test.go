package serve

import (
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
)

func TestMain(m *testing.M) { clitest.Main(m) }
