package disk

import (
	"os"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/internal/catalog"
)

func TestGraceTime(t *testing.T) {
	data, _, err := OpenDataDir(sys.OS{}, t.TempDir(), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer data.Close()
	const grace = 24 * time.Hour
	first, later, again := &catalog.Stream{ID: 1, Deleted: 10}, &catalog.Stream{ID: 2, Deleted: 20}, &catalog.Stream{ID: 1, Deleted: 30}
	// day runs the node for 8 hours, and kills it.
	day := func(streams ...*catalog.Stream) *GraceTime {
		g, all := LoadGraceTime(data, zap.NewNop()), make(map[uint64]*catalog.Stream)
		for _, st := range streams {
			all[st.ID] = st
		}
		g.Count(all, 0, grace)
		g.Count(all, 8*time.Hour, grace)
		return g
	}
	day(first)
	if day(first, later).Over(first, grace) {
		t.Error("the grace time is over after 16 hours")
	}
	if g := day(first, later); !g.Over(first, grace) || g.Over(later, grace) || g.Over(again, grace) {
		t.Errorf("after three days: %+v", g.waits)
	}
	if g := day(again, later); g.Over(again, grace) || !g.Over(later, grace) {
		t.Errorf("after a stream was undeleted and deleted again: %+v", g.waits)
	}
	if err := os.WriteFile(data.Path(graceFile), []byte(`{"2":{"deleted":20,"ran_ns":999999999999999},"1":`), 0o600); err != nil {
		t.Fatal(err)
	}
	if day(later).Over(later, grace) {
		t.Error("a damaged file ends the grace time")
	}
}
