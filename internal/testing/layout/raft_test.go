//go:build !race

package layout

import (
	"go/ast"
	"go/parser"
	"go/types"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
)

// An optional method of the transport needs a fallback, which no cluster runs.
func TestNoAssertionOnPeers(t *testing.T) {
	for _, p := range list(t, "./raft/...", "./cluster/...", "./broker/...") {
		if !within(p.ImportPath, module+"/raft") && !slices.Contains(p.Imports, module+"/raft") {
			continue
		}
		for _, name := range p.GoFiles {
			if p.ImportPath == module+"/raft" && name == "adapter.go" {
				continue
			}
			_, file := parse(t, filepath.Join(p.Dir, name))
			for _, found := range assertionsOnPeers(file) {
				t.Errorf("%s/%s has a type assertion with %s: add a method to rpc.Transport instead", p.ImportPath, name, found)
			}
		}
	}
}

var peersName = regexp.MustCompile(`(?i)(peers|transport|mux|lane|(mux|call)Adapter)[()]*$`)

// assertionsOnPeers judges type assertions and type switches by the names of the value and of the types.
func assertionsOnPeers(root ast.Node) (found []string) {
	check := func(parts ...ast.Expr) {
		for _, e := range parts {
			if e != nil && peersName.MatchString(types.ExprString(e)) {
				found = append(found, types.ExprString(e))
			}
		}
	}
	for n := range ast.Preorder(root) {
		switch n := n.(type) {
		case *ast.TypeAssertExpr:
			check(n.X, n.Type)
		case *ast.TypeSwitchStmt:
			for _, clause := range n.Body.List {
				check(clause.(*ast.CaseClause).List...)
			}
		}
	}
	return found
}

func TestAssertionsOnPeers(t *testing.T) {
	for source, want := range map[string]bool{
		"_ = g.cfg.Peers.(direct)":                  true,
		"_ = any(g.peers).(interface{ Rest() })":    true,
		"_ = m.transport().(fast)":                  true,
		"_ = p.(*raft.Mux)":                         true,
		"_ = p.(callAdapter)":                       true,
		"switch g.peers.(type) {}":                  true,
		"switch p.(type) { case nil, NoPeers: }":    true,
		"switch r.(type) { case *rpc.LedRequest: }": false,
		"_ = a.(*peerActivity)":                     false,
	} {
		if e, err := parser.ParseExpr("func() {" + source + "}"); err != nil || (assertionsOnPeers(e) != nil) != want {
			t.Errorf("%s: want %t (%v)", source, want, err)
		}
	}
}
