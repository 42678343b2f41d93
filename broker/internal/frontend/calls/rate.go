package calls

import (
	"context"
	"fmt"
	"strings"
	"time"

	"golang.org/x/time/rate"

	"github.com/tidewire/tidewire/internal/auth"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// A call costs far more than a publish, even if the client cancels it at once (CVE-2023-44487). So the callers of one
// Lane together get callRate calls a second, after a burst. Health checks have a separate limit of the same size, so
// that other calls cannot block them. Above the rate, calls wait in order of arrival, for at most MaxWait.
const (
	callRate  = 500
	callBurst = 100
	MaxWait   = 100 * time.Millisecond
)

// recordRate is how many calls of LogService a second the clients of a lane may make. That is about what two processors
// can serve. A client that publishes more needs ProduceStream, where a record costs much less. RestoreRecords has this
// rate too, so that a mirror of many partitions leaves callRate to operators.
const recordRate = 10_000

// Lane is a set of rate limits that a class of callers shares. There is one lane for callers without an identity, one
// for the clients of each quota, and one for all others. So no class can use up the rates of another.
type Lane struct{ Calls, Checks, Records *rate.Limiter }

func newLane() Lane {
	return Lane{
		Calls:   rate.NewLimiter(callRate, callBurst),
		Checks:  rate.NewLimiter(callRate, callBurst),
		Records: rate.NewLimiter(recordRate, recordRate/10),
	}
}

// anonymousLane is the key of the lane for callers without an identity. No quota has this name.
const anonymousLane = auth.Everyone

// laneOf returns the rate limits for a caller, and creates them on first use.
func (g *Gate) laneOf(principal string, known bool) Lane {
	key := anonymousLane // unless a quota applies to the caller, or it is known
	if tabs := g.env.Usage.Meter(principal).Tabs(); len(tabs) > 0 {
		key = tabs[0].Who
	} else if known {
		return g.Lane
	}
	own, ok := g.lanes.Load(key)
	if !ok {
		own, _ = g.lanes.LoadOrStore(key, newLane())
	}
	return own.(Lane)
}

// AwaitRateLimit waits until a call may begin, and refuses a call that would wait too long. It returns
// the name that the call's credentials prove.
func (g *Gate) AwaitRateLimit(c *Call) (name string, err error) {
	principal, known := g.principalOf(c)
	name = auth.NameIn(principal)
	lane := g.laneOf(principal, known)
	limiter := lane.Calls
	limit := uint64(callRate)
	if AboutRecords(c.Method) || c.Method == adminv1.StreamService_RestoreRecords_FullMethodName {
		limiter = lane.Records
		limit = recordRate
	} else if strings.HasPrefix(c.Method, "/grpc.health.v1.Health/") {
		limiter = lane.Checks
	}
	if limiter.Allow() { // tried first without a deadline, which a pause of the process could use up
		return name, nil
	}
	wait, cancel := context.WithTimeout(g.stopping, MaxWait)
	defer cancel()
	if limiter.Wait(wait) == nil || g.stopping.Err() != nil { // when the node stops, the handlers say so
		return name, nil
	}
	return name, &wire.Error{
		Code:       wire.CodeOverloaded,
		Bits:       wire.ErrorRetriable,
		RetryAfter: MaxWait,
		Value:      limit,
		Message: fmt.Sprintf(
			"more than %d calls a second, over all clients of this node that share this rate: call less often", limit),
	}
}
