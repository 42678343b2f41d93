package admin

import (
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/internal/catalog"
)

// The count of failed jobs may come from a deposed leader.
func TestSearchAsksPartitionThatCountsNoFailedJob(t *testing.T) {
	state := api.ConsumerState{Stream: &catalog.Stream{ID: 1, Name: "jobs"}}
	q := queueJobs{consumerSet: &consumerSet{states: []api.ConsumerState{state}}}
	if steps := q.steps(failedStage); len(steps) != 1 {
		t.Errorf("%d steps, want 1", len(steps))
	}
}
