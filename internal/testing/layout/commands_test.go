//go:build !race

package layout

import (
	"slices"
	"strings"
	"testing"
)

// commandLibraries are the packages in cmd/tidewire/internal that have no command.
var commandLibraries = []string{"applyplan", "cli", "inspect", "localcluster", "mirror", "moves", "streamops"}

func TestCommandsImportNoCommands(t *testing.T) {
	for _, p := range list(t, "./cmd/tidewire/internal/...") {
		for _, imported := range p.Imports {
			other, ours := strings.CutPrefix(imported, module+"/cmd/tidewire/internal/")
			if ours && !slices.Contains(commandLibraries, other) {
				t.Errorf("%s imports %s: move what both need to one of %v", p.ImportPath, other, commandLibraries)
			}
		}
	}
}
