//go:build !race

package layout

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const brokerParts = module + "/broker/internal/"

// parts are the packages in broker/internal. Each imports only those before it. docs/architecture.md says what they do.
var parts = []string{
	"memory", "sys", "filecache", "sniff", "frontend/httprules", "failures", "clienterror", "issuers", "roster", "quota", "prefetch", "subjectindex", "timeindex", "unusual", "steps", "outlook",
	"traffic", "streamnotes", "streamrules", "scope", "api", "frontend/calls", "frontend/h2flow", "external",
	"natscodec/protocol", "natscodec/jsapi", "coordinator",
	"env", "disk", "access", "peer", "replica", "recorder",
	"consume/deliver", "consume/scan", "consume/letters", "consume/refuse", "consume/settings", "consume",
	"consume/legacy", "consume/define", "consume/kafkaoffsets", "consume/saving", "consume/redrive",
	"upkeep", "placement", "engine", "port",
	"frontend/native",
	"frontend/inside", "frontend/records",
	"frontend/httpapi", "frontend/logapi", "frontend/admin",
	"frontend/nats", "frontend/natsport",
	"frontend/kafka",
	"manage", "node", "sim", "sim/run", "nodetest", "frontend/conformance",
}

// partOf returns the part that a package belongs to. A part includes its own internal packages.
func partOf(path string) (name string, ok bool) {
	name, ok = strings.CutPrefix(path, brokerParts)
	name, _, _ = strings.Cut(name, "/internal/")
	return name, ok
}

func TestOrderOfBroker(t *testing.T) {
	for _, p := range list(t, "./broker/...") {
		name, isPart := partOf(p.ImportPath)
		at := slices.Index(parts, name)
		if isPart && at < 0 {
			t.Errorf("%s has no place in the order: add it to parts", p.ImportPath)
		}
		for _, imported := range p.Imports {
			other, ours := partOf(imported)
			switch {
			case strings.Contains(imported, "/gnet") && !strings.HasSuffix(imported, "/pool/byteslice") && name != "frontend/native":
				t.Errorf("%s imports %s: only native runs event loops", p.ImportPath, imported)
			case !ours:
			case other == "nodetest":
				t.Errorf("%s imports nodetest: only tests may", p.ImportPath)
			case isPart && slices.Index(parts, other) > at:
				t.Errorf("%s imports %s, which comes after it: let the later part register a hook instead", name, other)
			}
		}
	}
}

// doors serve clients. The engine and replica.Reader decide for them, so they must not reach a log by themselves.
var doors = []string{"internal/frontend", "nats", "logapi", "admin", "console", "web"}

func TestDoorsReachNoLog(t *testing.T) {
	for _, p := range list(t, "./broker/...") {
		if !slices.ContainsFunc(doors, func(door string) bool { return within(p.ImportPath, module+"/broker/"+door) }) {
			continue
		}
		for _, imported := range p.Imports {
			if imported == module+"/raft" || imported == module+"/storage" {
				t.Errorf("the door %s imports %s: call the engine instead", p.ImportPath, imported)
			}
		}
		for _, name := range p.GoFiles {
			_, file := parse(t, filepath.Join(p.Dir, name))
			for n := range ast.Preorder(file) {
				if field, ok := n.(*ast.SelectorExpr); ok && field.Sel.Name == "Raft" { // needs no import
					t.Errorf("%s of the door %s uses the Raft group of a partition: call the engine instead", name, p.ImportPath)
				}
			}
		}
	}
}

// parse returns the bytes and the syntax of a file.
func parse(t *testing.T, path string) ([]byte, *ast.File) {
	t.Helper()
	source, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	file, err := parser.ParseFile(token.NewFileSet(), path, source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	return source, file
}
