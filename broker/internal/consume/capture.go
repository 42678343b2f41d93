package consume

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/scope"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// MayCapture returns an error if a stream with these subjects would make one consumer of two that only have the same
// name. If a stream that could change the decision does not answer for longer than an election, the error is retriable.
func (cs *Consumers) MayCapture(ctx context.Context, st *cluster.Stream, subjects []string) error {
	added := slices.DeleteFunc(slices.Clone(subjects), func(s string) bool { return slices.Contains(st.AllSubjects(), s) })
	if len(added) == 0 {
		return nil
	}
	for began := time.Now(); time.Since(began) < replica.ConfirmTime && ctx.Err() == nil && cs.Ctx.Err() == nil; {
		if decided, err := cs.checkCapture(ctx, st, &cluster.Stream{Subjects: added}); decided {
			return err
		}
		cs.Pause(time.Second / 4)
	}
	return &wire.Error{Code: wire.CodeUndecided, Bits: wire.ErrorRetriable, RetryAfter: time.Second, Message: fmt.Sprintf(
		"the new subjects of stream %q could merge two consumers with one name, and a stream that may have one does not "+
			"answer: `tidewire why` shows an administrator which", st.Name)}
}

// checkCapture asks all nodes once. One partition answers for its stream.
func (cs *Consumers) checkCapture(ctx context.Context, st, added *cluster.Stream) (decided bool, err error) {
	all, silent := cs.Routine(ctx)
	here, arriving := make(map[string]bool), make(map[string]bool) // by name
	for _, c := range all {
		switch filters := c.Config.Filters; {
		case c.Stream.ID == st.ID:
			here[c.Name] = true
		case c.Stream.Deleted == 0 && scope.Reaches(filters, added) && !scope.Reaches(filters, st):
			arriving[c.Name] = true
		}
		if here[c.Name] && arriving[c.Name] {
			return true, &wire.Error{Code: wire.CodeConsumerExists, Message: fmt.Sprintf("stream %q has a consumer %q, "+
				"and another consumer with that name reads the new subjects, so the two would become one: "+
				"give the subjects to another stream", st.Name, c.Name)}
		}
	}
	down := make(map[uint64]int) // partitions, by stream
	var silentHere, silentElsewhere bool
	for _, p := range silent {
		if down[p.Stream.ID]++; down[p.Stream.ID] == len(p.Stream.Partitions) {
			silentHere, silentElsewhere = silentHere || p.Stream.ID == st.ID, silentElsewhere || p.Stream.ID != st.ID
		}
	}
	noneHere, noneArrives := len(here) == 0 && !silentHere, len(arriving) == 0 && !silentElsewhere
	return noneHere || noneArrives || !silentHere && !silentElsewhere, nil
}
