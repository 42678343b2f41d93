package consume

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/consumers"
)

// Many Kafka applications choose a new group for each run, and leave thousands behind. If a node has that many idle
// groups, its background work skips them: health checks, lag metrics and forecasts. Requests of operators still show
// them.

const (
	// maxIdle is how many idle groups a node watches.
	maxIdle = 100
	// A group is idle once standaloneMemberTime has passed since its last member or commit. If it was in use for
	// establishedAfter or longer, it has more likely failed or runs daily, so it is idle only after establishedFor.
	establishedAfter = 10 * time.Minute
	establishedFor   = 48 * time.Hour
)

// idleGroups finds the Kafka groups that nobody uses.
type idleGroups struct {
	mu      sync.Mutex // guards the fields below; taken after Partition.mu
	used    map[string]usedGroup
	skipped map[string]bool // never changed, only replaced
}

// usedGroup has the times of the first and the last use of a group.
type usedGroup struct{ first, last time.Time }

// use notes that the named groups are in use: they have a member, or have had a commit or a seek.
func (g *idleGroups) use(now time.Time, names ...string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.used == nil {
		g.used = make(map[string]usedGroup)
	}
	for _, name := range names {
		g.used[name] = usedGroup{first: cmp.Or(g.used[name].first, now), last: now}
	}
}

// choose decides which of the given groups the node skips: the idle ones, if there are more than maxIdle. It takes
// ownership of the map.
func (g *idleGroups) choose(now time.Time, groups map[string]bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for name, u := range g.used {
		if quiet := now.Sub(u.last); quiet >= establishedFor {
			delete(g.used, name)
		} else if quiet < standaloneMemberTime || u.last.Sub(u.first) >= establishedAfter {
			// The group is in use, or was in use for long enough to stay watched.
			delete(groups, name)
		}
	}
	g.skipped = nil
	if len(groups) > maxIdle {
		g.skipped = groups
	}
}

// current returns the groups that the node skips. The caller must not change the map.
func (g *idleGroups) current() map[string]bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.skipped
}

// findIdle looks for idle groups in the partitions that this node leads.
func (cs *Consumers) findIdle(now time.Time) {
	groups := make(map[string]bool, len(cs.idleKafkaGroups.current()))
	for p := range cs.Led {
		p.mu.Lock()
		for c := range p.state.All() {
			if p.ofKafkaLocked(c) {
				groups[c.Name] = true
			}
		}
		p.mu.Unlock()
	}
	cs.idleKafkaGroups.choose(now, groups)
}

// splitLocked returns the consumers that background work watches, in the order of their names, and up to maxSkipped of
// the idle Kafka groups that it skips. Unless wanted is nil, it returns only those with a wanted name.
func (p *Partition) splitLocked(maxSkipped int, wanted func(string) bool) (watched, skipped []*consumers.Consumer) {
	idle := p.node.idleKafkaGroups.current()
	for c := range p.state.All() {
		if wanted != nil && !wanted(c.Name) {
			continue
		}
		if !idle[c.Name] || !p.ofKafkaLocked(c) {
			watched = append(watched, c)
		} else if len(skipped) < maxSkipped {
			skipped = append(skipped, c)
		}
	}
	slices.SortFunc(watched, func(a, b *consumers.Consumer) int { return cmp.Compare(a.Name, b.Name) })
	return watched, skipped
}

// watchedStates describes the stored consumers that the node does not skip.
func (p *Partition) watchedStates() []State {
	return p.statesOf(func() []*consumers.Consumer {
		watched, _ := p.splitLocked(0, nil)
		return watched
	})
}

// splitStates describes the consumers that splitLocked returns, and marks the skipped ones as Unwatched. watched also
// has the unmoved consumers, as statesWithUnmoved describes them.
func (p *Partition) splitStates(maxSkipped int, wanted func(string) bool) (watched, skipped []State) {
	n := 0
	all := p.statesWithUnmoved(func() []*consumers.Consumer {
		watched, skipped := p.splitLocked(maxSkipped, wanted)
		n = len(skipped)
		return append(skipped, watched...)
	}, wanted)
	for i := range n {
		all[i].Unwatched = true
	}
	return all[n:], all[:n:n]
}

// Watched describes the consumers of the cluster for background checks. It is like Routine, but returns at most one
// idle group for each partition. At the coordinator, it also tells all nodes which groups have members.
func (cs *Consumers) Watched(ctx context.Context) (found []api.ConsumerState, silent []api.SilentPartition) {
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	r := consumersRequest{Routine: true, Watched: true}
	for _, reader := range cs.Readers("") {
		r.InUse = append(r.InUse, reader.Consumer)
	}
	r.InUse = slices.Compact(r.InUse)
	got, silent, _ := cs.describe(ctx, r, cs.Catalog.State().Living()) // silent says more than the error
	return got.described(), silent
}
