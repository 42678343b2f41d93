package kafka

import (
	"errors"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/frontend/kafka/coordinator"
	"github.com/tidewire/tidewire/broker/internal/scope"
	"github.com/tidewire/tidewire/proto/wire"
)

// groups has the members of all groups while this node leads the catalog.
type groups struct {
	mu      sync.Mutex // guards the fields below; its holder never waits
	all     *coordinator.Coordinator
	term    uint64 // of the catalog, in which the members have joined
	ticking bool   // a goroutine runs Door.tick
}

// tickEvery is the precision of the coordinator's timeouts.
const tickEvery = 50 * time.Millisecond

// coordinate calls do with the coordinator. If this node does not lead the catalog, it returns kerr.NotCoordinator instead.
func (d *Door) coordinate(do func(all *coordinator.Coordinator, now time.Time) error) error {
	g := &d.groups
	g.mu.Lock()
	defer g.mu.Unlock()
	leads, term := d.Catalog.Leads() && !d.Stalled.Load(), uint64(d.Catalog.Group().Term())
	if !leads || term != g.term { // another node may have coordinated the groups meanwhile
		g.all.Reset()
	}
	if g.term = term; !leads {
		return kerr.NotCoordinator
	}
	err := do(g.all, time.Now())
	if !g.ticking && !g.all.Idle() {
		g.ticking = d.Requests.Go(d.tick)
	}
	return err
}

// tick gives the coordinator the time while it has groups.
func (d *Door) tick() {
	for range d.Every(tickEvery) {
		_ = d.coordinate(func(all *coordinator.Coordinator, now time.Time) error { all.Tick(now); return nil })
		g := &d.groups
		g.mu.Lock()
		idle := g.all.Idle()
		g.ticking = !idle
		g.mu.Unlock()
		if idle {
			return
		}
	}
}

