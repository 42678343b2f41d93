//go:build !race

package layout

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
)

func TestNodeImportsNoReleasedNames(t *testing.T) {
	for _, p := range list(t, "-tags", "sim", "-deps", "./broker", "./internal/config", "./broker/internal/...") {
		for _, imported := range p.Imports {
			if imported == module+"/broker/admin" || imported == module+"/broker/logapi" {
				t.Errorf("%s imports %s: use broker/internal/base/api, or the package in broker/internal/frontend", p.ImportPath, imported)
			}
		}
	}
}

// A package that one room alone uses belongs below that room.
func TestInternalIsShared(t *testing.T) {
	users := make(map[string][]string)
	for _, p := range list(t, "./...") {
		room, _ := roomOf(p.ImportPath)
		for _, imported := range p.Imports {
			if within(imported, module+"/internal") && !slices.Contains(users[imported], room) {
				users[imported] = append(users[imported], room)
			}
		}
	}
	for path, by := range users {
		if len(by) == 1 && (by[0] == "cmd" || by[0] == "broker") {
			t.Errorf("only %s imports %s: move it to the internal directory there", by[0], path)
		}
	}
}

func TestOnlyOwnersIndexNotes(t *testing.T) {
	for _, p := range list(t, "./...") {
		isOwner := p.ImportPath == brokerParts+"streamnotes" || p.ImportPath == module+"/cluster"
		knowsStreams := within(p.ImportPath, module+"/broker") || slices.Contains(p.Imports, module+"/cluster")
		if isOwner || !knowsStreams {
			continue
		}
		for _, name := range p.GoFiles {
			_, file := parse(t, filepath.Join(p.Dir, name))
			for _, found := range indexedNotes(file) {
				t.Errorf("%s/%s looks into %s: add the note to package streamnotes", p.ImportPath, name, found)
			}
		}
	}
}

var notesValue = regexp.MustCompile(`^[\w.()\[\]]*\.Notes$|^make\(cluster\.Notes|^cluster\.Notes\{`)

// indexedNotes returns the notes that a file indexes, ranges over or fills in a literal. It judges by names, and follows
// the variables of each declaration.
func indexedNotes(file *ast.File) (found []string) {
	for _, decl := range file.Decls {
		variables := make(map[string]bool)
		isNotes := func(e ast.Expr) bool {
			return e != nil && (variables[types.ExprString(e)] || notesValue.MatchString(types.ExprString(e)))
		}
		for n := range ast.Preorder(decl) {
			var opened ast.Expr
			switch n := n.(type) {
			case *ast.Field:
				for _, name := range n.Names {
					variables[name.Name] = isNotes(n.Type)
				}
			case *ast.AssignStmt:
				for i, value := range n.Rhs {
					if isNotes(value) {
						variables[types.ExprString(n.Lhs[i])] = true
					}
				}
			case *ast.IndexExpr:
				opened = n.X
			case *ast.RangeStmt:
				opened = n.X
			case *ast.CompositeLit:
				if len(n.Elts) > 0 {
					opened = n.Type
				}
			}
			if isNotes(opened) {
				found = append(found, types.ExprString(opened))
			}
		}
	}
	return found
}

func TestIndexedNotes(t *testing.T) {
	for body, want := range map[string]int{
		`_ = p.Stream().Notes["a"]`: 1, `for range st.Notes {}`: 1, `_ = has["a"]`: 1, `_ = cluster.Notes{"a": "b"}`: 1,
		`n := st.Notes; _ = n["a"]`: 1, `n := make(cluster.Notes); n["a"] = ""`: 1,
		`_ = streamnotes.Kafka(st.Notes)["a"]`: 0, `n := engine.Notes(); _ = n["a"]`: 0,
	} {
		file, err := parser.ParseFile(token.NewFileSet(), "", "package p; func f(has cluster.Notes) {"+body+"}", 0)
		if err != nil || len(indexedNotes(file)) != want {
			t.Errorf("%s: want %d (%v)", body, want, err)
		}
	}
}
