package node_test

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/disk"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestStartRefused(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	if err := Refused(t, env.Config{Address: taken.Addr().String(), DataDir: t.TempDir()}); !errors.Is(err, syscall.EADDRINUSE) {
		t.Errorf("port in use: %v", err)
	}
	if err := Refused(t, env.Config{Address: "0.0.0.0:0", DataDir: t.TempDir()}); !strings.Contains(err.Error(), "insecure") {
		t.Errorf("open address: %v", err)
	}
	if err := Refused(t, env.Config{Address: "nonsense", InFlightBytes: 1}); !strings.Contains(err.Error(), "nonsense") ||
		!strings.Contains(err.Error(), "data directory") || !strings.Contains(err.Error(), "in flight") {
		t.Errorf("not every bad field was named: %v", err)
	}
}

func TestDataDirRefused(t *testing.T) {
	write := func(dir, name, content string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o640); err != nil {
			t.Fatal(err)
		}
	}
	for name, tc := range map[string]struct {
		file, content, want string
	}{
		"foreign":      {"thesis.tex", "x", "it is not a node's"},
		"lost":         {"stable.db", "x", "put the file back"},
		"newer":        {"node.json", `{"format":9,"cluster":"00112233445566778899aabbccddeeff","node":1,"incarnation":1}`, "format 9"},
		"damaged":      {"node.json", `{"format":`, "corrupt"},
		"short id":     {"node.json", `{"format":1,"cluster":"0011","node":1,"incarnation":1}`, "corrupt"},
		"without node": {"node.json", `{"format":1,"cluster":"00112233445566778899aabbccddeeff","incarnation":1}`, "corrupt"},
	} {
		dir := t.TempDir()
		write(dir, tc.file, tc.content)
		err := Refused(t, env.Config{Address: "127.0.0.1:0", DataDir: dir})
		if !errors.Is(err, env.ErrDataDir) || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: %v", name, err)
		}
		if b, _ := os.ReadFile(filepath.Join(dir, tc.file)); string(b) != tc.content {
			t.Errorf("%s: the file was changed", name)
		}
	}
}

func TestOneNodePerDirectory(t *testing.T) {
	dir := t.TempDir()
	n := StartNode(t, dir)
	var refusal *env.DataDirError
	if err := Refused(t, env.Config{Address: "127.0.0.1:0", DataDir: dir}); !errors.As(err, &refusal) || refusal.Pid != os.Getpid() {
		t.Errorf("%v", err)
	}
	StopNode(t, n)
	StartNode(t, dir) // the lock is free again
}

func TestStopDrains(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	st := p.StreamOf("a")
	corr, _ := p.Open(st, wire.Open{})
	var out []byte
	for i := range uint64(100) {
		out = wire.AppendPublish(out, corr, Batch(t, i, Message{Subject: "a", Key: "", Value: string(make([]byte, 10<<10))}))
	}
	p.Send(out)
	p.Recv(wire.OpAck) // the node has most of the frames
	stopped := make(chan error)
	go func() { stopped <- n.Stop(context.Background()) }()
	goaway := false
	for {
		f, err := p.Read()
		if err != nil {
			break
		}
		switch f.Op {
		case wire.OpGoaway:
			goaway = true
		case wire.OpError:
			var e wire.Error
			if _ = e.Decode(f.Body); e.Code != wire.CodeShutdown || !e.Retriable() {
				t.Errorf("%v", &e)
			}
		}
	}
	if !goaway {
		t.Error("no GOAWAY")
	}
	if err := <-stopped; err != nil {
		t.Error(err)
	}
}

// Clients that connect again and again while the node stops do not delay the end.
func TestStopBesideReconnects(t *testing.T) {
	core, logs := observer.New(zapcore.WarnLevel)
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.Logger, c.DrainTimeout = zap.New(core), 5*time.Second })
	Alive(t, Connect(t, n))
	var clients sync.WaitGroup
	done := make(chan struct{})
	for range 4 {
		clients.Go(func() {
			var last net.Conn
			for {
				select {
				case <-done:
					if last != nil {
						_ = last.Close()
					}
					return
				default:
				}
				c, err := net.Dial("tcp", n.Addr().String())
				if err != nil {
					continue
				}
				_ = c.SetDeadline(time.Now().Add(Patience))
				_, _ = c.Write(Hello().AppendTo([]byte(wire.Magic), 0))
				_, _ = c.Read(make([]byte, 4<<10)) // WELCOME, and GOAWAY
				if last != nil {                   // so that one is always open
					_ = last.Close()
				}
				last = c
			}
		})
	}
	Eventually(t, "they connect", func() bool { return n.Connections.Load() > 1 })
	StopNode(t, n)
	close(done)
	clients.Wait()
	for _, e := range logs.FilterMessageSnippet("have not read").All() {
		t.Error(e.Message)
	}
}

