package diagnose

import (
	"slices"
	"strconv"
	"strings"

	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// mostFailedJobs is how many failed jobs a finding names.
const mostFailedJobs = 3

// tracksRedrives reports whether a consumer only remembers which dead letters of a queue are redriven. No application
// reads it, and its lag is the other letters.
func tracksRedrives(c *adminv1.Consumer) bool {
	local := c.Id == 0 && len(c.SameName) == 0
	return local && c.Queue != nil && len(c.Members) == 0 && strings.HasSuffix(c.Name, consumers.RedriveSuffix)
}

// examineFailedJobs reports the failed jobs that a queue keeps, and whether it is full of them.
func examineFailedJobs(found *Findings, c *adminv1.Consumer) {
	if c.Failed == 0 {
		return
	}
	f := found.add(levelWarning, "consumer-failed-jobs", AboutConsumer(c), "Queue %s has %s.", c.Name,
		prose.Plural(c.Failed, "failed job")).
		because("Its workers have rejected them or failed on each delivery. They stay until retention deletes their records.")
	if fullOfFailed(c) {
		f.Level = LevelProblem
		f.because("It delivers no later records in a partition with %s ranges of them.", prose.Count(consumers.MaxFailedRanges))
	}
	named := 0
	for _, p := range c.PartitionStates {
		if p.NewestFailed != nil && named < mostFailedJobs {
			f.because("The newest in %s/%d is %s.", p.Stream, p.Partition, describeFailedJob(p.NewestFailed))
			named++
		}
	}
	f.do("See their keys and reasons:", "consumer", "failed", operand(c.Name)).
		do("Fix the worker. Then run them again:", "consumer", "redrive", operand(c.Name)).
		do("Or give them up:", "consumer", "discard", operand(c.Name))
}

func fullOfFailed(c *adminv1.Consumer) bool {
	return slices.ContainsFunc(c.PartitionStates, (*adminv1.ConsumerPartition).GetFullOfFailed)
}

func describeFailedJob(r *adminv1.UnfinishedRecord) string {
	text := describePlace(r)
	if r.LastError != "" {
		text += ": " + strconv.Quote(r.LastError)
	}
	return text
}
