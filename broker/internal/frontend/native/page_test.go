package native_test

import (
	"fmt"
	"testing"
	"time"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestFetchOfAPage(t *testing.T) {
	t.Parallel()
	n, c, st := startLarge(t, largeLimit-1)
	// page returns the ranges of the frames with MORE, and the last frame.
	page := func(p *WireClient, q wire.Fetch) (ranges string, last wire.Frame) {
		q.Stream, q.MaxBytes = st.ID, 1
		p.Send(q.AppendTo(nil, p.Next()))
		for {
			f, err := p.Read()
			if err == nil && f.Flags != wire.FlagMore {
				return ranges, f
			}
			var h wire.RecordsHeader
			if _, bad := h.Decode(f.Body); err != nil || bad != nil {
				t.Fatal(err, bad)
			}
			ranges += fmt.Sprintf("[%d,%d)", h.First, h.Next)
		}
	}
	for name, test := range map[string]struct {
		features wire.Features
		fetch    wire.Fetch
		want     string
		end      wire.Op
	}{
		"until it is full":    {wire.FeaturePages, wire.Fetch{PageBytes: 1}, "[0,1)", wire.OpRecords},
		"until the end":       {wire.FeaturePages, wire.Fetch{PageBytes: 1 << 20, MaxWait: time.Hour, Start: wire.Start{From: wire.FromLast}}, "[2,3)", wire.OpRecords},
		"until an error":      {wire.FeaturePages, wire.Fetch{PageBytes: 1 << 20}, "[0,1)", wire.OpError},
		"without records":     {wire.FeaturePages, wire.Fetch{PageBytes: 1 << 20, Start: wire.Start{From: wire.FromNext}}, "", wire.OpRecords},
		"without the feature": {0, wire.Fetch{PageBytes: 1 << 20}, "", wire.OpError},
	} {
		if got, last := page(connectWith(t, n, test.features), test.fetch); got != test.want || last.Op != test.end {
			t.Errorf("%s: got %s, and then %s", name, got, last.Op)
		}
	}

	// The large record would take the page beyond MaxBytes.
	if got, err := c.Fetch(Short(t), "a", 0, client.MaxBytes(wire.MaxBatch+1000)); err != nil || len(got.Records) != 1 || got.Next != 1 {
		t.Errorf("got %.200v, %v", got, err)
	}
}
