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
	"strings"
	"testing"
)

// textSearches are the functions that may search the text of an error, and whose text that is.
var textSearches = map[string]string{
	"internal/text/errortext.Unprefixed":     "our own: it shortens a text for printing, and decides nothing",
	"broker/internal/upkeep.noteTierProblem": "any: it only avoids logging one text twice",

	"broker/internal/frontend/port.countHandshake": "crypto/tls",
	"client/go.explainAlert":                       "crypto/tls",
	"cmd/tidewire/internal/cli.speaksTLS":          "crypto/tls",
	"cmd/tidewire/internal/cli.Reason":             "context",
	"cmd/tidewire.rootCommand":                     "pflag",
	"internal/record/recordjson.jsonError":         "encoding/json",
	"objects.checkBucket":                          "minio-go",
	"objects.reason":                               "net/http",
}

// A search in the text of an error matches similar names, and stops matching when the wording changes.
func TestNoSearchInErrorText(t *testing.T) {
	used := make(map[string]bool)
	for _, p := range list(t, "./...") {
		path := strings.TrimPrefix(p.ImportPath, module+"/")
		if within(path, "test") || path == "broker/internal/testing/nodetest" {
			continue
		}
		for _, name := range slices.Concat(p.GoFiles, p.IgnoredGoFiles) {
			if strings.HasSuffix(name, "_test.go") || strings.HasSuffix(name, ".pb.go") || path+"/"+name == "proto/wire/oldtext.go" {
				continue
			}
			_, file := parse(t, filepath.Join(p.Dir, name))
			for _, decl := range file.Decls {
				where := path
				if f, ok := decl.(*ast.FuncDecl); ok {
					where += "." + f.Name.Name
				}
				for _, search := range searchesIn(decl) {
					if used[where] = true; textSearches[where] == "" {
						t.Errorf("%s has %s: decide by a type, or by a field of wire.About", where, types.ExprString(search))
					}
				}
			}
		}
	}
	for where := range textSearches {
		if !used[where] {
			t.Errorf("%s searches no text: remove it from the list", where)
		}
	}
}

var (
	errorTextName = regexp.MustCompile(`\.(Message|Words|(Message|GetMessage|Error)\(\))$`)
	textConverter = regexp.MustCompile(`^(\[\]byte|string|strings\.(To\w+|TrimSpace|Clone))$`)
	textSearcher  = regexp.MustCompile(`^(strings|bytes)\.(Co|Cut|Equal|Fields|Has|Index|LastIndex|Split|Trim(Prefix|Suffix))|` +
		`^fmt\.Sscan|\.(Match|Find|Replace)\w*$`)
)

// searchesIn returns the searches and comparisons of error texts. It judges by names, and follows assignments within
// the node. A comparison with a remembered copy only avoids a repetition, so it is allowed.
func searchesIn(node ast.Node) (found []ast.Expr) {
	copies := make(map[string]string)
	var textOf func(ast.Expr) string // "" if it is none
	textOf = func(e ast.Expr) string {
		switch e := ast.Unparen(e).(type) {
		case *ast.Ident:
			return copies[e.Name]
		case *ast.SliceExpr:
			return textOf(e.X)
		case *ast.CallExpr:
			if len(e.Args) > 0 && textConverter.MatchString(types.ExprString(e.Fun)) {
				return textOf(e.Args[0])
			}
		case *ast.SelectorExpr:
		default:
			return ""
		}
		if text := types.ExprString(e); errorTextName.MatchString(text) {
			return text
		}
		return ""
	}
	isText := func(e ast.Expr) bool { return textOf(e) != "" }
	harmless := func(text, other ast.Expr) bool {
		name := types.ExprString(other)
		return name == `""` || name == "nil" || isText(text) && copies[name] == textOf(text)
	}
	for n := range ast.Preorder(node) {
		if a, ok := n.(*ast.AssignStmt); ok && len(a.Lhs) == len(a.Rhs) {
			for i, value := range a.Rhs {
				if isText(value) {
					copies[types.ExprString(a.Lhs[i])] = textOf(value)
				}
			}
		}
	}
	for n := range ast.Preorder(node) {
		switch e := n.(type) {
		case *ast.CallExpr:
			if slices.ContainsFunc(e.Args, isText) && textSearcher.MatchString(types.ExprString(e.Fun)) {
				found = append(found, e)
			}
		case *ast.BinaryExpr:
			compares := (e.Op == token.EQL || e.Op == token.NEQ) && (isText(e.X) || isText(e.Y))
			if compares && !harmless(e.X, e.Y) && !harmless(e.Y, e.X) {
				found = append(found, e)
			}
		case *ast.SwitchStmt:
			if e.Tag != nil && isText(e.Tag) {
				found = append(found, e.Tag)
			}
		}
	}
	return found
}

func TestSearchesIn(t *testing.T) {
	for source, want := range map[string]int{
		`strings.Contains(e.Message, name)`:                       1,
		`strings.CutPrefix(status.Convert(err).Message(), "a: ")`: 1,
		`bytes.HasPrefix([]byte(strings.ToLower(t.Words)), b)`:    1,
		`pattern.FindStringSubmatch(t.Words)`:                     1,
		`strings.NewReplacer("a", "b").Replace(err.Error())`:      1,
		`text := err.Error(); strings.Index(text[1:], "a")`:       1,
		`_ = t.Words != Terminated`:                               1,
		`_ = "full" == err.Error()`:                               1,
		`_ = s.Message() == ErrFull.Error()`:                      1,
		`switch e.Message { case "full": }`:                       1,
		`_ = e.Message == "" || r.Message == nil`:                 0,
		`if err.Error() != logged { logged = err.Error() }`:       0,
		`print(strings.TrimSpace(e.Message))`:                     0,
		`strings.Contains(e.Stream, "a")`:                         0,
	} {
		if e, err := parser.ParseExpr("func() {" + source + "}"); err != nil || len(searchesIn(e)) != want {
			t.Errorf("%s: want %d (%v)", source, want, err)
		}
	}
}
