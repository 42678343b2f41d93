//go:build !race

package main

// The tests of advice form a chain, so that no command of a finding escapes them:
//
//	TestScriptsHaveAllAdvice  each command in the sources of findings is in a script
//	TestAdviceRuns            each command in a script runs against a cluster
//	TestCommandsOfFindings    each one that changes something has a row in the table of remedies
//	TestRemedies              each row ends its trouble
//
// The undo of an event is the exception: TestEventsAndTheirUndo runs those.

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/diagnose/diagnosetest"
)

// advisers are the packages that make findings. Their own tests compare the scripts in their testdata with what they say.
var advisers = []string{"../../internal/diagnose", "../../broker/internal/observe/steps"}

// adviceCalls are the functions that take a text and then a command, with the position of the text.
var adviceCalls = map[string]int{"Advice": 0, "do": 0, "adviseSkip": 2}

// scriptedAdvice returns each remedy with a command that the scripts have.
func scriptedAdvice() (all []diagnose.Remedy) {
	offer := regexp.MustCompile(`(?m)^ *do:  (.*)\n *\$ (.*)$`)
	for _, dir := range advisers {
		for _, file := range sure(filepath.Glob(dir + "/testdata/*.txt")) {
			for _, m := range offer.FindAllStringSubmatch(string(sure(os.ReadFile(file))), -1) {
				all = append(all, diagnose.Remedy{Text: m[1], Command: m[2]})
			}
		}
	}
	return all
}

func TestScriptsHaveAllAdvice(t *testing.T) {
	t.Parallel()
	a := &adviceAudit{t: t, files: token.NewFileSet(), scripted: scriptedAdvice()}
	for _, dir := range advisers {
		for _, name := range sure(filepath.Glob(dir + "/*.go")) {
			if strings.HasSuffix(name, "_test.go") || filepath.Base(name) == "remedy.go" { // it has Advice itself
				continue
			}
			for _, decl := range sure(parser.ParseFile(a.files, name, nil, parser.SkipObjectResolution)).Decls {
				a.check(decl)
			}
		}
	}
	if a.commands == 0 {
		t.Error("the sources have no commands")
	}
}

// adviceAudit compares the sources of findings with the scripts.
type adviceAudit struct {
	t        *testing.T
	files    *token.FileSet
	scripted []diagnose.Remedy
	commands int
}

func (a *adviceAudit) fail(n ast.Node, format string, args ...any) {
	a.t.Errorf("%s: %s", a.files.Position(n.Pos()), fmt.Sprintf(format, args...))
}

func (a *adviceAudit) check(decl ast.Decl) {
	function := ""
	if f, ok := decl.(*ast.FuncDecl); ok {
		function = f.Name.Name
	}
	if _, passesOn := adviceCalls[function]; passesOn {
		return
	}
	copiesCommands := slices.Contains([]string{"addUndo", "Proto", "FindingsOf", "Text"}, function)
	ast.Inspect(decl, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.CallExpr:
			a.checkCall(decl, n)
		case *ast.BasicLit:
			a.checkLiteral(n)
		case *ast.Ident:
			bypassesAdvice := n.Name == "Command" || n.Name == "Remedy"
			if bypassesAdvice && function != "" && !copiesCommands {
				a.fail(n, "make the remedy with diagnose.Advice")
			}
		case *ast.CompositeLit:
			if n.Type != nil && types.ExprString(n.Type) == "[]Remedy" && len(n.Elts) == 0 {
				return false
			}
		}
		return true
	})
}

