package clitest

import (
	"bytes"
	"context"
	"flag"
	"os"
	"path/filepath"
	"runtime/debug"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/internal/auth/ca"
	"github.com/tidewire/tidewire/internal/testing/testenv"
)

func WriteFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// Authority makes a CA for tests, in the directory that it also returns.
func Authority(t *testing.T) (*ca.Authority, string) {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "certs")
	a, err := ca.Init(dir)
	if err != nil {
		t.Fatal(err)
	}
	return a, dir
}

var update = flag.Bool("update", false, "write the golden files anew")

// Main runs the tests without DNS and without the settings of the user, and fails if a goroutine outlives them.
func Main(m *testing.M) {
	DisableDNS()
	testenv.Clear()
	debug.SetGCPercent(400) // as in a real node
	// gnet's package has a pool of goroutines that lasts as long as the process.
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/panjf2000/ants/v2.(*poolCommon).purgeStaleWorkers"),
		goleak.IgnoreAnyFunction("github.com/panjf2000/ants/v2.(*poolCommon).ticktock"),
		goleak.IgnoreAnyFunction("go.opencensus.io/stats/view.(*worker).start"))
}

// Buffer is a bytes.Buffer for several goroutines.
type Buffer struct {
	mu    sync.Mutex
	b     bytes.Buffer
	grown chan struct{} // closed by the next write; nil if nobody waits
}

func (b *Buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.grown != nil {
		close(b.grown)
		b.grown = nil
	}
	return b.b.Write(p)
}

// Await waits until the buffer contains word, and returns true. It returns false if the timer late fires first.
func (b *Buffer) Await(word string, late <-chan time.Time) bool {
	for {
		b.mu.Lock()
		if bytes.Contains(b.b.Bytes(), []byte(word)) {
			b.mu.Unlock()
			return true
		}
		if b.grown == nil {
			b.grown = make(chan struct{})
		}
		grown := b.grown
		b.mu.Unlock()
		select {
		case <-grown:
		case <-late:
			return false
		}
	}
}

func (b *Buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.String()
}

// StartNode runs a node in this process.
func StartNode(t *testing.T, dir string, dev bool) *broker.Node {
	t.Helper()
	n, err := broker.Start(t.Context(), broker.Config{Address: "127.0.0.1:0", DataDir: dir, Dev: dev})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { StopNode(t, n) })
	return n
}

func StopNode(t *testing.T, n *broker.Node) {
	t.Helper()
	if err := n.Stop(context.Background()); err != nil {
		t.Errorf("stop: %v", err)
	}
}

// Golden compares got with testdata/name.
func Golden(t *testing.T, name, got string) {
	t.Helper()
	path := filepath.Join("testdata", name)
	if *update {
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatalf("%v (go test -update writes it)", err)
	}
	if got != string(want) {
		t.Errorf("%s differs (go test -update, if that is meant)\ngot:\n%s\nwant:\n%s", path, got, want)
	}
}
