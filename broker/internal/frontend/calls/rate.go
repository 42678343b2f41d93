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

// A call costs far more than a publish, even if the client cancels it at once (CVE-2023-44487). So all calls of a lane
// get callRate a second, after a burst. Health checks have the same rate for themselves, so that other calls cannot block
// them. Above the rate, the calls wait in the order in which they came, but at most for MaxWait.
const (
	callRate  = 500
	callBurst = 100
	MaxWait   = 100 * time.Millisecond
)

// recordRate is how many calls of LogService a second the clients of a lane may make. That is about what two processors can serve. A client that
// publishes more needs ProduceStream, where a record costs much less. RestoreRecords has this rate too, so that a mirror of many
// partitions leaves callRate to operators.
const recordRate = 10_000

// Lane has the rates that some callers share. Callers without an identity have a lane, the clients of each quota have
// one, and all others have one. So none of these can use up the rates of another.
type Lane struct{ Calls, Checks, Records *rate.Limiter }

func newLane() Lane {
	return Lane{rate.NewLimiter(callRate, callBurst), rate.NewLimiter(callRate, callBurst), rate.NewLimiter(recordRate, recordRate/10)}
}

// strangers is the key of the lane for callers without an identity. No quota has this name.
const strangers = auth.Everyone

func (g *Gate) laneOf(principal string, known bool) Lane {
	key := strangers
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

// Turn waits until a call may begin, and returns the name that it proves. It refuses a call that would wait too long.
func (g *Gate) Turn(c *Call) (name string, err error) {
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
	if limiter.Allow() { // below the rate there is no deadline, which a pause of the node could use up
		return name, nil
	}
	wait, cancel := context.WithTimeout(g.ending, MaxWait)
	defer cancel()
	if limiter.Wait(wait) == nil || g.ending.Err() != nil { // when the node stops, the handlers say so
		return name, nil
	}
	return name, &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: MaxWait, Value: limit,
		Message: fmt.Sprintf("more than %d calls a second, over all clients of this node that share this rate: call less often", limit)}
}