func (a *adviceAudit) checkCall(decl ast.Decl, call *ast.CallExpr) {
	name := types.ExprString(call.Fun)
	at, advises := adviceCalls[name[strings.LastIndex(name, ".")+1:]]
	if !advises || len(call.Args) <= at+1 {
		return
	}
	a.commands++
	args, rest := call.Args[at+1:], ""
	if call.Ellipsis.IsValid() {
		args, rest = firstArguments(decl), ".*"
	}
	if len(args) == 0 || literalOf(args[0]) == "" {
		a.fail(call, "begin the command with a literal, or add the function to adviceCalls")
		return
	}
	pattern := "tidewire"
	for _, arg := range args {
		pattern += " '?" + patternOf(arg, `\S+`) + "'?"
	}
	text := regexp.MustCompile("^" + patternOf(call.Args[at], ".*") + "$")
	command := regexp.MustCompile("^" + pattern + rest + "$")
	if !slices.ContainsFunc(a.scripted, func(r diagnose.Remedy) bool { return text.MatchString(r.Text) && command.MatchString(r.Command) }) {
		a.fail(call, "no script in testdata shows this advice: %s", strings.ReplaceAll(pattern, "'?", ""))
	}
}

var (
	flagLiteral = regexp.MustCompile(`^--[a-z-]+$`)
	mention     = regexp.MustCompile(`\btidewire( [a-z-]+)+`)
)

// checkLiteral finds the flags that only some cases of a command have, and the commands that a sentence mentions.
func (a *adviceAudit) checkLiteral(n *ast.BasicLit) {
	s := literalOf(n)
	shown := func(r diagnose.Remedy) bool { return slices.Contains(strings.Fields(r.Command), s) }
	if flagLiteral.MatchString(s) && !slices.ContainsFunc(a.scripted, shown) {
		a.fail(n, "no script in testdata shows a command with %s", s)
	}
	for _, words := range mention.FindAllString(s, -1) {
		c, rest, err := rootCommand(&cli.App{Getenv: func(string) string { return "" }}).Find(strings.Fields(words)[1:])
		takesWords := err == nil && (!c.HasSubCommands() || len(rest) == 0 || strings.HasPrefix(rest[0], "--"))
		unknownFlag := func(word string) bool {
			name, is := strings.CutPrefix(word, "--")
			return is && name != "help" && c.Flags().Lookup(name) == nil
		}
		if !takesWords || slices.ContainsFunc(rest, unknownFlag) {
			a.fail(n, "%q is no command", words)
		}
	}
}

// firstArguments returns the elements of the only []any literal in a function, with which it begins to build a command.
func firstArguments(decl ast.Decl) []ast.Expr {
	var lists []*ast.CompositeLit
	for n := range ast.Preorder(decl) {
		if list, ok := n.(*ast.CompositeLit); ok && list.Type != nil && types.ExprString(list.Type) == "[]any" {
			lists = append(lists, list)
		}
	}
	if len(lists) != 1 {
		return nil
	}
	return lists[0].Elts
}

// literalOf returns the value of a string literal, or "".
func literalOf(e ast.Expr) string {
	if lit, ok := e.(*ast.BasicLit); ok && lit.Kind == token.STRING {
		return sure(strconv.Unquote(lit.Value))
	}
	return ""
}

// patternOf returns a regular expression for the values of e, with unknown for each part that is no literal.
func patternOf(e ast.Expr, unknown string) string {
	if sum, ok := e.(*ast.BinaryExpr); ok && sum.Op == token.ADD && !isNumber(sum.Y) {
		return patternOf(sum.X, unknown) + patternOf(sum.Y, unknown)
	}
	if s := literalOf(e); s != "" {
		return regexp.QuoteMeta(s)
	}
	return unknown
}

func isNumber(e ast.Expr) bool {
	lit, ok := e.(*ast.BasicLit)
	return ok && lit.Kind == token.INT
}

// quotaAdvice returns the advice for each limit of a quota, whose flag is no literal.
func quotaAdvice() (all []diagnose.Remedy) {
	s := diagnosetest.Healthy()
	for l := range len(auth.Amounts{}) {
		s.Nodes[0].Reached = append(s.Nodes[0].Reached, diagnose.Reached{Who: "-shop", Limit: auth.Limit(l).String(), Most: 1000})
	}
	for _, f := range s.Why(diagnose.Target{Kind: diagnose.KindStream, Name: "orders"}).Findings {
		all = append(all, f.Do...)
	}
	return all
}

