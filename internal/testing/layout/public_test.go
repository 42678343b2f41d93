//go:build !race

package layout

import (
	"slices"
	"strings"
	"testing"
)

// documented are the packages that the manual shows. A release promises their names.
var documented = []string{
	"./client/go", "./client/go/admin", "./client/go/grpcbalance", "./client/go/oteltrace",
	"./broker", "./broker/brokertest",
	"./proto/admin/v1", "./proto/log/v1", "./proto/wire",
}

// unpromised are the packages that another module can import, but that may change in any release.
var unpromised = []string{"./storage", "./raft", "./bench", "./deploy/monitoring"}

func TestPublicPackages(t *testing.T) {
	var public []string
	for _, p := range list(t, "./...") {
		isInternal := slices.Contains(strings.Split(p.ImportPath, "/"), "internal")
		if p.Name != "main" && len(p.GoFiles) > 0 && !isInternal {
			public = append(public, p.ImportPath)
		}
	}
	slices.Sort(public)
	if want := slices.Sorted(slices.Values(slices.Concat(documented, unpromised))); !slices.Equal(public, want) {
		t.Errorf("other modules can import\n%v, want\n%v: a new package belongs below internal", public, want)
	}
}

// An application that imports the client gets the client, the codec and a zstd library, but no code of a node.
func TestClientDependencies(t *testing.T) {
	modules := []string{module, "github.com/klauspost/compress"}
	folders := []string{"./client/go", "./proto/wire", "./internal/auth/creds", "./internal/auth/bearer",
		"./internal/network", "./internal/pacing", "./internal/record", "./internal/text"}
	for _, p := range list(t, "-deps", "./client/go") {
		if p.Standard {
			continue
		}
		foreign := p.Module == nil || !slices.Contains(modules, p.Module.Path)
		ofNode := within(p.ImportPath, ".") && !within(p.ImportPath, folders...)
		if foreign || ofNode {
			t.Errorf("the client adds %s to the applications that import it", p.ImportPath)
		}
	}
}