// Readers returns the members of a group, or of all groups for "", if this node coordinates them.
func (d *Door) Readers(group string) (readers []consume.Reader) {
	for name, about := range d.describeAll(func(all *coordinator.Coordinator) []string {
		if group == "" {
			return all.Groups()
		}
		return []string{group}
	}) {
		for _, m := range about.Members {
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

// describeAll describes the groups that choose names. It returns none unless this node coordinates them.
func (d *Door) describeAll(choose func(*coordinator.Coordinator) []string) map[string]coordinator.Description {
	found := make(map[string]coordinator.Description)
	_ = d.coordinate(func(all *coordinator.Coordinator, _ time.Time) error {
		for _, name := range choose(all) {
			found[name] = all.Describe(name)
		}
		return nil
	})
	return found
}

// anyTopic stands for the topics of a member whose protocol the door does not know.
const anyTopic = ">"

// readsTopics returns an error unless a client may read all of these topics. That is the right to a group whose members subscribe to them.
func (c *conn) readsTopics(may scope.Rights, topics iter.Seq[string]) error {
	state := c.door.Catalog.State()
	for topic := range topics {
		subjects := []string{topic}
		if st := state.Stream(topic); st != nil {
			subjects = st.AllSubjects()
		}
		if err := may(auth.Read, "", subjects...); err != nil {
			return err
		}
	}
	return nil
}

// seesGroup reports whether a group has members, and the client may know of them.
func (c *conn) seesGroup(all *coordinator.Coordinator, group string) bool {
	return all.HasMembers(group) && c.readsTopics(c.caller.MayUnaudited, all.Topics(group)) == nil
}

var errGroupName = refused(kerr.InvalidGroupID, "%v", errTopicName)

// inGroup is Door.coordinate for a request that names a group.
func (c *conn) inGroup(group string, do func(all *coordinator.Coordinator, now time.Time) error) error {
	if wire.ValidConsumerName(group) != nil {
		return errGroupName
	}
	return c.door.coordinate(do)
}

// coordinates returns an error unless this node answers requests about a group.
func (c *conn) coordinates(group string) error {
	return c.inGroup(group, func(*coordinator.Coordinator, time.Time) error { return nil })
}

// asMember is inGroup for a request of a member. Each request checks the rights, because rules and the other members change.
func (c *conn) asMember(r coordinator.Ref, do func(all *coordinator.Coordinator, now time.Time) error) error {
	return c.inGroup(r.Group, func(all *coordinator.Coordinator, now time.Time) error {
		err := c.readsTopics(c.caller.May, all.Topics(r.Group))
		switch {
		case err == nil:
			if err := c.sameStreams(all, now, r); err != nil {
				return err
			}
			return do(all, now)
		case !errors.Is(err, auth.ErrDenied):
			return err
		case !all.Has(r.Group, r.Member): // as for a group that does not exist
			return kerr.UnknownMemberID
		}
		_ = all.Leave(now, r) // or the others would wait for it
		return deniedGroup(r.Group, err)
	})
}

// streamsOf returns the ids of the streams of those topics that exist.
func (c *conn) streamsOf(topics []string) map[string]uint64 {
	ids, state := make(map[string]uint64), c.door.Catalog.State()
	for _, topic := range topics {
		if st := state.Stream(topic); st != nil {
			ids[topic] = st.ID
		}
	}
	return ids
}

// sameStreams removes a member if one of its topics was made anew since it joined. Clients know topics only by name, so it would go on at its
// old offsets, and skip the records before them. As a new member, it asks for the offsets again.
func (c *conn) sameStreams(all *coordinator.Coordinator, now time.Time, r coordinator.Ref) error {
	state := c.door.Catalog.State()
	for topic, id := range all.Streams(r.Group, r.Member) {
		if st := state.Stream(topic); st != nil && st.ID != id {
			_ = all.Leave(now, r)
			return refused(kerr.UnknownMemberID, "The topic %s was deleted and made anew. The members of the group %s join again, and have no offsets there.", topic, r.Group)
		}
	}
	return nil
}

// deniedGroup returns the error for a client that may not read a topic of a group. Other errors stay as they are.
func deniedGroup(group string, err error) error {
	if !errors.Is(err, auth.ErrDenied) {
		return err
	}
	return refused(kerr.GroupAuthorizationFailed, "A member of the group %s must be allowed to read the topics of all its members: %v", group, err)
}

// outcome is a late answer of the coordinator.
type outcome[T any] struct {
	value T
	err   error
}

// await calls begin, which hands answer to the coordinator unless it returns an error, and waits for the answer.
func await[T any](c *conn, begin func(answer func(T, error)) error) (value T, err error) {
	got := make(chan outcome[T], 1)
	if err := begin(func(value T, err error) { got <- outcome[T]{value, err} }); err != nil {
		return value, err
	}
	select {
	case o := <-got:
		return o.value, o.err
	case <-c.ctx.Done():
		return value, kerr.NotCoordinator
	}
}

// groupCode returns the code of an error about a group or its offsets. again is the one that has the client try again.
func (c *conn) groupCode(err error, again *kerr.Error) int16 {
	if _, is := errors.AsType[*refusal](err); is || err == nil {
		return c.code(err)
	}
	if code, is := errors.AsType[*kerr.Error](err); is {
		return code.Code
	}
	switch told := c.door.WireError(err); {
	case told.Code == wire.CodeConsumerExists:
		return c.refuse(kerr.GroupAuthorizationFailed, told.Message)
	case told.Code == wire.CodeTooLarge:
		return c.refuse(kerr.OffsetMetadataTooLarge, told.Message)
	case told.Code == wire.CodeOverloaded, told.Code == wire.CodeNotLeader && again == kerr.CoordinatorLoadInProgress: // clients repeat these in silence
		return c.refuse(again, told.Message)
	case told.Bits&wire.ErrorRetriable != 0:
		return again.Code
	}
	return c.code(err)
}

// memberCode is groupCode for the requests of members.
func (c *conn) memberCode(err error) int16 { return c.groupCode(err, kerr.CoordinatorNotAvailable) }

// offsetCode is groupCode for the requests that ask the leaders of partitions.
func (c *conn) offsetCode(err error) int16 { return c.groupCode(err, kerr.CoordinatorLoadInProgress) }

// orEmpty returns "" for a null string.
func orEmpty(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

// orNull returns a null string for "".
func orNull(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}

// distinct sorts names, and drops those that repeat. So a small request cannot ask for a large answer.
func distinct(names []string) []string {
	slices.Sort(names)
	return slices.Compact(names)
}
