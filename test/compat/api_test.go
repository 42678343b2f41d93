package compat

import (
	"archive/zip"
	"bufio"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/gcexportdata"
	"golang.org/x/tools/go/packages"
)

const (
	module = "github.com/tidewire/tidewire"
	// releasedAPI has the types of the documented packages of the last release.
	releasedAPI = "testdata/4c4a65d2.api.zip"
)

// harmless matches what apidiff counts as a break in every release: a new call of a gRPC service, because its
// generated client is an interface, and the new version.
var harmless = regexp.MustCompile(`^\./proto/\w+/v1\.\w+ServiceClient\.\w+: added$|^\./broker\.Version: value changed`)

// accepted are the intended breaks since the last release. The changelog names each, or no document has shown it.
var accepted = []string{
	// Their types have moved to other internal packages.
	"broker.Config.Authorizer", "broker.Config.Issuers", "broker.Config.Settings", "broker.ErrorID", "broker.Issuer",
	// They are aliases of internal types with the same fields.
	"broker.DataDirError", "broker.DiskState", "broker.FieldError",
	// They are removed.
	"client/go.(*Consumer).Commit", "proto/wire.AboutOldText", "proto/wire.DetailOldCopy",
}

// TestGoAPI: programs that use the documented packages of the last release still compile.
func TestGoAPI(t *testing.T) {
	t.Parallel()
	released := loadReleased(t)
	unused := slices.Clone(accepted)
	for _, change := range apidiff.ModuleChanges(released, loadCurrent(t, released)).Changes {
		if change.Compatible || harmless.MatchString(change.Message) {
			continue
		}
		name, _, _ := strings.Cut(strings.TrimPrefix(change.Message, "./"), ": ")
		if !slices.Contains(accepted, name) {
			t.Errorf("this breaks programs for the last release: %s", change.Message)
		}
		unused = slices.DeleteFunc(unused, func(s string) bool { return s == name })
	}
	if len(unused) > 0 {
		t.Errorf("these accepted names have not changed: %v", unused)
	}
}

// loadReleased reads releasedAPI. Each file in it has the path of a package in one line, and then its export data.
func loadReleased(t *testing.T) *apidiff.Module {
	archive, err := zip.OpenReader(releasedAPI)
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	released := &apidiff.Module{Path: module}
	for _, file := range archive.File {
		p, err := readPackage(file)
		if err != nil {
			t.Fatalf("%s: %v", file.Name, err)
		}
		released.Packages = append(released.Packages, p)
	}
	return released
}

func readPackage(file *zip.File) (*types.Package, error) {
	contents, err := file.Open()
	if err != nil {
		return nil, err
	}
	defer contents.Close()
	in := bufio.NewReader(contents)
	path, err := in.ReadString('\n')
	if err != nil {
		return nil, err
	}
	return gcexportdata.Read(in, token.NewFileSet(), make(map[string]*types.Package), strings.TrimSpace(path))
}

// loadCurrent loads the same packages of this build.
func loadCurrent(t *testing.T, released *apidiff.Module) *apidiff.Module {
	var paths []string
	for _, p := range released.Packages {
		paths = append(paths, p.Path())
	}
	loaded, err := packages.Load(&packages.Config{Mode: packages.NeedName | packages.NeedTypes}, paths...)
	if err != nil || packages.PrintErrors(loaded) > 0 {
		t.Fatal("the packages do not load: ", err)
	}
	current := &apidiff.Module{Path: module}
	for _, p := range loaded {
		current.Packages = append(current.Packages, p.Types)
	}
	return current
}
