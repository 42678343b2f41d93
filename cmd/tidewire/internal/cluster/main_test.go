package cluster

import (
	"bytes"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
)

func TestMain(m *testing.M) { clitest.Main(m) }

// printed returns what show prints.
func printed(show func(*cli.App)) string {
	var out bytes.Buffer
	show(&cli.App{Out: &out})
	return out.String()
}
