package main

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
)

const (
	buildDir = "build/sim"
	partsDir = "./broker/internal/"
)

var testName = regexp.MustCompile(`(?m)^func (Test\w+)\(\w+ \*testing\.T\)`)

// findTests returns the scripted tests that match the patterns. They are in files with the build tag sim.
func findTests(packages, tests string) (jobs []job, err error) {
	wantPackage, err := regexp.Compile(packages)
	if err != nil {
		return nil, fmt.Errorf("PKG: %w", err)
	}
	wantTest, err := regexp.Compile(tests)
	if err != nil {
		return nil, fmt.Errorf("RUN: %w", err)
	}
	files, err := testFiles()
	if err != nil {
		return nil, err
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		pkg := strings.TrimPrefix("./"+filepath.Dir(file), partsDir)
		if !bytes.HasPrefix(text, []byte("//go:build sim")) || !wantPackage.MatchString(pkg) {
			continue
		}
		for _, m := range testName.FindAllSubmatch(text, -1) {
			j := job{dir: buildDir, pkg: pkg, test: string(m[1])}
			if !j.isSeed() && wantTest.MatchString(j.test) {
				jobs = append(jobs, j)
			}
		}
	}
	if len(jobs) == 0 {
		return nil, fmt.Errorf("no test with the build tag sim matches PKG=%q and RUN=%q", packages, tests)
	}
	return jobs, nil
}

// testFiles returns the paths of all test files below partsDir.
func testFiles() (files []string, err error) {
	err = filepath.WalkDir(partsDir, func(path string, _ fs.DirEntry, err error) error {
		if strings.HasSuffix(path, "_test.go") {
			files = append(files, path)
		}
		return err
	})
	return files, err
}

// build writes the test binaries of the jobs into dir. faults change files of the module.
func build(ctx context.Context, dir string, faults []edit, jobs []job) error {
	o, err := newOverlay(faults)
	if err != nil {
		return err
	}
	path, err := o.write(filepath.Join(dir, "overlay"))
	if err != nil {
		return err
	}
	args := []string{"test", "-c", "-vet=off", "-tags", "sim", "-ldflags", "-s -w", "-overlay", path, "-o", dir + "/"}
	for _, j := range jobs {
		if !slices.Contains(args, partsDir+j.pkg) {
			args = append(args, partsDir+j.pkg)
		}
	}
	fmt.Println("building the simulator; the first time, this takes a few minutes")
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("the build failed: %w", err)
	}
	return nil
}

// newOverlay returns the edits of the Go runtime and of the product, together with faults. It fails for a toolchain
// that the simulator does not support.
func newOverlay(faults []edit) (overlay, error) {
	if runtime.GOOS != "linux" || !strings.HasPrefix(runtime.Version(), goRelease) {
		return nil, fmt.Errorf("the simulator needs %s on linux, and this is %s on %s; for another release of Go, update "+
			"%stesting/sim/run/goedits.go", goRelease, runtime.Version(), runtime.GOOS, partsDir)
	}
	out, err := exec.Command("go", "env", "GOROOT", "GOMODCACHE", "GOMOD").Output()
	if err != nil {
		return nil, fmt.Errorf("go env: %w", err)
	}
	env := strings.Split(string(out), "\n")
	root := env[0]
	cache := env[1]
	module := filepath.Dir(env[2])
	if strings.HasPrefix(root, cache+"/") {
		return nil, fmt.Errorf("the go command allows no overlay for a toolchain that it has downloaded: install %s",
			goRelease)
	}
	o := overlay{}
	if err := o.add(filepath.Join(root, "src"), goEdits); err != nil {
		return nil, fmt.Errorf("update %stesting/sim/run/goedits.go for %s: %w", partsDir, runtime.Version(), err)
	}
	if err := o.add(module, productEdits); err != nil {
		return nil, fmt.Errorf("update %stesting/sim/run/productedits.go: %w", partsDir, err)
	}
	if err := o.add(module, faults); err != nil {
		return nil, fmt.Errorf("update %stesting/sim/run/planted.go: %w", partsDir, err)
	}
	return o, nil
}
