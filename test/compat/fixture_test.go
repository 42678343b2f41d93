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

// fixture is the files of a released build, unpacked, and the nodes of this build that run on them.
type fixture struct {
	t       *testing.T
	dir     string
	cluster harness.Cluster
	nats    string   // address of the first node for NATS clients
	env     []string // of the commands
	secure  bool     // the nodes use TLS
	member  bool     // a single node belongs to a cluster
	edition int      // see expected
}

func unpack(t *testing.T, name string) *fixture {
	t.Helper()
	f := &fixture{t: t, dir: harness.Dir(t)}
	f.env = []string{"XDG_CONFIG_HOME=" + f.dir}
	for archive := tar.NewReader(unzip(t, name+".tgz")); ; {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return f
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

// start runs a node on each data directory.
func (f *fixture) start(dirs []string, flags ...string) {
	f.t.Helper()
	var addresses, env []string
	for range dirs {
		addresses = append(addresses, harness.FreeAddress(f.t))
	}
	if len(dirs) > 1 || f.member {
		flags, env = append(flags, "--cluster-nodes", strings.Join(addresses, ",")), []string{"TIDEWIRE_CLUSTER_SECRET=only-for-these-test-fixtures"}
	}
	for i, dir := range dirs {
		nats := harness.FreeAddress(f.t)
		if i == 0 {
			f.nats = nats
		}
		own := []string{"--nats-listen", nats}
		if f.edition >= 2 {
			own = append(own, "--kafka-enabled", "--node-zone", fmt.Sprint("zone-", i+1))
		}
		f.cluster.Nodes = append(f.cluster.Nodes, harness.NewServer(f.t, harness.Config{Dir: filepath.Join(f.dir, dir), Address: addresses[i],
			Flags: append(own, flags...), Env: env, Manual: true}))
	}
	f.must(f.cluster.TryStart(f.cluster.Nodes...))
	f.env = append(f.env, "TIDEWIRE_SERVER="+f.cluster.Addresses())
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
	if !f.secure {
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

// exitCode runs a command of tidewire with more variables.
func (f *fixture) exitCode(env []string, args ...string) int {
	cmd := exec.CommandContext(harness.Context(f.t), harness.Binary(f.t, harness.Plain), args...)
	cmd.Dir, cmd.Env = f.dir, slices.Concat(os.Environ(), f.env, env)
	out, _ := cmd.CombinedOutput()
	f.t.Logf("%v: %s", args, out)
	return cmd.ProcessState.ExitCode()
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
