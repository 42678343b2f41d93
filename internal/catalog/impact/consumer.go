package impact

import (
	"fmt"

	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// DropsJobs describes a queue that has no dead-letter subject, and keeps no failed jobs.
const DropsJobs = "It has no dead_letter and keeps no failed jobs, so it drops the records that are rejected or fail too often."

// ConsumerDangers returns warnings about what a consumer can lose if its settings change from now to next. It does not
// look at the filters.
func ConsumerDangers(now *adminv1.Consumer, next *adminv1.ConsumerSettings) (dangers []string) {
	expiry := next.Expire.AsDuration()
	expiryBefore := now.Expire.AsDuration()
	expiresSooner := expiry > 0 && (expiryBefore == 0 || expiry < expiryBefore)
	if expiresSooner {
		dangers = append(dangers,
			fmt.Sprintf("The cluster deletes it and its committed offsets if no client uses it for %s.",
				prose.Duration(expiry)))
	}
	deliveries := next.MaxDeliveries
	deliveriesBefore := now.Queue.GetMaxDeliveries()
	failsSooner := deliveries > 0 && (deliveriesBefore == 0 || deliveries < deliveriesBefore)
	drops := func(deadLetter string, discards bool) bool {
		return deadLetter == "" && (discards || !now.Queue.GetCanKeepFailed())
	}
	droppedBefore := drops(now.Queue.GetDeadLetter(), now.Queue.GetDiscardFailed())
	if drops(next.DeadLetter, next.DiscardFailed) && (!droppedBefore || failsSooner) {
		dangers = append(dangers, DropsJobs)
	}
	return dangers
}