// The node never deletes a partition on disk that the catalog does not know.
func TestUnknownPartitionsStay(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := StartNode(t, dir)
	Connect(t, n).StreamOf("a")
	StopNode(t, n)
	stray := filepath.Join(dir, "partitions", "99", "keep")
	if err := os.MkdirAll(filepath.Dir(stray), 0o750); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(stray, []byte("mine"), 0o640); err != nil {
		t.Fatal(err)
	}
	n = StartNode(t, dir)
	Connect(t, n).StreamOf("b")
	if group := n.Catalog.State().Stream("b").Partitions[0].Group; group <= 99 {
		t.Errorf("a new partition has number %d, which the unknown one may have", group)
	}
	StopNode(t, n)
	if b, err := os.ReadFile(stray); err != nil || string(b) != "mine" {
		t.Errorf("%q, %v", b, err)
	}
}

// A catalog that was restored from a copy does not know streams that were created since. They stay on disk, and new streams do not get
// their numbers.
func TestOlderCatalog(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := StartNode(t, dir)
	p := Connect(t, n)
	a := p.StreamOf("a")
	StopNode(t, n)
	copied := filepath.Join(t.TempDir(), "catalog")
	if err := os.CopyFS(copied, os.DirFS(filepath.Join(dir, "catalog"))); err != nil {
		t.Fatal(err)
	}
	n = StartNode(t, dir)
	if next := n.Catalog.State().NextStream; next != a.ID+1 {
		t.Errorf("after a stop and a start the next stream is #%d", next)
	}
	p = Connect(t, n)
	corr, opened := p.Open(a, Idempotent)
	p.Send(wire.AppendPublish(nil, corr, Batch(t, 0, Values("a", 1, "%d")...)))
	p.Acks(corr, 0, 1)
	x := p.StreamOf("x")
	p.Fill(x, 0, Values("x", 3, "%d"))
	lost := n.Catalog.State().Stream("x").Partitions[0].Group
	StopNode(t, n)
	if err := os.RemoveAll(filepath.Join(dir, "catalog")); err != nil {
		t.Fatal(err)
	}
	if err := os.CopyFS(filepath.Join(dir, "catalog"), os.DirFS(copied)); err != nil {
		t.Fatal(err)
	}
	n = StartNode(t, dir)
	p = Connect(t, n)
	y := p.StreamOf("y")
	if y.ID == x.ID || y.Partitions[0].HighWatermark != 0 {
		t.Errorf("a lost stream %+v, and a new one %+v", x, y)
	}
	if _, again := p.Open(a, Idempotent); again.Producer == opened.Producer {
		t.Errorf("two producers have id %d", again.Producer)
	}
	p.Send((&wire.DeleteStream{Name: "y", Purge: true}).AppendTo(nil, p.Next()))
	p.Recv(wire.OpOK)
	Eventually(t, "the new stream is removed", func() bool { return len(n.Catalog.State().Purged) == 0 })
	if !n.Disk.Data.Exists(disk.PartitionDir(lost)) {
		t.Error("deleting another stream has removed the data of the one that the catalog has forgotten")
	}
}

// A deleted stream's data stay until they are purged, and a purge removes no other stream's data.
func TestDeleteAndPurge(t *testing.T) {
	dir := t.TempDir()
	n := StartNode(t, dir)
	p := Connect(t, n)
	for _, name := range []string{"a", "b"} {
		p.Fill(p.StreamOf(name), 0, Values(name, 3, "record %d of "+name))
	}
	dirs := func() int {
		entries, err := os.ReadDir(filepath.Join(dir, "partitions"))
		if err != nil {
			t.Fatal(err)
		}
		return len(entries)
	}
	holds := func(text string) (holds bool) {
		err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() {
				return err
			}
			b, err := os.ReadFile(path)
			holds = holds || bytes.Contains(b, []byte(text))
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		return holds
	}
	p.Send((&wire.DeleteStream{Name: "a"}).AppendTo(nil, p.Next()))
	p.Recv(wire.OpOK)
	if dirs() != 2 {
		t.Errorf("%d partitions on disk after a soft delete", dirs())
	}
	p.Send((&wire.DeleteStream{Name: "b", Purge: true}).AppendTo(nil, p.Next()))
	p.Recv(wire.OpOK)
	Eventually(t, "the purge ends", func() bool { return len(n.Catalog.State().Purged) == 0 }) // a stop would leave it to the next start
	StopNode(t, n)
	if dirs() != 1 {
		t.Errorf("%d partitions on disk after a purge", dirs())
	}
	if !holds("record 1 of a") || holds("record 1 of b") {
		t.Error("the purged records can still be read in the directory, or the others cannot")
	}
}
