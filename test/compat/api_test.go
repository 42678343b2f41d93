package compat

import (
	"archive/zip"
	"compress/gzip"
	"errors"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/gcexportdata"
	"golang.org/x/tools/go/packages"
)

// newCall matches a call that a gRPC service has gained. The generated client is an interface, so apidiff counts the call as a break.
var newCall = regexp.MustCompile(`^\./proto/\w+/v1\.\w+ServiceClient\.\w+: added$`)

// newValue matches the constants that may change: the version, the newest format, and a link that led nowhere.
var newValue = regexp.MustCompile(`^\./(broker\.Version|cluster\.NewestFormat|deploy/monitoring\.Runbooks): value changed`)

// newType matches a name whose type apidiff does not recognise. That also happens if a type has become an alias.
var newType = regexp.MustCompile(`^\S+(, method set of \S+)?: changed from `)

const module = "github.com/tidewire/tidewire"

// TestGoAPI: programs written against a released build still compile, and each new name is intended.
func TestGoAPI(t *testing.T) {
	t.Parallel()
	loaded := loadCurrent(t)
	current := publicOf(slices.Collect(maps.Values(loaded)))
	var newest *apidiff.Module
	for _, release := range releases {
		newest = publicOf(loadRelease(t, release))
		for _, why := range breaks(newest, current, loaded) {
			t.Errorf("this breaks programs written against %s: %s", release, why)
		}
	}
	list, err := os.ReadFile("testdata/added.txt")
	if err != nil {
		t.Fatal(err)
	}
	released := namesOf(newest)
	added := slices.DeleteFunc(namesOf(current), func(name string) bool {
		_, had := slices.BinarySearch(released, name)
		return had || forUsers.MatchString(name)
	})
	if !slices.Equal(added, strings.Fields(string(list))) {
		t.Errorf("the next release freezes these names. Move them below internal/, or make testdata/added.txt:\n%s", strings.Join(added, "\n"))
	}
}

// forUsers matches the names of the packages that are meant to grow.
var forUsers = regexp.MustCompile(`^(client/go|proto/|broker\.|broker/brokertest\.)`)

// breaks returns why a program for old would not compile. Where apidiff sees another type, a generated program decides.
func breaks(old, current *apidiff.Module, loaded packagesByPath) (all []string) {
	for _, c := range apidiff.ModuleChanges(old, current).Changes {
		if !c.Compatible && !newCall.MatchString(c.Message) && !newValue.MatchString(c.Message) && !newType.MatchString(c.Message) {
			all = append(all, c.Message)
		}
	}
	_, errs := loaded.check("program", programFor(old.Packages))
	return append(all, errs...)
}

// loadRelease returns the packages of a release. apidiff has written the export data of each into an archive.
func loadRelease(t *testing.T, release string) (all []*types.Package) {
	t.Helper()
	archive, err := zip.OpenReader(filepath.Join("testdata", release+".api.zip"))
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	positions, imports := token.NewFileSet(), make(map[string]*types.Package)
	for _, entry := range archive.File {
		path, isPackage := strings.CutSuffix(entry.Name, ".x")
		if !isPackage {
			continue
		}
		data, err := entry.Open()
		if err != nil {
			t.Fatal(err)
		}
		p, err := gcexportdata.Read(data, positions, imports, path)
		if err := errors.Join(err, data.Close()); err != nil {
			t.Fatalf("%s of %s: %v", path, release, err)
		}
		all = append(all, p)
	}
	return all
}

// loadCurrent returns the importable packages of the module, and those that they import.
func loadCurrent(t *testing.T) packagesByPath {
	t.Helper()
	listed, err := packages.Load(&packages.Config{Mode: packages.NeedName | packages.NeedImports}, module+"/...")
	var paths []string
	for _, p := range listed {
		if p.Name != "main" {
			paths = slices.AppendSeq(append(paths, p.PkgPath), maps.Keys(p.Imports))
		}
	}
	if err == nil {
		listed, err = packages.Load(&packages.Config{Mode: packages.NeedName | packages.NeedTypes}, slices.DeleteFunc(paths, isInternal)...)
	}
	if err != nil || packages.PrintErrors(listed) > 0 {
		t.Fatal("the module does not load: ", err)
	}
	loaded := make(packagesByPath)
	for _, p := range listed {
		loaded[p.PkgPath] = p.Types
	}
	return loaded
}

func isInternal(path string) bool { return slices.Contains(strings.Split(path, "/"), "internal") }

// publicOf returns those packages that are ours, and that other modules can import.
func publicOf(all []*types.Package) *apidiff.Module {
	return &apidiff.Module{Path: module, Packages: slices.DeleteFunc(all, func(p *types.Package) bool {
		return !strings.HasPrefix(p.Path(), module) || isInternal(p.Path()) || p.Name() == "main"
	})}
}

// namesOf returns the exported names of a module with their fields and methods, sorted.
func namesOf(m *apidiff.Module) (names []string) {
	for _, p := range m.Packages {
		for _, o := range exportedBy(p) {
			name := strings.TrimPrefix(p.Path(), module+"/") + "." + o.Name()
			names = append(names, name)
			if _, isType := o.(*types.TypeName); isType {
				for _, member := range slices.Concat(fieldsOf(o.Type()), methodsOf(o.Type()), methodsOf(types.NewPointer(o.Type()))) {
					names = append(names, name+"."+member.Name())
				}
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func TestAliasIsNoBreak(t *testing.T) {
	const old = `type Info struct{ ID int }; func (Info) Name() string
		type Node interface{ Info() Info }
		type Kind uint8
		type conn struct{}; func (*conn) Close(Kind)
		type Server struct{}; func (*Server) Conn(Node) *conn`
	const aliases = `import "` + module + `/internal/moved"
		type (Info = moved.Info; Node = moved.Node; Kind = moved.Kind; Server = moved.Server)`
	for _, c := range []struct {
		from, to string
		breaks   bool
	}{
		{"ID int", "ID int; More string", false},
		{"ID int", "ID int64", true},
		{"ID int", "ID int; More []byte", true},
		{"(Info) Name", "(*Info) Name", true},
		{"Info() Info", "Info() Info; More()", true},
		{"Info() Info", "", true},
		{"uint8", "uint16", true},
		{"Close(Kind)", "Close(int)", true},
		{"Conn(Node)", "Conn(Info)", true},
	} {
		loaded := make(packagesByPath)
		load := func(path, source string) *apidiff.Module {
			p, errs := loaded.check(module+path, "package moved; "+source)
			if loaded[module+path] = p; errs != nil {
				t.Fatal(errs)
			}
			return publicOf([]*types.Package{p})
		}
		released := load("/p", old)
		load("/internal/moved", strings.Replace(old, c.from, c.to, 1))
		if got := breaks(released, load("/p", aliases), loaded); (got != nil) != c.breaks {
			t.Errorf("%q for %q: %q", c.to, c.from, got)
		}
	}
}

// unzip opens a compressed file in testdata.
func unzip(t *testing.T, name string) io.Reader {
	t.Helper()
	f, err := os.Open(filepath.Join("testdata", name))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	r, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	return r
}
