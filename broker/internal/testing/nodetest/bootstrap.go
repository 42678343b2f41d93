package nodetest

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
)

// Alike starts nodes that all have the same configuration, like pods or machines that are created together.
type Alike struct {
	t         *testing.T
	dir       string
	Addresses []string
	change    func(*env.Config)
}

// NewAlike reserves an address for each of count nodes, and starts none. change adjusts each node's Config.
func NewAlike(t *testing.T, count int, change func(*env.Config)) *Alike {
	t.Helper()
	a := &Alike{t: t, dir: t.TempDir(), change: change}
	for i := range count {
		// connections begin at 127.0.0.1, so none takes the port meanwhile
		l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.%d:0", i+2))
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close() // when all have an address
		a.Addresses = append(a.Addresses, l.Addr().String())
	}
	return a
}

// Starting is a node that may wait for others.
type Starting struct {
	t     *testing.T
	logs  *observer.ObservedLogs
	stop  context.CancelFunc
	Node  *node.Node
	err   error
	ended chan struct{}
}

// Start starts node i in the background.
func (a *Alike) Start(i int) *Starting {
	core, logs := observer.New(zap.InfoLevel)
	cfg := env.Config{
		Address:     a.Addresses[i],
		DataDir:     a.Data(i),
		Nodes:       strings.Join(a.Addresses, ","),
		Secret:      testSecret,
		MinFree:     -1,
		MemoryLimit: 256 << 20,
		Logger:      zap.New(core),
	}
	a.change(&cfg)
	ctx, stop := context.WithCancel(a.t.Context())
	s := &Starting{t: a.t, logs: logs, stop: stop, ended: make(chan struct{})}
	go func() {
		defer close(s.ended)
		s.Node, s.err = TryStart(ctx, cfg)
	}()
	a.t.Cleanup(func() {
		stop()
		<-s.ended
		if s.Node != nil {
			StopNode(a.t, s.Node)
		}
	})
	return s
}

// Data returns the data directory of node i.
func (a *Alike) Data(i int) string { return filepath.Join(a.dir, strconv.Itoa(i)) }

// Ready waits until the node has started, or fails the test.
func (s *Starting) Ready() *node.Node {
	s.t.Helper()
	select {
	case <-s.ended:
	case <-time.After(Patience):
		s.t.Fatalf("the node does not start: %v", s.logs.All())
	}
	if s.err != nil {
		s.t.Fatal(s.err)
	}
	return s.Node
}

// Waits returns when the node has logged that it waits for a cluster.
func (s *Starting) Waits() {
	s.t.Helper()
	Eventually(s.t, "the node says that it waits", func() bool {
		return s.logs.FilterMessageSnippet("waiting for a cluster").Len() > 0
	})
}