// needsTrouble has the commands that the cluster of TestAdviceRuns refuses, because it is healthy and has neither
// certificates nor a store, with what they say. Other tests carry them out; see remedies and diskRemedies.
var needsTrouble = map[string]string{
	"cluster remove":                               "only 2 nodes would be left",
	"config reload --server":                       "started without a configuration",
	"consumer reject --partition --stream":         "no unacked record at offset",
	"mirror promote --all --dry-run --source-lost": "no standby stream",
	"partition dismiss":                            "has no known loss",
	"partition recover":                            "has a leader",
	"stream edit --tier-bytes":                     "the same object storage",
	"stream purge --id":                            "no such deleted stream",
	"stream undelete --id":                         "no such deleted stream",
	"token create":                                 "has no certificates",
	"token revoke":                                 "K7M3XQ4A",
}

// scriptedCluster has the streams and the consumer that the scripts name.
const scriptedCluster = `
streams: {orders: {subjects: orders.>, partitions: 4}, clicks: {subjects: clicks.>, partitions: 2}, a: , b: , c: }
consumers: {billing: {kind: queue, filter: orders.>, dead_letter: clicks.dead}}`

// A command fails here if it has a wrong word, flag, name or value.
func TestAdviceRuns(t *testing.T) {
	t.Parallel()
	p := &patient{shell: newCLI(t, nil)}
	p.grow(3)
	p.typing(scriptedCluster).ok(applying()...)
	for _, partition := range []string{"1", "2"} { // sub waits for the offsets that the scripts name
		p.typing(strings.Repeat("x\n", 5000)).ok("pub", "orders.new", "--partition", partition)
	}
	p.do("quota set shop --streams 1", "cluster status --wait 1m")
	values := map[string]string{"N": "3", "NAME": "new", "DURATION": "1h", "WHERE": "1h", "FILTER": "orders.old", "SUBJECT": "orders.new",
		"DIR": t.TempDir(), "OTHER": clitest.StartNode(t, t.TempDir(), false).Addr().String()}

	var reading, changing []string
	for _, r := range slices.Concat(scriptedAdvice(), quotaAdvice()) {
		command := filledIn(t, r.Command, values, p.configs[2].Address)
		list := &changing
		if _, form := parseOffer(t, command, ""); readOnly.MatchString(form) {
			list = &reading
		}
		if !slices.Contains(*list, command) {
			*list = append(*list, command)
		}
	}
	for _, command := range slices.Concat(reading, changing) {
		args, form := parseOffer(t, command, "")
		r := p.run(args...)
		if refusal := needsTrouble[form]; r.code != 0 && (refusal == "" || !strings.Contains(r.err, refusal)) {
			t.Errorf("%s exits with %d: %s", command, r.code, r.err)
		}
		switch {
		case r.code != 0 || slices.Contains(reading, command):
		case form == "cluster drain":
			p.ok("cluster", "undrain", args[2])
		case strings.HasPrefix(form, "stream ") || strings.HasPrefix(form, "consumer "):
			p.typing(scriptedCluster).ok(applying("--prune", "--yes")...)
		}
	}
}

var (
	inCapitals = regexp.MustCompile(`^[A-Z]+$`)
	hostPort   = regexp.MustCompile(`^\S*[.\]]\S*:\d+$`)
)

// filledIn returns a command with values for its placeholders. Each address becomes that of a node of the test, so that no
// command reaches for a host that a script names.
func filledIn(t *testing.T, command string, values map[string]string, node string) string {
	t.Helper()
	words := strings.Fields(command)
	for i, word := range words {
		switch {
		case i == 0 || words[1] == "explain":
		case words[i-1] == "--server" || hostPort.MatchString(word):
			words[i] = node
		case inCapitals.MatchString(word):
			if values[word] == "" {
				t.Fatalf("%s: the test has no value for %s", command, word)
			}
			words[i] = values[word]
		}
	}
	return strings.Join(words, " ")
}
