//go:build sim

package sim

import (
	"context"
	"fmt"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/crashfs"
	"github.com/tidewire/tidewire/proto/wire"
)

// refuseNewLogs keeps the machine's new replicas from starting, until repair.
func (m *machine) refuseNewLogs() {
	m.disk.OnStep = func(_ crashfs.Op, file string) error {
		if strings.HasPrefix(file, "partitions/") && strings.HasSuffix(file, "manifest.tmp") {
			return syscall.ENOSPC
		}
		return nil
	}
}

// Each node in turn cannot create the files of a new stream, and is the only one that the client knows.
func TestNoWaitForAReplicaThatCannotStart(t *testing.T) {
	w := newCluster(t, 3)
	for _, m := range w.machines {
		m.refuseNewLogs()
		name, acked := fmt.Sprint("s", m.id), ledger{}
		w.succeeds("create", 10*time.Second, func(ctx context.Context) error {
			_, err := w.connectOnlyTo(m).CreateStream(ctx, client.StreamConfig{Name: name, Replicas: 3, Partitions: 3})
			return err
		})
		c := w.connectOnlyTo(m)
		w.succeeds("publish", 5*time.Second, publishOne(c, name))
		w.publishMore(c, name, 10, acked)
		w.await("read", 0, func() error { return w.read(w.connectOnlyTo(m), name, 3).covers(acked) })
		w.heal()
		w.await("recovery", time.Minute, w.settled)
	}
}

// The only replica of a stream cannot start at first. A publish waits for it, as for any partition without a leader.
func TestPublishWaitsForTheOnlyReplica(t *testing.T) {
	w := newCluster(t, 1)
	m, c := w.machines[0], w.connect()
	m.refuseNewLogs()
	if _, err := c.CreateStream(w.ctx, client.StreamConfig{Name: "late"}); err == nil {
		t.Fatal("the replica has started")
	}
	time.AfterFunc(3*time.Second, m.repair)
	w.succeeds("publish", 10*time.Second, publishOne(c, "late"))
}

// withLateReplica creates the stream "late" with five records. Its replica on m has not started.
func (w *world) withLateReplica(m *machine, c *client.Client) (stream uint64) {
	m.refuseNewLogs()
	stream = must(c.CreateStream(w.ctx, client.StreamConfig{Name: "late", Replicas: 3})).ID
	w.publishMore(c, "late", 5, ledger{})
	return stream
}

// rawConn is a client that speaks the protocol itself, so it hides nothing that a node sends.
type rawConn struct {
	net.Conn
	t      testing.TB
	unread []byte
}

func (w *world) subscribeRaw(m *machine, before func(), q wire.Subscribe) *rawConn {
	c := &rawConn{Conn: must(w.newHost().DialContext(w.ctx, m.address())), t: w.t}
	w.ok(c.SetDeadline(time.Now().Add(time.Minute)), "deadline")
	hello := wire.Hello{MinVersion: 1, MaxVersion: 1, Role: wire.RoleClient, FrameLimit: wire.DefaultFrameLimit}
	must(c.Write(hello.AppendTo([]byte(wire.Magic), 0)))
	c.expect(wire.OpWelcome)
	before()
	q.Filter, q.Credit = ">", 1<<20
	must(c.Write(q.AppendTo(nil, 2)))
	return c
}

// expect returns the body of the next frame.
func (c *rawConn) expect(op wire.Op) []byte {
	c.t.Helper()
	for {
		if f, size, err := wire.Decode(c.unread, wire.MaxFrameLimit); err == nil && size > 0 && size <= len(c.unread) {
			if c.unread = c.unread[size:]; f.Op != op {
				c.t.Fatalf("got %v %q, want %v", f.Op, f.Body, op)
			}
			return f.Body
		}
		b := make([]byte, 4096)
		c.unread = append(c.unread, b[:must(c.Read(b))]...)
	}
}

// A replica that starts is empty at first, and later gets the records before the subscription's start.
func TestSubscribeBeforeTheReplicaStarts(t *testing.T) {
	for _, from := range []string{"next", "position"} {
		t.Run(from, func(t *testing.T) {
			w := newCluster(t, 3)
			m, c := w.machines[2], w.connect()
			q := afterFive(w.withLateReplica(m, c), from)
			w.expectOnlyNewRecords(w.subscribeRaw(m, m.repair, q), c)
		})
	}
}

// expectOnlyNewRecords checks that a subscription begins after the first five records of the stream "late".
func (w *world) expectOnlyNewRecords(conn *rawConn, c *client.Client) {
	conn.expect(wire.OpOK)
	w.publishMore(c, "late", 1, ledger{})
	var got wire.RecordsHeader
	if must(got.Decode(conn.expect(wire.OpRecords))); got.First != 5 {
		w.t.Errorf("the records begin at offset %d, want 5", got.First)
	}
}

// The node's disk pauses, so its catalog does not have the stream yet.
func TestSubscribeBeforeTheNodeKnowsTheStream(t *testing.T) {
	for _, from := range []string{"next", "position"} {
		t.Run(from, func(t *testing.T) {
			w := newCluster(t, 3)
			m, c := w.machines[2], w.connectOnlyTo(w.machines[0])
			m.disk.SyncTime = 3 * time.Second
			late := must(c.CreateStream(w.ctx, client.StreamConfig{Name: "late", Replicas: 3})).ID
			w.publishMore(c, "late", 5, ledger{})
			conn := w.subscribeRaw(m, m.repair, afterFive(late, from))
			if m.node().Catalog.State().Streams[late] != nil {
				t.Fatal("the node knows the stream already")
			}
			w.expectOnlyNewRecords(conn, c)
		})
	}
}

func afterFive(stream uint64, from string) wire.Subscribe {
	if from == "next" {
		return wire.Subscribe{Start: wire.Start{From: wire.FromNext}}
	}
	return wire.Subscribe{Positions: []wire.Position{{Stream: stream, Offset: 5}}}
}

// Subscriptions leave a node whose replica cannot start, whether they began before the stream or after it.
func TestSubscriptionsLeaveAReplicaThatCannotStart(t *testing.T) {
	w := newCluster(t, 3)
	m, c := w.machines[2], w.connect()
	var checks []func() error
	subscribe := func(c *client.Client, want string) {
		var got []uint64
		s := must(c.Subscribe(w.ctx, "late", client.Window(1<<16)))
		go s.Each(w.ctx, func(r client.Record) error { got = append(got, r.Offset); return nil })
		checks = append(checks, func() error {
			if fmt.Sprint(got) != want {
				return fmt.Errorf("got the offsets %v, want %s", got, want)
			}
			return nil
		})
	}
	subscribe(w.connectOnlyTo(m), "[0 1 2 3 4 5 6]")
	w.withLateReplica(m, c)
	for range 6 { // they take the followers in turn
		subscribe(c, "[5 6]")
	}
	w.publishMore(c, "late", 2, ledger{})
	for _, check := range checks {
		w.await("records", 5*time.Second, check)
	}
}
