package compat

import (
	"archive/tar"
	"compress/gzip"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

// fixture is an archive of testdata, unpacked, and the nodes of this build that run on its files.
type fixture struct {
	t       *testing.T
	kind    string // the name of the archive, without its release
	dir     string
	want    expected
	env     []string // of the commands
	cluster harness.Cluster
	nats    map[*harness.Server]string // addresses for NATS clients

	// survivor is true after the test has run `cluster recover`. The partitions have then skipped offsets.
	survivor bool
}

// archives returns the names of the archives that match the patterns.
func archives(patterns ...string) (names []string) {
	for _, pattern := range patterns {
		paths, _ := filepath.Glob(filepath.Join("testdata", pattern+".tgz")) // only a bad pattern is an error
		for _, path := range paths {
			names = append(names, strings.TrimSuffix(filepath.Base(path), ".tgz"))
		}
	}
	return names
}

func without(all, some []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(name string) bool { return slices.Contains(some, name) })
}

// forEach runs a subtest on each of the named archives.
func forEach(t *testing.T, names []string, test func(*fixture)) {
	t.Parallel()
	if len(names) == 0 {
		t.Fatal("there are no archives")
	}
	for _, name := range names {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(unpack(t, name))
		})
	}
}

func unpack(t *testing.T, name string) *fixture {
	t.Helper()
	f := &fixture{t: t, dir: harness.Dir(t)}
	_, f.kind, _ = strings.Cut(name, "-")
	f.extract(filepath.Join("testdata", name+".tgz"))
	f.env = []string{"XDG_CONFIG_HOME=" + f.dir}
	if f.secure() {
		f.env = append(f.env, "TIDEWIRE_CERTS=certs/admin")
	}
	text, err := os.ReadFile(filepath.Join(f.dir, "expected.json"))
	if errors.Is(err, fs.ErrNotExist) {
		return f
	}
	f.must(err)
	f.must(json.Unmarshal(text, &f.want))
	return f
}

func (f *fixture) extract(path string) {
	file, err := os.Open(path)
	f.must(err)
	defer file.Close()
	unzipped, err := gzip.NewReader(file)
	f.must(err)
	archive := tar.NewReader(unzipped)
	for {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		f.must(err)
		path := filepath.Join(f.dir, h.Name)
		if h.Typeflag == tar.TypeDir {
			f.must(os.MkdirAll(path, 0o700))
			continue
		}
		contents, err := io.ReadAll(archive)
		f.must(err)
		f.must(os.WriteFile(path, contents, h.FileInfo().Mode()))
	}
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// secure reports whether the nodes use TLS.
func (f *fixture) secure() bool { return f.kind == "secure" }

// restored reports whether the data come from a backup.
func (f *fixture) restored() bool { return f.kind == "backup" }

// dataDirs returns the names of the data directories. That of a backup does not exist yet.
func (f *fixture) dataDirs() []string {
	switch {
	case f.kind == "clean" || f.kind == "killed":
		return []string{"d"}
	case f.has("node3") && !f.survivor:
		return []string{"node1", "node2", "node3"}
	}
	return []string{"node1"}
}

func (f *fixture) has(name string) bool {
	_, err := os.Stat(filepath.Join(f.dir, name))
	return err == nil
}

// eachFile calls visit for each file below a directory.
func (f *fixture) eachFile(dir string, visit func(path string, contents []byte)) {
	f.must(filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		contents, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		visit(path, contents)
		return nil
	}))
}

// prepare makes a node for each data directory, and starts none. The nodes get other addresses than they remember.
func (f *fixture) prepare(flags ...string) {
	var addresses, env []string
	for range f.dataDirs() {
		addresses = append(addresses, harness.FreeAddress(f.t))
	}
	flags = append(flags, "--tiering-store", filepath.Join(f.dir, "store"), "--kafka-enabled",
		"--storage-segment-bytes", "2MiB", "--storage-pool-bytes", "1MiB")
	if f.has("node3") || f.kind == "recovered" {
		flags = append(flags, "--cluster-nodes", strings.Join(addresses, ","))
		env = []string{"TIDEWIRE_CLUSTER_SECRET=only-for-these-test-fixtures"}
	}
	if f.secure() {
		flags = append(flags, "--certs", filepath.Join(f.dir, "certs/node"))
	}
	f.nats = make(map[*harness.Server]string)
	for i, dir := range f.dataDirs() {
		nats := harness.FreeAddress(f.t)
		node := harness.NewServer(f.t, harness.Config{
			Dir:     filepath.Join(f.dir, dir),
			Address: addresses[i],
			Flags:   append([]string{"--nats-listen", nats, "--node-zone", fmt.Sprint("zone-", i+1)}, flags...),
			Env:     env,
			Manual:  true,
		})
		f.cluster.Nodes = append(f.cluster.Nodes, node)
		f.nats[node] = nats
	}
	f.env = append(f.env, "TIDEWIRE_SERVER="+f.cluster.Addresses())
}

