package impact

import (
	"fmt"

	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// DropsJobs describes a queue without a dead-letter subject.
const DropsJobs = "It has no dead_letter, so it drops the records that are rejected or fail too often."

// ConsumerDangers returns sentences about what a consumer can lose with the settings next, apart from its filters.
func ConsumerDangers(now *adminv1.Consumer, next *adminv1.ConsumerSettings) (dangers []string) {
	expiry, expiryBefore := next.Expire.AsDuration(), now.Expire.AsDuration()
	if expiry > 0 && (expiryBefore == 0 || expiry < expiryBefore) {
		dangers = append(dangers,
			fmt.Sprintf("The cluster deletes it and its committed offsets if no client uses it for %s.", prose.Duration(expiry)))
	}
	most, mostBefore := next.MaxDeliveries, now.Queue.GetMaxDeliveries()
	failsSooner := most > 0 && (mostBefore == 0 || most < mostBefore)
	if next.DeadLetter == "" && (now.Queue.GetDeadLetter() != "" || failsSooner) {
		dangers = append(dangers, DropsJobs)
	}
	return dangers
}
