package raft

import (
	"context"
	"reflect"
	"sync/atomic"
	"testing"
	"time"
)

// stickTransfer leaves raft as a transfer that never ends does (#696). A real one would also leak a goroutine.
func stickTransfer(g *Group) {
	flag := reflect.ValueOf(g.current().raft).Elem().FieldByName("leaderState").FieldByName("leadershipTransferInProgress")
	atomic.StoreInt32((*int32)(flag.Addr().UnsafePointer()), 1)
}

func TestStuckTransferRestartsRaft(t *testing.T) {
	for refused, cause := range map[string]func(*testing.T, *watchedTrio){
		"the barrier of a new leader": func(t *testing.T, w *watchedTrio) {
			stickTransfer(w.replicas["2.1"].Group())
			must(t, w.replicas["2.1"].Group().Campaign())
			pass(time.Second)
		},
		"a batch": func(t *testing.T, w *watchedTrio) {
			stickTransfer(w.replicas["1.1"].Group())
			wantErr(t, w.replicas["1.1"].publish(&Pending{Producer: 7, Count: 1}, batch(7, 0, 100)).Err, ErrNotLeader)
		},
		"a proposal": func(_ *testing.T, w *watchedTrio) { stickTransfer(w.replicas["1.1"].Group()) },
	} {
		t.Run(refused, func(t *testing.T) {
			watchTrio(t, nil, func(t *testing.T, w *watchedTrio) {
				cause(t, w)
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				must(t, w.replicas["3.1"].Group().ConfirmProposals(ctx))
			})
		})
	}
}
