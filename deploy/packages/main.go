// Command packages builds everything that a release has, into build/release: archives with the program for Linux and
// macOS, packages for Debian and Red Hat, the container image, a list of the libraries inside (SBOM), and checksums.
//
//	make release                        everything
//	make release PLATFORMS=linux/amd64  only what this platform needs
//	make release ONLY=image             only the container image
//
// The same commit, built with the same version of Go, gives the same bytes: every file has the time of the commit, or
// of SOURCE_DATE_EPOCH.
package main

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"
)

// release is one run of this program.
type release struct {
	root      string // of the repository
	out       string // where the finished files go
	stage     string // where the files that go into archives and packages are prepared
	commit    string // what git describe prints
	version   string // as `tidewire version` reports it
	time      time.Time
	platforms []platform
	only      []string // what to build: any of archive, deb, rpm and image
	quick     bool     // compress the packages less
	program   string   // an existing binary for this machine; empty: build one
	sources   []string // the files of copySources, such as proto/log/v1/log.proto
}

type platform struct{ os, arch string }

func (p platform) String() string { return p.os + "/" + p.arch }

func main() {
	r := &release{}
	platforms := flag.String("platforms", "linux/amd64,linux/arm64,darwin/amd64,darwin/arm64",
		"what to build for, separated by commas")
	flag.StringVar(&r.commit, "commit", "", "what git describe prints, for example v0.2.0")
	flag.StringVar(&r.out, "out", "build/release", "directory for the finished files; its old contents are deleted")
	only := flag.String("only", "archive,deb,rpm,image", "what to build, separated by commas")
	flag.BoolVar(&r.quick, "quick", false, "for tests: compress the packages less")
	flag.StringVar(&r.program, "program", "", "for tests: this program for this machine instead of a new one")
	flag.Parse()
	if err := r.run(*platforms, *only); err != nil {
		fmt.Fprintln(os.Stderr, "release:", err)
		os.Exit(1)
	}
}

// run checks the arguments, empties the output and staging directories, and builds the release.
func (r *release) run(platforms, only string) error {
	for kind := range strings.SplitSeq(only, ",") {
		if !slices.Contains([]string{"archive", "deb", "rpm", "image"}, kind) {
			return fmt.Errorf("%q is not one of archive, deb, rpm and image", kind)
		}
		r.only = append(r.only, kind)
	}
	for name := range strings.SplitSeq(platforms, ",") {
		goos, arch, ok := strings.Cut(strings.TrimSpace(name), "/")
		knownOS := goos == "linux" || goos == "darwin"
		knownArch := arch == "amd64" || arch == "arm64"
		if !ok || !knownOS || !knownArch {
			return fmt.Errorf("%q is not one of linux/amd64, linux/arm64, darwin/amd64 and darwin/arm64", name)
		}
		r.platforms = append(r.platforms, platform{goos, arch})
	}
	var err error
	r.root, err = filepath.Abs("../..")
	if err != nil { // make release runs this program in its own directory
		return err
	}
	if !filepath.IsAbs(r.out) {
		r.out = filepath.Join(r.root, r.out)
	}
	r.stage = r.out + ".stage"
	r.time, err = r.sourceTime()
	if err != nil {
		return err
	}
	for _, dir := range []string{r.out, r.stage} {
		if err := os.RemoveAll(dir); err != nil {
			return err
		}
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return err
		}
	}
	defer os.RemoveAll(r.stage)
	return r.build()
}

// sourceTime is the time that every file of the release has.
func (r *release) sourceTime() (time.Time, error) {
	text := os.Getenv("SOURCE_DATE_EPOCH")
	if text == "" {
		c := exec.Command("git", "log", "-1", "--format=%ct")
		c.Dir = r.root
		out, err := c.Output()
		if err != nil {
			return time.Time{}, fmt.Errorf(
				"git does not know the time of the commit: run make release in a clone, or set SOURCE_DATE_EPOCH: %w",
				err)
		}
		text = strings.TrimSpace(string(out))
	}
	seconds, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return time.Time{}, fmt.Errorf("SOURCE_DATE_EPOCH: %q is not a number of seconds", text)
	}
	// nfpm and buildah read the variable too.
	return time.Unix(seconds, 0).UTC(), os.Setenv("SOURCE_DATE_EPOCH", text)
}

