package main

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"debug/buildinfo"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"

	cdx "github.com/CycloneDX/cyclonedx-go"
	"github.com/google/licensecheck"
)

// shared returns the path of a staged file that is the same on every platform.
func (r *release) shared(name string) string { return filepath.Join(r.stage, "shared", name) }

// describe generates the files that are the same on every platform: shell completions, the example configuration, manual
// pages, changelogs, licences and the SBOM. It runs the tidewire binary for the first three.
func (r *release) describe() error {
	here := platform{runtime.GOOS, runtime.GOARCH}
	program := r.binary(here)
	if !slices.Contains(r.platforms, here) {
		program = filepath.Join(r.stage, "here", "tidewire")
		if err := r.compile(here, program); err != nil {
			return err
		}
	}
	var err error
	r.version, err = ownVersion(program)
	if err != nil {
		return err
	}
	for name, args := range map[string][]string{
		"completions/tidewire.bash": {"completion", "bash"},
		"completions/_tidewire":     {"completion", "zsh"},
		"completions/tidewire.fish": {"completion", "fish"},
		"every-setting.yaml":        {"config", "example"},
	} {
		text, err := output(program, args...)
		if err == nil {
			err = write(r.shared(name), text)
		}
		if err != nil {
			return err
		}
	}
	if _, err := output(program, "man", r.shared("man")); err != nil {
		return err
	}
	pages, err := filepath.Glob(r.shared("man/*.1"))
	if err != nil {
		return err
	}
	for _, page := range pages {
		text, err := os.ReadFile(page)
		if err == nil {
			err = writePacked(page+".gz", text)
		}
		if err != nil {
			return err
		}
	}
	changes, err := os.ReadFile(filepath.Join(r.root, "CHANGELOG.md"))
	if err != nil {
		return err
	}
	if err := writePacked(r.shared("changelog.gz"), changes); err != nil {
		return err
	}
	debian := fmt.Sprintf("tidewire (%s-1) stable; urgency=medium\n\n  * See changelog.gz.\n\n -- %s  %s\n",
		r.version, maintainer, r.time.Format(time.RFC1123Z))
	if err := writePacked(r.shared("changelog.Debian.gz"), []byte(debian)); err != nil {
		return err
	}
	libraries, err := r.libraries()
	if err != nil {
		return err
	}
	if err := r.licences(libraries); err != nil {
		return err
	}
	return r.bom(libraries)
}

