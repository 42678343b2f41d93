//go:build !sim

package manage_test

import (
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/node/manage"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/text/units"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/storage"
)

// smallDisks is a host on which each data directory has a disk of its own.
type smallDisks struct {
	sys.OS
	size  int64
	other atomic.Int64 // bytes of other files on each disk
}

type smallDisk struct {
	storage.FS
	host *smallDisks
	dir  string
}

func (h *smallDisks) FS(dir string) (storage.FS, error) {
	files, err := h.OS.FS(dir)
	return &smallDisk{files, h, dir}, err
}

func (d *smallDisk) Space() (free, total int64, err error) {
	free = d.host.size - d.host.other.Load()
	err = filepath.Walk(d.dir, func(_ string, info fs.FileInfo, gone error) error {
		if gone == nil && !info.IsDir() {
			free -= info.Size()
		}
		return nil
	})
	return max(free, 0), d.host.size, err
}

// start starts a cluster, and waits for the forecasts that its nodes make at their start.
func (h *smallDisks) start(t *testing.T, count int) (nodes []*node.Node) {
	t.Helper()
	var last *node.Node
	for store := t.TempDir(); len(nodes) < count; {
		cfg := env.Config{Address: "127.0.0.1:0", DataDir: t.TempDir(), Logger: zap.NewNop(), MinFree: 2 << 20,
			SegmentBytes: 256 << 10, KeepInterval: 100 * time.Millisecond, TieringStore: store}
		if count > 1 {
			InCluster(last)(&cfg)
		}
		n, err := node.Start(t.Context(), h, cfg, env.Version)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { StopNode(t, n) })
		nodes, last = append(nodes, n), n
	}
	for _, n := range nodes {
		Eventually(t, "the first forecast", func() bool { return (count == 1 || n.KnowsAllNodes(count)) && n.Manager.Forecast() != nil })
	}
	return nodes
}

// looks lets seconds pass in which each replica stores so many bytes a second. It returns the time left that the judge gets.
func (f *forecaster) looks(t *testing.T, seconds int, rate float64) time.Duration {
	t.Helper()
	for range seconds / 5 {
		for _, p := range f.Replicas.Partitions.All() {
			p.Written.Add(int64(5 * rate))
		}
		f.now = f.now.Add(5 * time.Second)
		f.look(f.now)
	}
	a := new(adminv1.NodeActivity)
	if err := proto.Unmarshal(f.Manager.Activity(f.now), a); err != nil {
		t.Fatal(err)
	}
	return a.FullAfter.AsDuration()
}

// The forecast and the judge have one time, which follows the rate. A burst ends for the judge within 10 seconds.
func TestOneForecast(t *testing.T) {
	t.Parallel()
	for _, learned := range []bool{false, true} {
		n := (&smallDisks{size: 1 << 40}).start(t, 1)[0]
		st := CreateOn(t, n, catalog.StreamSpec{Name: "orders"})
		ReplicaOn(t, n, st)
		usual, now := fillingIn(n, 5*24*time.Hour), halfHour()
		if learned {
			teach(t, n, "streams", now, map[string]float64{manage.StoredSeries: usual, manage.StreamSeries(st.ID): usual})
		}
		f := drive(n, now)
		f.looks(t, 60, usual)
		for _, want := range []time.Duration{7 * time.Minute, 5 * time.Minute, 30 * time.Minute} {
			left := f.looks(t, 35, fillingIn(n, want))
			if got := n.Manager.Forecast().Disk.GetFullTime().AsTime().Sub(f.now); got != left || !within(left.Seconds(), want.Seconds(), .02) {
				t.Errorf("learned %v: the forecast says %v and the judge %v, want %v", learned, got, left, want)
			}
			f.looks(t, 300, fillingIn(n, want))
		}
		if left := f.looks(t, 35, usual); left != 0 || !fillsBy(n.Manager.Forecast(), usual) {
			t.Errorf("learned %v: after the flood %v, %v", learned, left, n.Manager.Forecast().Disk)
		}
		f.looks(t, 10, fillingIn(n, time.Minute))
		for range 30 {
			if left := f.looks(t, 10, usual); left != 0 {
				t.Fatalf("learned %v: after a burst the judge gets %v", learned, left)
			}
		}
	}
}

