package engine

import (
	"crypto/rand"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/base/failures"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/engine/coordinator"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/storage"
)

// groups has the consumer groups of Kafka clients. The leader of the catalog coordinates all of them.
type groups struct {
	mu      sync.Mutex // guards the fields below; its holder never waits
	all     *coordinator.Coordinator
	tenure  *tenure // nil while this node is not the coordinator
	ticking bool    // a goroutine runs tickGroups
	storing bool    // a goroutine runs storeGroups
}

// tenure is one period in which this node is the coordinator. groups.mu guards it.
type tenure struct {
	*coordinator.Coordinator
	term    storage.Term    // of the catalog
	leading <-chan struct{} // the catalog returns another one after this node has lost the lead
	began   time.Time
	fence   string // of clients that are not members
	commits uint64
	used    bool // the catalog stores the records. A cluster in which no client uses a group stores none

	records       map[string]*groupRecord // by name
	next, writing *groupWrite
	sweep         time.Time // when the next one is due

	room *groupRoom // after loadGroups, only storeGroups uses it
}

// GroupError is an error of Kafka's group protocol, with an explanation for the operator.
type GroupError struct {
	Code    *kerr.Error
	Message string
}

func (e *GroupError) Error() string { return e.Message }

func groupError(code *kerr.Error, format string, args ...any) error {
	return &GroupError{code, fmt.Sprintf(format, args...)}
}

// tickEvery is the precision of the coordinator's timeouts.
const tickEvery = 50 * time.Millisecond

func (en *Engine) newCoordinator() *coordinator.Coordinator {
	all := coordinator.New(&en.Memory.State, rand.Text)
	all.Changed = func(name string) { en.groups.tenure.changed(name) }
	all.Left = func(name string, m *coordinator.JoinRequest, lost bool, others int) {
		en.countExit(name, m, failures.ExitReason(lost, others))
	}
	all.Replaced = func(name string, m *coordinator.JoinRequest) { en.countExit(name, m, diagnose.MemberReplaced) }
	all.Count = func(owner string, restored bool) (func(), error) {
		meter := en.Usage.Meter(owner)
		if restored {
			return meter.Resume(), nil
		}
		end, err := meter.Open(auth.Subscriptions)
		if err != nil { // clients retry this code, so they can wait for the session of a crashed member to end
			return nil, groupError(kerr.CoordinatorNotAvailable, "%s", en.WireError(err).Message)
		}
		return end, nil
	}
	return all
}

// coordinate calls do with groups.mu. If this node is not the coordinator, it returns kerr.NotCoordinator instead.
func (en *Engine) coordinate(do func(t *tenure, now time.Time) error) error {
	g := &en.groups
	g.mu.Lock()
	defer g.mu.Unlock()
	catalog := en.Catalog.Group()
	now := time.Now()
	term := catalog.Term()
	leading := catalog.Leading()
	leads := catalog.IsLeader() && !en.Stalled.Load()
	if t := g.tenure; t != nil && (!leads || t.term != term || t.leading != leading) {
		g.resignLocked()
	}
	if !leads {
		return kerr.NotCoordinator
	}
	if g.tenure == nil {
		g.tenure = &tenure{Coordinator: g.all, term: term, leading: leading, began: now, fence: rand.Text()}
		en.loadGroups(g.tenure)
	}
	err := do(g.tenure, now)
	if !g.ticking && !g.all.Idle() {
		g.ticking = en.Requests.Go(en.tickGroups)
	}
	if !g.storing && g.tenure.next != nil {
		g.storing = en.Requests.Go(en.storeGroups)
	}
	return err
}

// resignLocked ends the tenure.
func (g *groups) resignLocked() {
	if w := g.tenure.next; w != nil {
		w.finish(kerr.NotCoordinator)
	}
	g.all.Reset()
	g.tenure = nil
}

// Coordinates returns kerr.NotCoordinator unless this node answers requests about Kafka groups.
func (en *Engine) Coordinates() error {
	return en.coordinate(func(*tenure, time.Time) error { return nil })
}

// tickGroups gives the coordinator the time while it has members.
func (en *Engine) tickGroups() {
	for range en.Every(tickEvery) {
		_ = en.coordinate(func(t *tenure, now time.Time) error { t.Tick(now); return nil })
		g := &en.groups
		g.mu.Lock()
		idle := g.all.Idle()
		g.ticking = !idle
		g.mu.Unlock()
		if idle {
			return
		}
	}
}

// Readers returns the members of a Kafka group, or of all groups for "", if this node coordinates them.
func (en *Engine) Readers(name string) (readers []consume.Reader) {
	members := make(map[string][]coordinator.Member)
	_ = en.coordinate(func(t *tenure, _ time.Time) error {
		for _, name := range namesIn(t, name) {
			for _, key := range t.Keys(name) {
				members[name] = append(members[name], t.Describe(key).Members...)
			}
		}
		return nil
	})
	for name, of := range members {
		for _, m := range of {
			r := consume.Reader{Consumer: name, Name: m.ID, Streams: make(map[string][]int32)}
			for _, topic := range m.Topics {
				r.Streams[topic] = nil
			}
			var has kmsg.ConsumerMemberAssignment
			_ = has.ReadFrom(m.Assignment) // the member has no partition yet, or another protocol
			for _, t := range has.Topics {
				if _, subscribes := r.Streams[t.Topic]; subscribes {
					r.Streams[t.Topic] = t.Partitions
				}
			}
			readers = append(readers, r)
		}
	}
	return readers
}

// namesIn returns name, or for "" the names of all groups with members.
func namesIn(t *tenure, name string) []string {
	if name == "" {
		return slices.Collect(t.Names())
	}
	return []string{name}
}
