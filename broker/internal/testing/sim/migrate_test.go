//go:build sim

package sim

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/broker/internal/peer"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth/ca"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/testing/crashfs"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/proto/wire"
)

type oldRecord struct {
	Stream    string
	Partition uint32
	Offset    uint64
	Value     string
	Time      time.Time
}

// addOldMachines adds machines with the disks of a stored cluster, and starts none. The result checks the migrated cluster.
func (w *world) addOldMachines(stored string) (check func()) {
	images := map[string]Image{"node1": {crashfs.New(), votes{}}, "node2": {crashfs.New(), votes{}}, "node3": {crashfs.New(), votes{}}}
	var expected struct{ Records []oldRecord }
	file := must(os.Open("../../../../test/compat/testdata/" + stored + ".tgz"))
	defer file.Close()
	for archive := tar.NewReader(must(gzip.NewReader(file))); ; {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		w.ok(err, "unpack")
		folder, name, _ := strings.Cut(h.Name, "/")
		image, ofNode := images[folder]
		switch {
		case h.Name == "expected.json":
			w.ok(json.NewDecoder(archive).Decode(&expected), "decode")
		case !ofNode || name == "" || name == "lock" || name == "reserve":
		case h.Typeflag == tar.TypeDir:
			w.ok(errors.Join(image.files.MkdirAll(path.Clean(name)), image.files.SyncDir(path.Dir(path.Clean(name)))), "mkdir")
		case path.Ext(name) == ".db":
			contents := must(io.ReadAll(archive))
			image.votes[name] = voteFile{contents, contents}
		default:
			image.files.WriteFile(name, must(io.ReadAll(archive)))
		}
	}
	objects := w.t.TempDir()
	w.configure = func(_ *machine, c *env.Config) { c.TieringStore = objects }
	w.net.SetLink(w.link)
	for _, folder := range []string{"node1", "node2", "node3"} {
		m := w.addMachine()
		m.disk.Restore(images[folder])
		m.skew = time.Until(expected.Records[0].Time) + time.Minute
	}
	orders := slices.DeleteFunc(expected.Records, func(r oldRecord) bool { return r.Stream != "orders" })
	return func() { w.checkMigrated(orders) }
}

// checkMigrated checks that the cluster has the records of a stream, and has imported the consumers.
func (w *world) checkMigrated(records []oldRecord) {
	w.t.Helper()
	w.until("the consumers are imported", func() bool { return len(w.leadersCatalog().Consumers.Named("billing")) == 1 })
	c := w.connect()
	ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
	defer cancel()
	page := new(client.Fetched)
	for _, want := range records {
		if len(page.Records) == 0 {
			var err error
			page, err = c.Fetch(ctx, want.Stream, want.Partition, client.FromOffset(want.Offset), client.Linearizable())
			if err != nil {
				w.t.Fatalf("%v: %v", err, w.partitionSettled(w.leadersCatalog().Stream(want.Stream), int(want.Partition)))
			}
		}
		if got := page.Records[0]; got.Offset != want.Offset || string(got.Value) != want.Value {
			w.t.Fatalf("offset %d has %q, want %+v", got.Offset, got.Value, want)
		}
		page.Records = page.Records[1:]
	}
}

// Alone, a node waits, and leaves its disk to the old build. A majority is enough, and the last node follows later.
func TestMigrationNeedsAMajority(t *testing.T) {
	w := newWorld(t)
	check := w.addOldMachines("d28cc50-three-killed")
	first, second, last := w.machines[0], w.machines[1], w.machines[2]
	first.start()
	time.Sleep(time.Minute)
	if first.node() != nil || first.isMigrated() {
		t.Fatal("a node has migrated alone")
	}
	second.start()
	w.await("start", patience, first.started)
	w.await("start", patience, second.started)
	w.staysAtFloor(fmt.Sprintf("node %d does not answer", last.identity().Node))
	check()

	last.start()
	w.await("start", patience, w.complete)
	w.checkFormat(catalog.NewestFormat)
	check()
}

func (m *machine) identity() (id env.Identity) {
	m.w.ok(json.Unmarshal(m.disk.Files().ReadFile(disk.IdentityFile), &id), "decode")
	return id
}

func (m *machine) isMigrated() bool { return m.identity().Format >= 3 }

