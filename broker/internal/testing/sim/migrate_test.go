//go:build sim

package sim

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/disk"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/testing/crashfs"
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
	w.staysAtFloor("its version of Tidewire is too old")
	check()

	last.start()
	w.await("start", patience, w.complete)
	w.checkFormat(catalog.NewestFormat)
	check()
}

func (m *machine) isMigrated() bool {
	var id env.Identity
	m.w.ok(json.Unmarshal(m.disk.Files().ReadFile(disk.IdentityFile), &id), "decode")
	return id.Format >= 3
}

// The crash hits one node of a bare majority, at each step until both have migrated. The disks need no replay of
// their write-ahead logs: after a power cut in that, a replica may wait for the third node.
func TestCrashInMigration(t *testing.T) {
	atEveryStep(t, func(p *crashPoint) {
		check := p.addOldMachines("d28cc50-three-stopped")
		victim, other := p.machines[0], p.machines[1]
		crashed := victim.crashAtStep(p.step, p.powerOff)
		victim.start()
		other.start()
		p.catch("migration", patience, time.Millisecond, func() bool { return crashed() || victim.isMigrated() && other.isMigrated() })
		p.reached = crashed()
		victim.repair()
		victim.start()
		p.await("start", patience, victim.started)
		p.await("start", patience, other.started)
		p.checkFormat(catalog.FloorFormat)
		check()
	})
}
