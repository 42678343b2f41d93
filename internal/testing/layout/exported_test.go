//go:build !race

package layout

import (
	"go/ast"
	"go/parser"
	"go/types"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// exported are the packages that other modules can import. A release freezes their names and interfaces.
var exported = strings.Fields(`
	archive auth auth/ca backup bench cluster consumers deploy/monitoring forecast objects internal/testing/s3test raft
	broker broker/admin broker/brokertest internal/config broker/internal/frontend/console broker/internal/replica/erase broker/internal/replica/latest broker/logapi
	broker/nats broker/internal/replica/seed broker/internal/base/telemetry broker/internal/replica/tier broker/internal/frontend/web
	client/go client/go/admin client/go/grpcbalance client/go/oteltrace
	proto/admin/v1 internal/auth/creds proto/log/v1 proto/wire storage internal/testing/crashfs internal/testing/harness`)

func TestNoNewExportedPackage(t *testing.T) {
	for _, p := range list(t, "./...") {
		path := strings.TrimPrefix(p.ImportPath, module+"/")
		importable := p.Name != "main" && len(p.GoFiles) > 0 && !slices.Contains(strings.Split(path, "/"), "internal")
		if importable && !slices.Contains(exported, path) {
			t.Errorf("other modules can import %s: move it below a directory named internal", path)
		}
	}
}

// A type assertion for an optional method turns a feature off, with no compiler error, when the method changes. Only
// the adapters of released interfaces need one.
func TestNoAssertionOnNodeOrLog(t *testing.T) {
	for _, p := range list(t, "./broker/...") {
		for _, name := range p.GoFiles {
			if name == "adapter.go" && !strings.Contains(p.ImportPath, "/internal/") {
				continue
			}
			_, file := parse(t, filepath.Join(p.Dir, name))
			for n := range ast.Preorder(file) {
				if a, ok := n.(*ast.TypeAssertExpr); ok && onNodeOrLog(a) {
					t.Errorf("%s/%s has %s: add the method to the interface instead", p.ImportPath, name, types.ExprString(a))
				}
			}
		}
	}
}

var (
	nodeOrLogValue = regexp.MustCompile(`(\b(node|log|cluster|engine)|Node|Log|Cluster|Engine)[()]*$`)
	nodeOrLogType  = regexp.MustCompile(`^[\w.]*(Node|Log)$`)
)

// onNodeOrLog judges by the names of the value and of the type.
func onNodeOrLog(a *ast.TypeAssertExpr) bool {
	return nodeOrLogValue.MatchString(types.ExprString(a.X)) ||
		a.Type != nil && nodeOrLogType.MatchString(types.ExprString(a.Type))
}

func TestOnNodeOrLog(t *testing.T) {
	for source, want := range map[string]bool{
		"s.node.(auditor)": true, "s.cfg.Node.(interface{ Audit() })": true, "any(log).(eraser)": true,
		"p.Log().(type)": true, "l.(nats.LossLog)": true, "conn.(syscall.Conn)": false, "v.(*ast.NullNode)": false,
	} {
		if e, err := parser.ParseExpr(source); err != nil || onNodeOrLog(e.(*ast.TypeAssertExpr)) != want {
			t.Errorf("%s: want %t (%v)", source, want, err)
		}
	}
}
