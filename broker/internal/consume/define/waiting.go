package define

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/proto/wire"
)

// A member whose filters match no stream has no leader to join. It declares its consumer at any node, and repeats that
// by its ID while it waits, so that the consumer does not expire.

// waitingTime is how long a waiting member counts as present after its request.
const waitingTime = 10 * time.Second

// waiting has the consumers with an expiry whose members wait for a stream at this node.
type waiting struct {
	mu   sync.Mutex
	byID map[uint64]waiter
}

// waiter is the name of such a consumer, and the time of its member's last request.
type waiter struct {
	name  string
	asked time.Time
}

// note records that a member of c is waiting now.
func (w *waiting) note(c *definitions.Consumer) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if c.Config.Expire != 0 {
		w.byID[c.ID] = waiter{name: c.Name, asked: time.Now()}
	}
}

// addTo marks the consumers with waiting members as in use in idle, a result of consume.Consumers.Idle. It forgets
// members that no longer wait.
func (w *waiting) addTo(idle map[uint64]time.Duration, state *catalog.State) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for id, m := range w.byID {
		c := state.Consumers.Owner(m.name, id)
		if c != nil && time.Since(m.asked) < waitingTime && len(streamsOf(state, c)) == 0 {
			idle[c.ID] = 0
		} else {
			delete(w.byID, id)
		}
	}
}

// DeclareWaiting creates or finds the consumer of a member whose filters match no stream. It implements
// consume.Definer.
func (d *Definer) DeclareWaiting(ctx context.Context, q *wire.Consume,
	who consume.Applicant) (_ wire.Stored, changed string, err error) {
	none := wire.Stored{Config: q.Config}
	if err := consume.ValidSettings(q.Consumer, &q.Config); err != nil {
		return none, "", err
	}
	confirming, cancel := context.WithTimeout(ctx, replica.ConfirmTime)
	defer cancel()
	if d.Catalog.Confirm(confirming) != nil {
		return none, "", &wire.Error{Code: wire.CodeNotLeader, Bits: wire.ErrorRetriable,
			Message: "this node does not reach a majority of the cluster: ask another node"}
	}
	defer d.names.Claim(q.Consumer)()
	table := d.Catalog.State().Consumers
	c := table.Owner(q.Consumer, q.ID)
	if wasRemoved(table, q) {
		return none, "", errRemoved(q.Consumer)
	} else if c == nil {
		q.Start = wire.Start{From: wire.FromFirst} // any stream is newer than the member
		changed, err = d.declare(ctx, q, who)
		c = newestCovering(d.Catalog.State().Consumers, q)
		if err != nil || c == nil {
			return none, changed, cmp.Or(err, errChanged(q.Consumer))
		}
	}
	if err := authorize(who, c); err != nil {
		return none, changed, err
	}
	d.waiting.note(c)
	stored := wire.Stored{Config: c.Config, ID: c.ID, Revision: c.Revision}
	justStarted := q.ID == 0
	return stored, changed, d.takePrecedence(ctx, c, justStarted)
}

// takePrecedence makes c the consumer that gets the next matching stream, among the provisional consumers with its
// name. A provisional consumer is one that has never had a stream. A new stream goes to the one with the latest
// revision, so takePrecedence stores c again, unchanged.
//
// justStarted says that the member has just started. A running member takes precedence only once for each new consumer
// with the name, or two members would alternate for ever.
func (d *Definer) takePrecedence(ctx context.Context, c *definitions.Consumer, justStarted bool) error {
	return d.apply(ctx, func(state *catalog.State) (*change, error) {
		current := state.Consumers.Owner(c.Name, c.ID)
		ahead := func(other *definitions.Consumer) bool {
			changedSince := justStarted && other.Revision > current.Revision
			newer := other.ID > current.Revision || changedSince
			return other.Provisional && newer
		}
		if current == nil || !current.Provisional || !slices.ContainsFunc(state.Consumers.Named(current.Name), ahead) {
			return nil, nil
		}
		return &change{Edit: state.Consumers.Edit(current.Name, current.Next())}, nil
	})
}

// newestCovering returns the newest consumer that has the name, the kind and all filters of a member, or nil.
func newestCovering(table *definitions.Table, q *wire.Consume) *definitions.Consumer {
	for _, c := range slices.Backward(table.Named(q.Consumer)) {
		if c.Config.Kind == q.Config.Kind && definitions.Subset(q.Config.Filters, c.Config.Filters) {
			return c
		}
	}
	return nil
}

// isWaiting reports whether the declaration comes from a member without a stream.
func (x *declaration) isWaiting() bool { return x.q.Member != "" && x.q.Stream == 0 }
