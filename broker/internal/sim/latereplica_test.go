//go:build sim

package sim

import (
	"context"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage/crashfs"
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

// withLateReplica creates the stream "late" with five records. Its replica on m has not started.
func (w *world) withLateReplica(m *machine, c *client.Client) (stream uint64) {
	m.refuseNewLogs()
	stream = must(c.CreateStream(w.ctx, client.StreamConfig{Name: "late", Replicas: 3})).ID
	w.publishMore(c, "late", 5, ledger{})
	return stream
}

// The replica starts empty while the subscription waits for the leader of another partition.
func TestReplicaStartsDuringSubscribe(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	m, c := w.machines[w.leader("a").id%3], w.connect()
	late := w.withLateReplica(m, c)
	conn := must(w.newHost().DialContext(w.ctx, m.address()))
	w.ok(conn.SetDeadline(time.Now().Add(time.Minute)), "deadline")
	expect := func(op wire.Op) { // one frame, and nothing after it
		b := make([]byte, 4096)
		b = b[:must(conn.Read(b))]
		if f, size, err := wire.Decode(b, wire.MaxFrameLimit); err != nil || f.Op != op || size != len(b) {
			t.Fatalf("got %q, want only %v", b, op)
		}
	}
	hello := wire.Hello{MinVersion: 1, MaxVersion: 1, Role: wire.RoleClient, FrameLimit: wire.DefaultFrameLimit}
	must(conn.Write(hello.AppendTo([]byte(wire.Magic), 0)))
	expect(wire.OpWelcome)

	m.isolate()
	q := wire.Subscribe{Filter: ">", Start: wire.Start{From: wire.FromNext}, Credit: 1 << 20,
		Positions: []wire.Position{{Stream: late, Offset: 5}}}
	must(conn.Write(q.AppendTo(nil, 2)))
	time.Sleep(10 * time.Millisecond)
	m.repair()
	m.node().Replicas.StartMissing()
	w.heal()
	expect(wire.OpOK)
	w.publishMore(c, "late", 1, ledger{})
	expect(wire.OpRecords)
}

func TestReplicaStartsAfterSubscribe(t *testing.T) {
	w := newCluster(t, 3)
	c := w.connect()
	w.withLateReplica(w.machines[2], c)
	got := make([][]uint64, 6) // the subscriptions take the followers in turn
	for i := range got {
		s := must(c.Subscribe(w.ctx, "late", client.Window(1<<16)))
		go s.Each(w.ctx, func(r client.Record) error { got[i] = append(got[i], r.Offset); return nil })
	}
	w.publishMore(c, "late", 2, ledger{})
	w.heal()
	w.await("recovery", time.Minute, w.settled)
	time.Sleep(time.Second)
	for _, offsets := range got {
		if fmt.Sprint(offsets) != "[5 6]" {
			t.Errorf("got the offsets %v, want [5 6]", offsets)
		}
	}
}