// copySources copies the manual and the descriptions of the gRPC services. They keep their paths, because they refer to
// each other by these.
func (r *release) copySources() error {
	source := os.DirFS(r.root)
	for _, pattern := range []string{"proto/*/*/*.proto", "*.md", "docs/*.*", "docs/*/*.md", "docs/examples/*/[a-z]*.*"} {
		found, _ := fs.Glob(source, pattern) // fails only for a bad pattern
		r.sources = append(r.sources, found...)
	}
	for _, path := range r.sources {
		text, err := fs.ReadFile(source, path)
		if strings.HasSuffix(path, ".md") {
			text = r.withoutSourceLinks(path, text)
		}
		if err == nil {
			err = write(r.shared(path), text)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

var relativeLink = regexp.MustCompile(`\[([^][]+)\]\(([^)#: ]+)(#[^)]*)?\)`)

// withoutSourceLinks replaces each link to a file outside the manual with its path in the source.
func (r *release) withoutSourceLinks(page string, text []byte) []byte {
	return relativeLink.ReplaceAllFunc(text, func(link []byte) []byte {
		parts := relativeLink.FindSubmatch(link)
		target := filepath.Join(filepath.Dir(page), string(parts[2]))
		_, missing := os.Stat(filepath.Join(r.root, target)) // Go code may look like a link
		if missing != nil || inManual(target) {
			return link
		}
		return fmt.Appendf(nil, "%s (in the source: `%s`)", parts[1], target)
	})
}

// inManual reports whether a path is part of the manual: everything in docs, and the Markdown files at the root.
func inManual(path string) bool {
	isRootPage := filepath.Dir(path) == "." && strings.HasSuffix(path, ".md")
	return strings.HasPrefix(path, "docs/") || isRootPage
}

func write(name string, text []byte) error {
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}
	return os.WriteFile(name, text, 0o644)
}

// writePacked writes text with gzip.
func writePacked(name string, text []byte) error {
	var packed bytes.Buffer
	z, _ := gzip.NewWriterLevel(&packed, gzip.BestCompression)
	_, err := z.Write(text)
	if err := errors.Join(err, z.Close()); err != nil {
		return err
	}
	return write(name, packed.Bytes())
}

// library is a module inside the program.
type library struct {
	Path, Version string
	Dir           string   // of its source on this machine
	licence       string   // the text of its licence and notices
	ids           []string // SPDX ids of its licences
}

// libraries lists the modules inside the programs of all platforms, and the standard library.
func (r *release) libraries() ([]*library, error) {
	found := make(map[string]*library)
	goVersion := ""
	for _, p := range r.platforms {
		info, err := buildinfo.ReadFile(r.binary(p))
		if err != nil {
			return nil, err
		}
		goVersion = info.GoVersion
		for _, m := range info.Deps {
			if m.Replace != nil {
				m = m.Replace
			}
			found[m.Path+"@"+m.Version] = &library{Path: m.Path, Version: m.Version}
		}
	}
	c := exec.Command("go", append([]string{"mod", "download", "-json"}, slices.Sorted(maps.Keys(found))...)...)
	c.Dir = r.root
	c.Stderr = os.Stderr
	out, err := c.Output()
	if err != nil {
		return nil, fmt.Errorf("go mod download: %w", err)
	}
	var all []*library
	d := json.NewDecoder(bytes.NewReader(out))
	for {
		l := &library{}
		if err := d.Decode(l); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return nil, err
		}
		all = append(all, l)
	}
	goroot, err := output("go", "env", "GOROOT")
	if err != nil {
		return nil, err
	}
	all = append(all, &library{
		Path:    "std",
		Version: strings.TrimPrefix(goVersion, "go"),
		Dir:     strings.TrimSpace(string(goroot)),
	})
	slices.SortFunc(all, func(a, b *library) int { return cmp.Compare(a.Path, b.Path) })
	for _, l := range all {
		if err := l.read(); err != nil {
			return nil, err
		}
	}
	return all, nil
}

var licenceFile = regexp.MustCompile(`(?i)^(un)?(licen[cs]e|copying|notice)`)

// read collects the library's licence texts from its directory, and identifies their SPDX ids.
func (l *library) read() error {
	files, err := os.ReadDir(l.Dir)
	if err != nil {
		return err
	}
	for _, f := range files {
		if f.IsDir() || !licenceFile.MatchString(f.Name()) {
			continue
		}
		text, err := os.ReadFile(filepath.Join(l.Dir, f.Name()))
		if err != nil {
			return err
		}
		l.licence += strings.TrimSpace(string(text)) + "\n\n"
		for _, m := range licensecheck.Scan(text).Match {
			if !m.IsURL && !slices.Contains(l.ids, m.ID) {
				l.ids = append(l.ids, m.ID)
			}
		}
	}
	if l.licence == "" {
		return fmt.Errorf("%s %s has no licence", l.Path, l.Version)
	}
	return nil
}

// licences writes the file copyright, with all licence texts that must be distributed with the binary.
func (r *release) licences(libraries []*library) error {
	own, err := os.ReadFile(filepath.Join(r.root, "LICENSE"))
	if err != nil {
		return err
	}
	var b strings.Builder
	fmt.Fprintf(&b, "Tidewire %s\n\n%s\n\nThe program contains the following libraries.\n\n",
		r.version, strings.TrimSpace(string(own)))
	for _, l := range libraries {
		fmt.Fprintf(&b, "%s\n%s %s\nSource: https://pkg.go.dev/%s\n\n%s",
			strings.Repeat("=", 80), l.Path, l.Version, l.Path, l.licence)
	}
	console, err := os.ReadFile(filepath.Join(r.root, "broker/internal/frontend/console/dist/licences.txt"))
	if err != nil {
		return err
	}
	return write(r.shared("copyright"), append([]byte(b.String()), console...))
}

// consolePackage is an npm package inside the console, as package-lock.json describes it.
type consolePackage struct {
	Version, License string
	Dev              bool // only builds or tests the console
}

// consolePackages returns the npm packages inside the console, by their directories in node_modules.
func (r *release) consolePackages() (map[string]consolePackage, error) {
	text, err := os.ReadFile(filepath.Join(r.root, "broker/internal/frontend/console/ui/package-lock.json"))
	if err != nil {
		return nil, err
	}
	var lock struct{ Packages map[string]consolePackage }
	if err := json.Unmarshal(text, &lock); err != nil {
		return nil, fmt.Errorf("package-lock.json of the console: %w", err)
	}
	// "" is the console itself.
	maps.DeleteFunc(lock.Packages, func(dir string, p consolePackage) bool { return dir == "" || p.Dev })
	return lock.Packages, nil
}

// bom writes the software bill of materials (SBOM) in the CycloneDX format, which vulnerability scanners read.
func (r *release) bom(libraries []*library) error {
	component := func(kind cdx.ComponentType, ecosystem, path, version string, ids []string) cdx.Component {
		purl := "pkg:" + ecosystem + "/" + strings.ReplaceAll(path, "@", "%40") + "@" + strings.ReplaceAll(version,
			"+", "%2B")
		c := cdx.Component{BOMRef: purl, Type: kind, Name: path, Version: version, PackageURL: purl}
		if len(ids) > 0 {
			list := cdx.Licenses{}
			for _, id := range ids {
				list = append(list, cdx.LicenseChoice{License: &cdx.License{ID: id}})
			}
			c.Licenses = &list
		}
		return c
	}
	self := component(cdx.ComponentTypeApplication, "golang", "github.com/tidewire/tidewire",
		"v"+r.version, []string{"Apache-2.0"})
	var inside []cdx.Component
	for _, l := range libraries {
		inside = append(inside, component(cdx.ComponentTypeLibrary, "golang", l.Path, l.Version, l.ids))
	}
	console, err := r.consolePackages()
	if err != nil {
		return err
	}
	for _, dir := range slices.Sorted(maps.Keys(console)) {
		p := console[dir]
		names := strings.Split(dir, "node_modules/")
		if p.License == "" {
			return fmt.Errorf("%s of the console has no licence", dir)
		}
		inside = append(inside,
			component(cdx.ComponentTypeLibrary, "npm", names[len(names)-1], p.Version, []string{p.License}))
	}
	var refs []string
	for _, c := range inside {
		refs = append(refs, c.BOMRef)
	}
	b := cdx.NewBOM()
	b.Metadata = &cdx.Metadata{Timestamp: r.time.Format("2006-01-02T15:04:05Z"), Component: &self}
	b.Components = &inside
	b.Dependencies = &[]cdx.Dependency{{Ref: self.BOMRef, Dependencies: &refs}}
	f, err := os.Create(filepath.Join(r.out, "tidewire_"+r.version+"_sbom.cdx.json"))
	if err != nil {
		return err
	}
	if err := cdx.NewBOMEncoder(f, cdx.BOMFileFormatJSON).SetPretty(true).EncodeVersion(b, cdx.SpecVersion1_6); err != nil {
		return errors.Join(err, f.Close())
	}
	return f.Close()
}
