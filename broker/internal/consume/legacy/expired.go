package legacy

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// An election restarts the timer after which a partition removes an unused consumer. So a member can return when its
// consumer has expired in only some partitions. These would repeat all records since the first join.
// Their leaders therefore remember the last offsets. Without that memory they repeat records, and skip none.
// A node forgets them when it stops leading, because it may miss a later seek.

// mostExpired is how many expired consumers the leader of a partition remembers.
const mostExpired = 64

type expiredConsumer struct {
	name   string
	since  int64
	expiry time.Duration
	floor  uint64
}

// expiredConsumers has the oldest first.
type expiredConsumers []expiredConsumer

func (all *expiredConsumers) forget(name string) {
	*all = slices.DeleteFunc(*all, func(e expiredConsumer) bool { return e.name == name })
}

func (m *memory) LeaderChanged() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.expired = nil
}

func (m *memory) Expired(c *consumers.Consumer) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.expired.forget(c.Name)
	since := cmp.Or(c.Since, m.madeFor[c.Name].since)
	m.expired = append(m.expired[max(0, len(m.expired)+1-mostExpired):], expiredConsumer{c.Name, since, c.Config.Expire, c.Floor})
}

// expiredHere reports whether the consumer of q has expired here, and still exists in another partition or for its
// member. first is its Since there, or 0 if only the other streams in elsewhere can tell.
//
// The Since of one consumer differs slightly between partitions that were joined at once. That of a new consumer with the
// same name is later by at least the expiry, unless it starts at a time in the past.
func (m *memory) expiredHere(q *wire.Consume, first int64, elsewhere []consume.State) (expiredConsumer, bool) {
	if len(elsewhere) > 0 {
		first = cmp.Or(first, elsewhere[0].Since)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, e := range m.expired {
		if e.name == q.Consumer && q.Join == wire.JoinAgain {
			return e, true
		}
		if e.name == q.Consumer && first != 0 && q.Start.From != wire.FromTime {
			return e, max(first-e.since, e.since-first) < e.expiry.Milliseconds()
		}
	}
	return expiredConsumer{}, false
}
