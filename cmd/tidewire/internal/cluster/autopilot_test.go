package cluster

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func TestShowAutopilot(t *testing.T) {
	now := time.Date(2030, 1, 2, 3, 0, 0, 0, time.UTC)
	moves := []*adminv1.AutopilotMove{{Stream: "orders", Partition: 3, Before: []uint64{1, 2, 3}, After: []uint64{2, 3, 5}}}
	relief := func(status string, ago time.Duration) *adminv1.AutopilotStep {
		return &adminv1.AutopilotStep{Status: status, Kind: "disk-fills", Node: 1, Time: timestamppb.New(now.Add(-ago)), Moves: moves,
			Reason: "The disk of node 1 is 81% full.", Change: "The autopilot moves a replica (12.0 GiB) to node 5."}
	}
	steps := []*adminv1.AutopilotStep{relief("doing", time.Minute),
		{Status: "waits", Kind: "node-down", Node: 4, Reason: "Node 4 has been down for 3m0s.", Change: "The autopilot waits until that has lasted 15m0s."}}
	actions := []*adminv1.AutopilotStep{relief("done", time.Minute), {Status: "done", Kind: "give-up", Node: 5, Time: timestamppb.New(now.Add(-time.Hour)), Moves: moves,
		Reason: "Node 1 has been down for 15m0s.", Change: "The cluster stops moving 1 replica there."}}
	for days := range 6 {
		actions = append(actions, relief("done", time.Duration(days+1)*24*time.Hour))
	}
	j := autopilotJSON{Mode: "on", Steps: toStepsJSON(steps), Actions: toStepsJSON(actions)}
	clitest.Golden(t, "autopilot.txt", printed(func(a *cli.App) { showAutopilot(a, &j, false, now) }))
}
