package disk_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/disk"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/proto/wire"
)

// When less is free on the disk than has to stay free, the node stores nothing new, and serves what is there.
func TestMinFree(t *testing.T) {
	dir := t.TempDir()
	n := StartNode(t, dir)
	p := Connect(t, n)
	p.Fill(p.StreamOf("a"), 0, Values("a", 3, "%d"))
	StopNode(t, n)

	n = StartNode(t, dir, func(c *env.Config) { c.MinFree = 1 << 60 })
	if d := n.Disk.State(); !d.Full || d.Floor != 1<<60 || d.Free <= 0 || d.Total < d.Free {
		t.Errorf("%+v", d)
	}
	p = Connect(t, n)
	st := p.StreamOf("a")
	corr, _ := p.Open(st, wire.Open{})
	p.Send(wire.AppendPublish(nil, corr, Batch(t, 0, Message{Subject: "a", Key: "", Value: "v"})))
	if e := p.RecvError(wire.CodeOverloaded); !e.Retriable() || e.RetryAfter == 0 || e.Bits&wire.ErrorOneBatch == 0 {
		t.Errorf("%+v", e)
	}
	p.Send((&wire.CreateStream{Name: "b"}).AppendTo(nil, p.Next()))
	p.RecvError(wire.CodeOverloaded)
	p.Receive(p.Subscribe(wire.Subscribe{Filter: "a", Start: wire.Start{From: wire.FromFirst}}), 3)
}

// A kill while the reserve is being made leaves a part of it, or an empty file.
func TestReserveHalfMade(t *testing.T) {
	dir := t.TempDir()
	StopNode(t, StartNode(t, dir))
	for _, left := range []int64{0, 1 << 20} {
		if err := os.WriteFile(filepath.Join(dir, disk.ReserveFile), make([]byte, left), 0o600); err != nil {
			t.Fatal(err)
		}
		n := StartNode(t, dir)
		Eventually(t, "the reserve is whole", func() bool {
			size, _ := n.Disk.Data.Fs.Size(disk.ReserveFile)
			return size == min(disk.ReserveBytes, n.Disk.State().Floor/2)+n.Disk.WAL.Stats().Bytes
		})
		StopNode(t, n)
	}
}

// When other programs have filled the disk, the node has a reserve, so that it can delete streams. When there is room, it makes the reserve
// again.
func TestReserve(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	size := func() int64 {
		s, _ := n.Disk.Data.Fs.Size(disk.ReserveFile)
		return s
	}
	Eventually(t, "the reserve is made", func() bool { return size() > 0 })
	cfg := *n.Config()
	cfg.MinFree = -1 // nothing has to stay free, so the reserve is not made again
	n.Configure(cfg)
	if free := n.Disk.State().Free; free < size() {
		t.Fatalf("%d bytes are free", free)
	}
	Eventually(t, "nothing is kept free", func() bool { return n.Disk.State().Floor == 0 })
	if size() == 0 {
		t.Error("the node has removed the reserve although the disk is not full")
	}
}
