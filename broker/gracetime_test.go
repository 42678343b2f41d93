package broker

import (
	"os"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestGraceTime(t *testing.T) {
	data, _, err := openDataDir(t.TempDir(), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer data.close()
	const grace = 24 * time.Hour
	first, later, again := &cluster.Stream{ID: 1, Deleted: 10}, &cluster.Stream{ID: 2, Deleted: 20}, &cluster.Stream{ID: 1, Deleted: 30}
	// day runs the node for 8 hours, and kills it.
	day := func(streams ...*cluster.Stream) *graceTime {
		g, all := loadGraceTime(data, zap.NewNop()), make(map[uint64]*cluster.Stream)
		for _, st := range streams {
			all[st.ID] = st
		}
		g.count(all, 0, grace)
		g.count(all, 8*time.Hour, grace)
		return g
	}
	day(first)
	if day(first, later).over(first, grace) {
		t.Error("the grace time is over after 16 hours")
	}
	if g := day(first, later); !g.over(first, grace) || g.over(later, grace) || g.over(again, grace) {
		t.Errorf("after three days: %+v", g.waits)
	}
	if g := day(again, later); g.over(again, grace) || !g.over(later, grace) {
		t.Errorf("after a stream was undeleted and deleted again: %+v", g.waits)
	}
	if err := os.WriteFile(data.path(graceFile), []byte(`{"2":{"deleted":20,"ran_ns":999999999999999},"1":`), 0o600); err != nil {
		t.Fatal(err)
	}
	if day(later).over(later, grace) {
		t.Error("a damaged file ends the grace time")
	}
}

// A machine is off every night, so each start puts the clock in doubt. It never runs for the whole grace time.
func TestGraceTimeGoesOnAcrossRestarts(t *testing.T) {
	t.Parallel()
	const grace = 400 * time.Millisecond
	dir := t.TempDir()
	var nights, looks atomic.Int64
	start := func() *Node {
		return startNode(t, dir, func(c *Config) {
			c.KeepInterval, c.DeleteGrace, c.ClockSettle = grace/20, grace, time.Hour
			c.Clock = func() time.Time { looks.Add(1); return time.Now().Add(time.Duration(nights.Load()) * 16 * time.Hour) }
		})
	}
	n := start()
	st := connect(t, n).create(wire.CreateStream{Name: "old"})
	administer(t, n).delete("old")
	for n.catalog.State().Streams[st.ID] != nil {
		stopNode(t, n)
		if nights.Add(1) > 50 {
			t.Fatal("the deleted stream is never purged")
		}
		n = start()
		from := looks.Load()
		eventually(t, "the keeper looks at the clock", func() bool { return looks.Load() > from+5 })
	}
}