// With TLS, nodes migrate together too. Meanwhile, the certificate of a client does not pass for that of a node.
func TestMigrationWithTLS(t *testing.T) {
	w := newWorld(t)
	check := w.addOldMachines("d28cc50-three-killed")
	authority := must(ca.Init(t.TempDir()))
	configure := w.configure
	w.configure = func(m *machine, c *env.Config) {
		configure(m, c)
		c.Secret = ""
		c.Certs = t.TempDir()
		w.ok(authority.WriteNode(c.Certs, "node", []string{m.ip.String()}), "certificate")
	}
	w.clientProof = func() []client.Option { return []client.Option{client.WithCertificates(authority.Dir())} }

	first := w.machines[0]
	first.start()
	time.Sleep(5 * time.Second)
	config := must(creds.Open(authority.Dir(), creds.Client)).ClientConfig(first.ip.String(), creds.ProtocolPeer)
	conn := tls.Client(must(w.newHost().DialContext(w.ctx, first.address())), config)
	defer conn.Close()
	_, err := peer.DialHandshake(conn, string(authority.Secret()), w.machines[1].claim())
	if !strings.Contains(fmt.Sprint(err), peer.ErrNotPeer.Message) {
		t.Errorf("a client that calls as a node gets %v", err)
	}

	w.heal()
	w.await("start", patience, w.complete)
	w.checkFormat(catalog.NewestFormat)
	check()
}

// claim returns what the node would say about itself after its next start.
func (m *machine) claim() peer.Claim {
	id := m.identity()
	return peer.Claim{
		Cluster: id.ClusterHex, Node: id.Node, Incarnation: id.Incarnation,
		Boot: 100, Run: "next", Address: m.address(), Purpose: "raft",
	}
}

// A node that waits to migrate exits if a node of 0.2.0 calls it. Its old build can still use the disk.
func TestOldNodeEndsMigration(t *testing.T) {
	w := newWorld(t)
	check := w.addOldMachines("d28cc50-three-stopped")
	m := w.machines[0]
	before := m.identityAndPartitions()
	var exit error
	m.mayExit = func(err error) bool {
		exit = err
		m.staysDown = true
		return true
	}
	m.start()
	time.Sleep(5 * time.Second)

	conn := oldNodeConn{must(w.newHost().DialContext(w.ctx, m.address()))}
	defer conn.Close()
	_, err := peer.DialHandshake(conn, clusterSecret, w.machines[1].claim())
	if refusal, ok := errors.AsType[*wire.Error](err); !ok || refusal.Bits&wire.ErrorRetriable == 0 {
		t.Errorf("the old node gets %v, want a refusal that lets it continue", err)
	}
	w.catch("exit", 5*time.Second, 100*time.Millisecond, func() bool { return exit != nil })
	if e, ok := errors.AsType[*env.ClusterError](exit); !ok || e.Id != explain.ClusterTooOld {
		t.Errorf("the node exits with %#v, want %v", exit, explain.ClusterTooOld)
	}
	if !maps.Equal(m.identityAndPartitions(), before) {
		t.Error("the node has changed its identity file or a partition")
	}

	m.mayExit = isDiskError
	m.staysDown = false
	w.heal()
	w.await("start", patience, w.complete)
	check()
}

// oldNodeConn names version 0.2.0 in the HELLO that is written to it.
type oldNodeConn struct{ net.Conn }

func (c oldNodeConn) Write(b []byte) (int, error) {
	frame, isHello := bytes.CutPrefix(b, []byte(wire.Magic))
	if !isHello {
		return c.Conn.Write(b)
	}
	var hello wire.Hello
	if err := hello.Decode(frame[wire.HeaderBytes:]); err != nil {
		return 0, err
	}
	hello.Client = "tidewire/0.2.0"
	_, err := c.Conn.Write(hello.AppendTo([]byte(wire.Magic), 0))
	return len(b), err
}

// identityAndPartitions returns the contents of these files, by name.
func (m *machine) identityAndPartitions() map[string]string {
	contents := make(map[string]string)
	for _, name := range m.disk.Files().Files() {
		if name == disk.IdentityFile || strings.HasPrefix(name, "partitions/") {
			contents[name] = string(m.disk.Files().ReadFile(name))
		}
	}
	return contents
}

// The crash hits one node of a bare majority, at each step until both have replayed their write-ahead logs and migrated.
func TestCrashInMigration(t *testing.T) {
	atEveryStep(t, func(p *crashPoint) {
		check := p.addOldMachines("d28cc50-three-killed")
		victim, other := p.machines[0], p.machines[1]
		crashed := victim.crashAtStep(p.step, p.powerOff)
		victim.start()
		other.start()
		p.catch("migration", patience, time.Millisecond, func() bool { return crashed() || victim.isMigrated() && other.isMigrated() })
		p.reached = crashed()
		victim.repair()
		victim.start()
		p.until("the node has started, or has found a torn write", func() bool { return victim.catalogTorn || victim.node() != nil })
		if victim.catalogTorn { // it may have acknowledged that write, so it waits for the third node, as at any start
			p.heal()
			p.await("start", patience, p.complete)
			p.checkFormat(catalog.NewestFormat)
		} else {
			p.await("start", patience, other.started)
			p.checkFormat(catalog.FloorFormat)
		}
		check()
	})
}
