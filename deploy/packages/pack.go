package main

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/goreleaser/nfpm/v2"
	_ "github.com/goreleaser/nfpm/v2/deb"
	_ "github.com/goreleaser/nfpm/v2/rpm"
)

const maintainer = "Tidewire <tidewire@users.noreply.github.com>"

// archive writes tidewire_VERSION_OS_ARCH.tar.gz, with one directory of that name in it.
func (r *release) archive(p platform) error {
	name := "tidewire_" + r.version + "_" + p.os + "_" + p.arch
	f, err := os.Create(filepath.Join(r.out, name+".tar.gz"))
	if err != nil {
		return err
	}
	z, _ := gzip.NewWriterLevel(f, gzip.BestCompression)
	t := tar.NewWriter(z)
	err = t.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: name + "/", Mode: 0o755, ModTime: r.time})
	type file struct {
		from, to string
		mode     int64
	}
	files := []file{
		{from: r.binary(p), to: "tidewire", mode: 0o755},
		{from: filepath.Join(r.root, "LICENSE"), to: "LICENSE", mode: 0o644},
		{from: r.shared("copyright"), to: "LICENSES-OF-LIBRARIES", mode: 0o644},
		{from: r.shared("completions/tidewire.bash"), to: "completions/tidewire.bash", mode: 0o644},
		{from: r.shared("completions/_tidewire"), to: "completions/_tidewire", mode: 0o644},
		{from: r.shared("completions/tidewire.fish"), to: "completions/tidewire.fish", mode: 0o644},
	}
	for _, path := range r.sources {
		files = append(files, file{from: r.shared(path), to: path, mode: 0o644})
	}
	for _, file := range files {
		if err == nil {
			err = r.add(t, file.from, name+"/"+file.to, file.mode)
		}
	}
	return errors.Join(err, t.Close(), z.Close(), f.Close())
}

// add copies the file from into the archive, under the name to and with the time of the release.
func (r *release) add(t *tar.Writer, from, to string, mode int64) error {
	f, err := os.Open(from)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err == nil {
		err = t.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: to, Mode: mode, Size: info.Size(), ModTime: r.time})
	}
	if err == nil {
		_, err = io.Copy(t, f)
	}
	return err
}

// pack writes tidewire_VERSION_ARCH.deb or .rpm, as nfpm.yaml describes it.
func (r *release) pack(format, arch string) error {
	here := filepath.Join(r.root, "deploy/packages")
	text, err := os.ReadFile(filepath.Join(here, "nfpm.yaml"))
	if err != nil {
		return err
	}
	variables := map[string]string{
		"ARCH":       arch,
		"VERSION":    r.version,
		"MAINTAINER": maintainer,
		"STAGE":      r.stage,
		"DEPLOY":     filepath.Dir(here),
	}
	config, err := nfpm.Parse(strings.NewReader(os.Expand(string(text), func(name string) string {
		return variables[name]
	})))
	if err != nil {
		return err
	}
	info, err := config.Get(format)
	if err != nil {
		return err
	}
	info.MTime = r.time
	if r.quick {
		info.Deb.Compression = "gzip"
		info.RPM.Compression = "gzip"
	}
	info = nfpm.WithDefaults(info)
	if err := nfpm.PrepareForPackager(info, format); err != nil {
		return err
	}
	packager, err := nfpm.Get(format)
	if err != nil {
		return err
	}
	f, err := os.Create(filepath.Join(r.out, strings.Join([]string{"tidewire", r.version, arch}, "_")+"."+format))
	if err != nil {
		return err
	}
	return errors.Join(packager.Package(info, f), f.Close())
}
