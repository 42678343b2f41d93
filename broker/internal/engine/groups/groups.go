package groups

import (
	"crypto/rand"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/failures"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/broker/internal/engine/coordinator"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/storage"
)

// Groups has the consumer groups of Kafka clients. The leader of the catalog coordinates all of them.
type Groups struct {
	*env.Env

	disk      *disk.Disk
	guard     *access.Guard
	peers     *peer.Peers
	consumers *consume.Consumers

	mu          sync.Mutex // guards the fields below; its holder never waits
	coordinator *coordinator.Coordinator
	tenure      *tenure // nil while this node is not the coordinator
	ticking     bool    // a goroutine runs tick
	storing     bool    // a goroutine runs store
}

// New returns the Groups of a node. It starts nothing.
func New(nodeEnv *env.Env, dk *disk.Disk, gd *access.Guard, ps *peer.Peers, cs *consume.Consumers) *Groups {
	gs := &Groups{Env: nodeEnv, disk: dk, guard: gd, peers: ps, consumers: cs}
	gs.coordinator = gs.newCoordinator()
	peer.Handle(ps, peer.AskGroupNews, gs.answerNews)
	return gs
}

// tenure is the state of one uninterrupted period in which this node is the coordinator. Groups.mu guards it.
type tenure struct {
	*coordinator.Coordinator
	term    storage.Term    // of the catalog
	leading <-chan struct{} // identifies this leadership: the catalog has a new channel for each
	began   time.Time
	fence   string // the Generation.Fence for commits of clients that are not members
	commits uint64 // counts commits, for Generation.Number
	used    bool   // the catalog stores the records. A cluster in which no client uses a group stores none

	records   map[string]*groupRecord // by name
	nextWrite *groupWrite             // collects changes; nil: there are none
	writing   *groupWrite             // the write in progress, or nil
	nextSweep time.Time               // when the next sweep is due

	room *groupRoom // the space of the records in the catalog; after load, only store uses it
}

// Error is an error of Kafka's group protocol, with an explanation for the operator.
type Error struct {
	Code    *kerr.Error
	Message string
}

func (e *Error) Error() string { return e.Message }

func refusal(code *kerr.Error, format string, args ...any) error {
	return &Error{Code: code, Message: fmt.Sprintf(format, args...)}
}

// tickEvery is the precision of the coordinator's timeouts.
const tickEvery = 50 * time.Millisecond

// newCoordinator returns a coordinator whose callbacks use the records, the quotas and the failure counts of this node.
func (gs *Groups) newCoordinator() *coordinator.Coordinator {
	all := coordinator.New(&gs.Memory.State, rand.Text)
	all.Changed = func(name string) { gs.tenure.markChanged(name) }
	all.Left = func(name string, m *coordinator.JoinRequest, lost bool, others int) {
		gs.countExit(name, m, failures.ExitReason(lost, others))
	}
	all.Replaced = func(name string, m *coordinator.JoinRequest) { gs.countExit(name, m, diagnose.MemberReplaced) }
	all.Count = func(owner string, restored bool) (func(), error) {
		meter := gs.Usage.Meter(owner)
		if restored {
			return meter.Resume(), nil
		}
		end, err := meter.Open(auth.Subscriptions)
		if err != nil { // clients retry this code, so they can wait for the session of a crashed member to end
			return nil, refusal(kerr.CoordinatorNotAvailable, "%s", gs.WireError(err).Message)
		}
		return end, nil
	}
	return all
}

// coordinate calls do with Groups.mu held. It begins or ends the tenure as the leadership of the catalog requires. If
// this node is not the coordinator, it returns kerr.NotCoordinator instead of calling do.
func (gs *Groups) coordinate(do func(t *tenure, now time.Time) error) error {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	catalog := gs.Catalog.Group()
	now := time.Now()
	term := catalog.Term()
	leading := catalog.Leading()
	leads := catalog.IsLeader() && !gs.Stalled.Load()
	if t := gs.tenure; t != nil {
		// Another node may have been the coordinator in between. The state in memory is then outdated, even if this
		// node leads again.
		interrupted := t.term != term || t.leading != leading
		if interrupted || !leads {
			gs.resignLocked()
		}
	}
	if !leads {
		return kerr.NotCoordinator
	}
	if gs.tenure == nil {
		gs.tenure = &tenure{Coordinator: gs.coordinator, term: term, leading: leading, began: now, fence: rand.Text()}
		gs.load(gs.tenure)
	}
	err := do(gs.tenure, now)
	if !gs.ticking && !gs.coordinator.Idle() {
		gs.ticking = gs.Requests.Go(gs.tick)
	}
	if !gs.storing && gs.tenure.nextWrite != nil {
		gs.storing = gs.Requests.Go(gs.store)
	}
	return err
}

// resignLocked ends the tenure.
func (gs *Groups) resignLocked() {
	if w := gs.tenure.nextWrite; w != nil {
		w.finish(kerr.NotCoordinator)
	}
	gs.coordinator.Reset()
	gs.tenure = nil
}

// Coordinates returns kerr.NotCoordinator unless this node answers requests about Kafka groups.
func (gs *Groups) Coordinates() error {
	return gs.coordinate(func(*tenure, time.Time) error { return nil })
}

// tick calls Coordinator.Tick periodically, until there are no groups left.
func (gs *Groups) tick() {
	for range gs.Every(tickEvery) {
		_ = gs.coordinate(func(t *tenure, now time.Time) error {
			t.Tick(now)
			return nil
		})
		gs.mu.Lock()
		idle := gs.coordinator.Idle()
		gs.ticking = !idle
		gs.mu.Unlock()
		if idle {
			return
		}
	}
}

// Readers returns the members of a Kafka group, or of all groups for "", if this node coordinates them.
func (gs *Groups) Readers(name string) (readers []consume.Reader) {
	members := make(map[string][]coordinator.Member)
	_ = gs.coordinate(func(t *tenure, _ time.Time) error {
		for _, name := range namesIn(t, name) {
			for _, key := range t.Keys(name) {
				members[name] = append(members[name], t.Describe(key).Members...)
			}
		}
		return nil
	})
	for name, group := range members {
		for _, m := range group {
			r := consume.Reader{Consumer: name, Name: m.ID, Streams: make(map[string][]int32)}
			for _, topic := range m.Topics {
				r.Streams[topic] = nil
			}
			var has kmsg.ConsumerMemberAssignment
			_ = has.ReadFrom(m.Assignment) // it fails if the member has no partition yet, or another protocol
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