// start starts nodes at the same time, and waits until they are ready.
func (f *fixture) start(nodes ...*harness.Server) {
	f.t.Helper()
	f.must(f.cluster.TryStart(nodes...))
}

func (f *fixture) running() []*harness.Server {
	return slices.DeleteFunc(slices.Clone(f.cluster.Nodes), func(s *harness.Server) bool { return !s.Running() })
}

// await waits until a condition holds. The test fails if that takes too long.
func (f *fixture) await(what string, holds func() bool) {
	f.t.Helper()
	deadline := time.Now().Add(harness.Timeout)
	tick := time.Tick(100 * time.Millisecond)
	for !holds() {
		if now := <-tick; now.After(deadline) {
			f.t.Fatalf("not within %v: %s", harness.Timeout, what)
		}
	}
}

// dial opens a connection that ends with the test.
func (f *fixture) dial(address string) net.Conn {
	conn, err := net.Dial("tcp", address)
	f.must(err)
	f.t.Cleanup(func() { conn.Close() })
	f.must(conn.SetDeadline(time.Now().Add(harness.Timeout)))
	return conn
}

// secured starts TLS as the administrator, if the nodes use it.
func (f *fixture) secured(conn net.Conn) net.Conn {
	if !f.secure() {
		return conn
	}
	dir := filepath.Join(f.dir, "certs/admin")
	cert, err := tls.LoadX509KeyPair(filepath.Join(dir, "client.crt"), filepath.Join(dir, "client.key"))
	f.must(err)
	ca, err := os.ReadFile(filepath.Join(dir, "ca.crt"))
	f.must(err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	return tls.Client(conn, &tls.Config{Certificates: []tls.Certificate{cert}, RootCAs: roots, ServerName: "127.0.0.1"})
}

// run runs a command of tidewire, which must succeed, and returns its output.
func (f *fixture) run(args ...string) string {
	f.t.Helper()
	return harness.Command{Dir: f.dir, Env: f.env, Args: append([]string{harness.Binary(f.t, harness.Plain)}, args...)}.Run(f.t)
}

// try runs a command of tidewire that may fail, with more variables. It returns the output and the exit code.
func (f *fixture) try(env []string, args ...string) (string, int) {
	cmd := exec.CommandContext(harness.Context(f.t), harness.Binary(f.t, harness.Plain), args...)
	cmd.Dir = f.dir
	cmd.Env = slices.Concat(os.Environ(), f.env, env)
	var said strings.Builder
	cmd.Stderr = &said
	out, err := cmd.Output()
	if err != nil {
		f.t.Logf("%v: %v: %s", args, err, &said)
	}
	return string(out), cmd.ProcessState.ExitCode()
}

// exitCode is try without the output.
func (f *fixture) exitCode(env []string, args ...string) int {
	_, code := f.try(env, args...)
	return code
}

// decode runs a command with --json.
func decode[T any](f *fixture, args ...string) (v T) {
	f.t.Helper()
	f.must(json.Unmarshal([]byte(f.run(append(args, "--json")...)), &v))
	return v
}

func (f *fixture) same(what string, got, want any) {
	f.t.Helper()
	if reflect.DeepEqual(got, want) {
		return
	}
	g, w := reflect.ValueOf(got), reflect.ValueOf(want)
	for i := 0; g.Kind() == reflect.Slice && i < min(g.Len(), w.Len()); i++ {
		if !reflect.DeepEqual(g.Index(i).Interface(), w.Index(i).Interface()) {
			f.t.Errorf("%s: number %d is %.100v, want %.100v", what, i, g.Index(i), w.Index(i))
			return
		}
	}
	if g.Kind() == reflect.Slice {
		f.t.Errorf("%s: there are %d, want %d", what, g.Len(), w.Len())
		return
	}
	f.t.Errorf("%s: got %v, want %v", what, got, want)
}
