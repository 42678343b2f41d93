package traffic

import (
	"testing"
	"time"

	"github.com/tidewire/tidewire/raft"
)

type noObserver struct{ raft.Observer }

func (noObserver) Entry(raft.EntryTimes) {}

func TestRates(t *testing.T) {
	start := time.Unix(1e9, 0)
	at := func(seconds int) time.Time { return start.Add(time.Duration(seconds) * time.Second) }
	tr := new(Meter)
	o := tr.Begin(start, noObserver{})
	o.Entry(raft.EntryTimes{Records: 100, Bytes: 1000, Queued: start, Committed: at(1)})
	o.Entry(raft.EntryTimes{Queued: start, Committed: at(2)}) // without records
	if got, want := tr.Measure(at(2), 2000), (Rates{Entries: .2, Records: 20, Bytes: 200, Waited: .2, Written: 400, SincePublished: time.Second}); got != want {
		t.Errorf("a new partition has %+v, want %+v", got, want)
	}
	tr.Sample(at(5), 2000, 0)
	tr.Sample(at(10), 2000, 0)
	if got := tr.Measure(at(10), 2000); got.Records != 10 {
		t.Errorf("after 10 s: %+v", got)
	}
	tr.Sample(at(15), 2000, 0)
	if got, want := tr.Measure(at(16), 2000), (Rates{SincePublished: 15 * time.Second}); got != want {
		t.Errorf("after 16 s: %+v, want %+v", got, want)
	}
}
