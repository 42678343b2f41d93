package legacy

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/consume/refuse"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
)

// MayCapture implements consume.Definer. If a stream that could change the decision does not answer for longer than an
// election, the error is retriable.
func (d *Definer) MayCapture(ctx context.Context, st *catalog.Stream, added []string) error {
	for began := time.Now(); time.Since(began) < replica.ConfirmTime && ctx.Err() == nil && d.Ctx.Err() == nil; {
		if decided, err := d.checkCapture(ctx, st, &catalog.Stream{Subjects: added}); decided {
			return err
		}
		d.Pause(time.Second / 4)
	}
	return refuse.MayMerge(st)
}

// checkCapture asks all nodes once. One partition answers for its stream.
func (d *Definer) checkCapture(ctx context.Context, st, added *catalog.Stream) (decided bool, err error) {
	all, silent := d.consumers.Routine(ctx)
	here, arriving := make(map[string]bool), make(map[string]bool) // by name
	for _, c := range all {
		switch filters := c.Config.Filters; {
		case c.Stream.ID == st.ID:
			here[c.Name] = true
		case c.Stream.Deleted == 0 && scope.Reaches(filters, added) && !scope.Reaches(filters, st):
			arriving[c.Name] = true
		}
		if here[c.Name] && arriving[c.Name] {
			return true, definitions.ErrCapture(c.Name, st.Name)
		}
	}
	down := make(map[uint64]int) // partitions, by stream
	var silentHere, silentElsewhere bool
	for _, p := range silent {
		down[p.Stream.ID]++
		if down[p.Stream.ID] == len(p.Stream.Partitions) {
			silentHere = silentHere || p.Stream.ID == st.ID
			silentElsewhere = silentElsewhere || p.Stream.ID != st.ID
		}
	}
	noneHere := len(here) == 0 && !silentHere
	noneArrives := len(arriving) == 0 && !silentElsewhere
	return noneHere || noneArrives || !silentHere && !silentElsewhere, nil
}
