package admin

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/internal/catalog"
)

// A caller learns of all actions, but not the names of streams that it may not see.
func TestAutopilotHidesStreams(t *testing.T) {
	action := catalog.Action{Time: 1, Kind: catalog.KindNodeDown, Node: 2, Shifts: []catalog.Shift{{Group: 7}, {Group: 8}, {Group: 9}}}
	state := &catalog.State{
		Nodes: map[uint64]*catalog.Node{1: {}, 2: {}},
		Streams: map[uint64]*catalog.Stream{
			1: {Name: "secret", Partitions: []catalog.Partition{{Group: 7}}},
			2: {Name: "orders", Partitions: []catalog.Partition{{Group: 6}, {Group: 8}}},
		},
		Autopilot: &catalog.Autopilot{Mode: catalog.ModeOn, Actions: []catalog.Action{action}},
	}
	info := &ClusterInfo{Decision: &api.Decision{Mode: catalog.ModeOn, Steps: []catalog.Step{{Action: action, Status: catalog.StatusDue}}}}
	got := autopilotOf(state, info, func(st *catalog.Stream) bool { return st.Name != "secret" })
	if len(got.Steps) != 1 || got.Steps[0].Status != "doing" || len(got.Actions) != 1 || strings.Contains(prototext.Format(got), "secret") {
		t.Fatalf("got %v", got)
	}
	if moves := got.Actions[0].Moves; len(moves) != 1 || moves[0].Stream != "orders" || moves[0].Partition != 1 {
		t.Errorf("the moves are %v", moves)
	}

	for id, want := range map[uint64]string{1: "", 2: "orders"} {
		flood := catalog.Action{Kind: catalog.KindFlood, Stream: id, Throttle: catalog.Throttle{Rate: 4 << 10}}
		info.Decision.Steps = []catalog.Step{{Action: flood, Status: catalog.StatusWould}}
		step := autopilotOf(state, info, func(st *catalog.Stream) bool { return st.Name != "secret" }).Steps[0]
		if text := prototext.Format(step); step.Stream != want || strings.Contains(text, "secret") ||
			strings.Contains(text, "stream edit orders --max-publish-rate 4KiB") != (want != "") {
			t.Errorf("the advice for stream %d is %v", id, step)
		}
	}

	info.Decision.Mode = catalog.ModeAdvise
	if got := autopilotOf(state, info, func(*catalog.Stream) bool { return true }); got.UnknownReason == "" || len(got.Steps) > 0 {
		t.Errorf("with a decision of the mode before: %v", got)
	}
}
