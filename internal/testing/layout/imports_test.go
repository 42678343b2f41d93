//go:build !race

package layout

import (
	"slices"
	"strings"
	"testing"
)

// mayImport lists, for each folder at the bottom of the module, the other folders that it may import.
var mayImport = map[string][]string{
	"./proto":         {},
	"./storage":       {},
	"./deploy":        {},
	"./raft":          {"./storage", "./proto/wire", "./internal/network", "./internal/pacing", "./internal/sources"},
	"./docs/examples": {"./client/go", "./proto"},
}

func TestBottomFolders(t *testing.T) {
	for folder, allowed := range mayImport {
		for _, p := range list(t, folder+"/...") {
			for _, imported := range p.Imports {
				if within(imported, ".") && !within(imported, folder) && !within(imported, allowed...) {
					t.Errorf("%s imports %s: %s may import only %v", p.ImportPath, imported, folder, allowed)
				}
			}
		}
	}
}

// importers lists, for a package or a folder, the only folders that may import it.
var importers = map[string][]string{
	"./broker":                  {"./broker", "./cmd", "./internal/config"},
	"./bench":                   {"./bench", "./cmd"},
	"./internal/testing":        {"./internal/testing", "./broker/internal/testing", "./cmd/tidewire/internal/clitest", "./test"},
	"./broker/internal/testing": {"./broker/internal/testing"},
}

func TestImporters(t *testing.T) {
	for _, p := range list(t, "./...") {
		for _, imported := range p.Imports {
			for folder, allowed := range importers {
				if within(imported, folder) && !within(p.ImportPath, allowed...) {
					t.Errorf("%s imports %s: only %v may", p.ImportPath, imported, allowed)
				}
			}
		}
	}
}

// rows are the folders of broker/internal, from the bottom up. A folder imports only itself and the rows below it.
var rows = [][]string{
	{"base"},
	{"access", "disk"},
	{"peer"},
	{"replica"},
	{"consume", "observe"},
	{"upkeep", "placement"},
	{"engine"},
	{"frontend"},
	{"node"},
	{"testing"},
}

// rowOf returns the folder of broker/internal that has a package, and its row. The row is -1 if there is none.
func rowOf(path string) (folder string, row int) {
	rest, _ := strings.CutPrefix(path, "./broker/internal/")
	folder, _, _ = strings.Cut(rest, "/")
	return folder, slices.IndexFunc(rows, func(r []string) bool { return slices.Contains(r, folder) })
}

func TestRowsOfANode(t *testing.T) {
	for _, p := range list(t, "./broker/internal/...") {
		folder, row := rowOf(p.ImportPath)
		if row < 0 {
			t.Errorf("%s is in no row: move it into a folder of docs/architecture.md", p.ImportPath)
			continue
		}
		for _, imported := range p.Imports {
			if other, otherRow := rowOf(imported); other != folder && otherRow >= row {
				t.Errorf("%s imports %s, which is not below it: let that part register a hook instead", p.ImportPath, imported)
			}
		}
	}
}

// Go compiles each package between a tested package and nodetest again, for that one test. Below the front ends, that
// is most of a node.
func TestLowerRowsStartNoNodes(t *testing.T) {
	_, frontEnds := rowOf("./broker/internal/frontend")
	for _, p := range list(t, "./broker/internal/...") {
		_, row := rowOf(p.ImportPath)
		if row < frontEnds && slices.Contains(p.XTestImports, "./broker/internal/testing/nodetest") {
			t.Errorf("a test of %s starts nodes: move it to broker/internal/testing/integration", p.ImportPath)
		}
	}
}

// The engine and replica.Reader decide for the front ends, so these must not reach a log by themselves.
func TestFrontEndsReachNoLog(t *testing.T) {
	for _, p := range list(t, "./broker/internal/frontend/...") {
		for _, imported := range p.Imports {
			if within(imported, "./raft", "./storage") {
				t.Errorf("the front end %s imports %s: call the engine instead", p.ImportPath, imported)
			}
		}
	}
}

// Only raft imports hashicorp/raft, so that another library can replace it.
func TestRaftLibrary(t *testing.T) {
	for _, p := range list(t, "./...") {
		for _, imported := range p.Imports {
			if strings.HasPrefix(imported, "github.com/hashicorp/raft") && !within(p.ImportPath, "./raft") {
				t.Errorf("%s imports %s: only raft may", p.ImportPath, imported)
			}
		}
	}
}

// commandLibraries are the packages in cmd/tidewire/internal that have no command.
var commandLibraries = []string{"applyplan", "cli", "imports", "inspect", "localcluster", "mirror", "moves", "streamops"}

func TestCommandsImportNoCommands(t *testing.T) {
	for _, p := range list(t, "./cmd/tidewire/internal/...") {
		for _, imported := range p.Imports {
			other, ours := strings.CutPrefix(imported, "./cmd/tidewire/internal/")
			if ours && !slices.Contains(commandLibraries, other) {
				t.Errorf("%s imports %s: move what both need to one of %v", p.ImportPath, other, commandLibraries)
			}
		}
	}
}