// In a flood, the time accounts for other files that grow on the disk.
func TestForecastOfASharedDisk(t *testing.T) {
	t.Parallel()
	const rate = 1 << 30
	h := &smallDisks{size: 630 * rate}
	n := h.start(t, 1)[0]
	ReplicaOn(t, n, CreateOn(t, n, catalog.StreamSpec{Name: "orders"}))
	f, left := drive(n, halfHour()), time.Duration(0)
	for range 6 {
		free := h.size - h.other.Add(5*rate)
		n.Disk.Space.CountWrite(1 << 20) // has the node look at its disk
		Eventually(t, "the node sees the other files", func() bool { return n.Disk.State().Free <= free })
		left = f.looks(t, 5, rate)
	}
	if !within(left.Seconds(), 300, .02) {
		t.Errorf("full in %v, want 5m", left)
	}
}

// One stream fills three disks. That is one finding, and its command ends it while the flood continues.
func TestSizeAdviceWorks(t *testing.T) {
	for _, x := range []struct {
		kind, flag, field string
		tiering           *catalog.Tiering
	}{
		{"disk-filling", "--max-bytes", "retention.max_bytes", nil},
		{"disk-full", "--max-bytes", "retention.max_bytes", nil},
		{"disk-full", "--tier-bytes", "tiering", &catalog.Tiering{Bytes: 1 << 30}},
	} {
		t.Run(x.kind+x.flag, func(t *testing.T) {
			t.Parallel()
			h := &smallDisks{size: 12 << 20}
			nodes := h.start(t, 3)
			CreateOn(t, nodes[0], catalog.StreamSpec{Name: "orders", Partitions: 2, Tiering: x.tiering})
			flood(t, nodes[0], 7<<20)
			var all []*forecaster
			for _, n := range nodes {
				all = append(all, drive(n, halfHour()))
			}
			var found diagnose.Findings
			examine := func() int {
				for _, f := range all {
					f.looks(t, 5, 100<<10)
				}
				s := Examined(t, nodes[0])
				_, s.Seen = s.Watch()
				s.Now = s.Now.Add(time.Hour) // the findings have lasted
				found = slices.DeleteFunc(s.Why(diagnose.Target{}).Findings, func(f diagnose.Finding) bool { return !strings.HasPrefix(f.Kind, "disk-f") })
				return len(found)
			}
			defer func() { t.Log(found) }()
			await := func(kind string) (size string) {
				Eventually(t, "one "+kind+" for all nodes, with a size", func() (ok bool) {
					if examine() == 1 && found[0].Kind == kind && slices.Equal(found[0].Nodes, []uint64{1, 2, 3}) {
						size, ok = strings.CutPrefix(found[0].Do[len(found[0].Do)-1].Command, "tidewire stream edit orders "+x.flag+" ")
					}
					return ok
				})
				return size
			}
			text := await("disk-filling")
			if x.kind == "disk-full" {
				h.other.Store(2 << 20)
				for _, n := range nodes {
					Eventually(t, "the disk is full", n.Disk.Space.Stays.Load)
				}
				text = await(x.kind)
				if _, problems := found.Problems(); len(problems) != 3 || problems[2].Node != 3 {
					t.Errorf("cluster status gets %v", problems)
				}
			}
			size, err := units.ParseBytes(text)
			if err != nil || size < 1<<20 {
				t.Fatalf("the size is %q: %v", text, err)
			}
			a := Administer(t, nodes[0])
			Eventually(t, "the stream is edited", func() bool {
				_, err := a.UpdateStream(a.Ctx, &adminv1.UpdateStreamRequest{UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{x.field}},
					Stream: &adminv1.Stream{Name: "orders", Retention: &adminv1.Retention{MaxBytes: size}, Tiering: &adminv1.Tiering{LocalBytes: size}}})
				return err == nil
			})
			Eventually(t, "the finding ends", func() bool { return examine() == 0 })
			flood(t, nodes[0], 7<<20)
			Eventually(t, "the disks still have room", func() bool { return examine() == 0 })
		})
	}
}

// flood publishes so many bytes to all partitions of the stream orders.
func flood(t *testing.T, n *node.Node, bytes int) {
	t.Helper()
	c, err := client.Connect(t.Context(), n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	value := make([]byte, 120<<10)
	for i := range bytes / len(value) {
		if _, err := c.Publish(t.Context(), client.Message{Subject: "orders.new", Key: fmt.Append(nil, i), Value: value}); err != nil {
			t.Fatal(err)
		}
	}
}
