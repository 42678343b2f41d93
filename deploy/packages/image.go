package main

import (
	"archive/tar"
	"archive/zip"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"golang.org/x/crypto/x509roots/fallback/bundle"
)

// image builds tidewire_VERSION_image.tar, the container image for all architectures in OCI format. It first writes the
// build context of deploy/image/Dockerfile: the common files, and the binary of each architecture.
func (r *release) image(architectures []string) error {
	context := filepath.Join(r.stage, "image")
	if err := r.imageFiles(filepath.Join(context, "files")); err != nil {
		return err
	}
	for _, arch := range architectures {
		program := filepath.Join(context, arch, "usr/local/bin/tidewire")
		if err := os.MkdirAll(filepath.Dir(program), 0o755); err != nil {
			return err
		}
		if err := os.Link(r.binary(platform{"linux", arch}), program); err != nil {
			return err
		}
	}
	if _, err := exec.LookPath("buildah"); err != nil {
		fmt.Print(": left out, because buildah is not installed")
		return nil
	}
	layout := filepath.Join(r.stage, "layout")
	c := exec.Command(filepath.Join(r.root, "deploy/image/build.sh"), context, strings.Join(architectures, ","),
		r.version, layout)
	if out, err := c.CombinedOutput(); err != nil {
		return fmt.Errorf("%w\n%s", err, out)
	}
	f, err := os.Create(filepath.Join(r.out, "tidewire_"+r.version+"_image.tar"))
	if err != nil {
		return err
	}
	t := tar.NewWriter(f)
	err = filepath.WalkDir(layout, func(path string, d fs.DirEntry, err error) error { // in the order of the names
		if err != nil || d.IsDir() {
			return err
		}
		name, _ := filepath.Rel(layout, path)
		return r.add(t, path, filepath.ToSlash(name), 0o644)
	})
	return errors.Join(err, t.Close(), f.Close())
}

// imageFiles writes what an empty base image lacks: root certificates, users and time zones. It adds the licences and
// the manual.
func (r *release) imageFiles(dir string) error {
	var roots strings.Builder
	for root := range bundle.Roots() {
		if root.Constraint == nil { // a PEM file cannot express constraints, so roots that have them are left out
			if err := pem.Encode(&roots, &pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate}); err != nil {
				return err
			}
		}
	}
	licences, err := os.ReadFile(r.shared("copyright"))
	if err != nil {
		return err
	}
	for name, text := range map[string]string{
		"etc/ssl/certs/ca-certificates.crt": roots.String(),
		"etc/passwd":                        "root:x:0:0:root:/:/sbin/nologin\ntidewire:x:65532:65532:Tidewire:/:/sbin/nologin\n",
		"etc/group":                         "root:x:0:\ntidewire:x:65532:\n",
		"usr/share/doc/tidewire/copyright":  string(licences),
	} {
		if err := write(filepath.Join(dir, name), []byte(text)); err != nil {
			return err
		}
	}
	for _, path := range r.sources {
		text, err := os.ReadFile(r.shared(path))
		if err == nil && inManual(path) {
			err = write(filepath.Join(dir, "usr/share/doc/tidewire", path), text)
		}
		if err != nil {
			return err
		}
	}
	goroot, err := output("go", "env", "GOROOT")
	if err != nil {
		return err
	}
	zones, err := zip.OpenReader(filepath.Join(strings.TrimSpace(string(goroot)), "lib/time/zoneinfo.zip"))
	if err != nil {
		return err
	}
	defer zones.Close()
	for _, zone := range zones.File {
		if strings.HasSuffix(zone.Name, "/") {
			continue
		}
		f, err := zone.Open()
		if err != nil {
			return err
		}
		text, err := io.ReadAll(f)
		f.Close()
		if err == nil {
			err = write(filepath.Join(dir, "usr/share/zoneinfo", filepath.FromSlash(zone.Name)), text)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