// build runs all steps in order, and prints the time of each.
func (r *release) build() error {
	type step struct {
		what string
		do   func() error
	}
	var steps []step
	var linux []string // architectures
	for _, p := range r.platforms {
		steps = append(steps, step{
			what: "program for " + p.String(),
			do:   func() error { return r.compile(p, r.binary(p)) },
		})
		if p.os == "linux" {
			linux = append(linux, p.arch)
		}
	}
	steps = append(steps, step{
		what: "manual pages, completions and licences",
		do:   r.describe,
	}, step{what: ".proto files", do: r.copySources})
	for _, kind := range r.only {
		switch {
		case kind == "archive":
			for _, p := range r.platforms {
				steps = append(steps, step{what: "archive for " + p.String(), do: func() error { return r.archive(p) }})
			}
		case kind == "image" && len(linux) > 0:
			steps = append(steps, step{what: "container image", do: func() error { return r.image(linux) }})
		case kind != "image":
			for _, arch := range linux {
				steps = append(steps, step{what: kind + " for " + arch, do: func() error { return r.pack(kind, arch) }})
			}
		}
	}
	steps = append(steps, step{what: "checksums", do: r.sums})
	for i, s := range steps {
		fmt.Printf("%2d/%d %s", i+1, len(steps), s.what)
		began := time.Now()
		if err := s.do(); err != nil {
			fmt.Println()
			return fmt.Errorf("%s: %w", s.what, err)
		}
		fmt.Printf(", %.1f s\n", time.Since(began).Seconds())
	}
	return nil
}

func (r *release) binary(p platform) string {
	return filepath.Join(r.stage, p.os+"_"+p.arch, "tidewire")
}

// compile builds a statically linked binary for a platform.
func (r *release) compile(p platform, out string) error {
	if r.program != "" && p == (platform{runtime.GOOS, runtime.GOARCH}) {
		program, err := os.ReadFile(r.program)
		if err != nil {
			return err
		}
		if err := write(out, program); err != nil {
			return err
		}
		return os.Chmod(out, 0o755)
	}
	c := exec.Command("go", "build", "-trimpath", "-buildvcs=false", "-ldflags", "-s -w -X main.commit="+r.commit,
		"-o", out, "./cmd/tidewire")
	c.Dir = r.root
	c.Env = append(os.Environ(), "CGO_ENABLED=0", "GOOS="+p.os, "GOARCH="+p.arch,
		"GOAMD64=v1", "GOARM64=v8.0", "GOFLAGS=", "GOWORK=off")
	c.Stderr = os.Stderr
	return c.Run()
}

// output runs a program, and returns what it prints.
func output(program string, args ...string) ([]byte, error) {
	var stderr bytes.Buffer
	c := exec.Command(program, args...)
	c.Stderr = &stderr
	out, err := c.Output()
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w: %s", filepath.Base(program), strings.Join(args, " "), err, stderr.Bytes())
	}
	return out, nil
}

// ownVersion asks the program for its version.
func ownVersion(program string) (string, error) {
	out, err := output(program, "version", "--json")
	if err != nil {
		return "", err
	}
	var v struct{ Version string }
	return v.Version, json.Unmarshal(out, &v)
}

// sums writes SHA256SUMS, with the checksum of each finished file.
func (r *release) sums() error {
	files, err := os.ReadDir(r.out)
	if err != nil {
		return err
	}
	var sums strings.Builder
	for _, e := range files {
		f, err := os.Open(filepath.Join(r.out, e.Name()))
		if err != nil {
			return err
		}
		h := sha256.New()
		_, err = io.Copy(h, f)
		f.Close()
		if err != nil {
			return err
		}
		fmt.Fprintf(&sums, "%x  %s\n", h.Sum(nil), e.Name())
	}
	return os.WriteFile(filepath.Join(r.out, "SHA256SUMS"), []byte(sums.String()), 0o644)
}
