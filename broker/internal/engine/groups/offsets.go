package groups

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/engine/coordinator"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/interop/importnames"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/internal/timeline"
	"github.com/tidewire/tidewire/internal/timeline/actor"
	"github.com/tidewire/tidewire/proto/wire"
)

// FetchOffsets fills in the committed offsets of a Kafka group; see consume.Consumers.FetchOffsets.
func (c *Client) FetchOffsets(ctx context.Context, id string, offsets []*consume.Offset) {
	c.groups.consumers.FetchOffsets(ctx, importnames.GroupName(id), offsets, c.Applicant())
}

// AllOffsets returns the offsets of a Kafka group that the client may fetch. It returns an error if a partition of the
// group's streams does not answer.
func (c *Client) AllOffsets(ctx context.Context, id string) ([]*consume.Offset, error) {
	name := importnames.GroupName(id)
	if err := c.groups.confirmCoordinator(ctx); err != nil {
		return nil, err
	}
	stored, err := c.storedGroups(ctx, name)
	if err != nil {
		return nil, err
	}
	all := offsetsIn(maps.Values(stored[name]))
	c.groups.consumers.FetchOffsets(ctx, name, all, consume.Applicant{May: c.MayUnaudited})
	for _, o := range all {
		if o.Err == nil {
			continue
		}
		code := c.groups.CodeOf(o.Err)
		// Partitions that the client may not read, that other clients use, or that are deleted are only left out. Any
		// other error would make the list look complete although it is not.
		if code != wire.CodeDenied && code != wire.CodeConsumerExists && code != wire.CodeUnknownStream {
			return nil, o.Err
		}
	}
	return slices.DeleteFunc(all, func(o *consume.Offset) bool { return !o.Found || o.Err != nil }), nil
}

// offsetsIn returns an Offset for each partition of the streams, in the order of their names. It leaves out streams
// that refuse consumers.
func offsetsIn(streams iter.Seq[*catalog.Stream]) (all []*consume.Offset) {
	for _, st := range slices.SortedFunc(streams, func(a, b *catalog.Stream) int { return cmp.Compare(a.Name, b.Name) }) {
		for i := 0; i < len(st.Partitions) && st.RefusesConsumers() == nil; i++ {
			all = append(all, &consume.Offset{Stream: st, Partition: uint32(i)})
		}
	}
	return all
}

// readableTopics returns the topics of the offsets that the client may read. The leaders refuse the others.
func (c *Client) readableTopics(offsets []*consume.Offset) (topics []string) {
	seen := make(map[uint64]bool)
	for _, o := range offsets {
		if !seen[o.Stream.ID] && c.Could(auth.Read, "", o.Stream.AllSubjects()...) {
			topics = append(topics, o.Stream.Name)
		}
		seen[o.Stream.ID] = true
	}
	return topics
}

// confirmCoordinator returns nil if no other node had become the coordinator before the call.
func (gs *Groups) confirmCoordinator(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, replica.ConfirmTime)
	defer cancel()
	if gs.Coordinates() != nil || gs.Catalog.Confirm(ctx) != nil {
		return kerr.NotCoordinator
	}
	return gs.Coordinates()
}

// CommitOffsets stores the offsets of a Kafka group. If it returns nil, each offset is stored or has an Err. A new
// consumer counts for the client's quotas.
//
// This node, the coordinator, checks that the client may commit. The leaders of the partitions store the offsets. A
// leader that does not know the group's generation yet has the coordinator confirm it first, so that a late commit
// cannot overwrite a newer one (consume/kafkafence.go).
func (c *Client) CommitOffsets(ctx context.Context, r coordinator.Ref, offsets []*consume.Offset) error {
	gs := c.groups
	name := importnames.GroupName(r.Group)
	topics := c.readableTopics(offsets)
	const joins = false
	if err := c.mayUseOffsets(ctx, name, topics, joins); err != nil {
		return err
	}
	gen := consume.Generation{Alone: r.Generation < 0}
	who := c.Applicant()
	admit := func(t *tenure, now time.Time) (err error) {
		t.commits++
		gen.Number = t.commits
		// Once all streams have reported their consumers, the record says whether one of another stream may hold the name.
		mayBeHeld := t.records[name] != nil && t.records[name].Wide
		who.NameIsFree = t.sweptAll() && !mayBeHeld
		gen.Fence, err = c.mayCommit(t, now, r, topics)
		if err == nil && len(topics) > 0 {
			gs.noteUse(t, name)
		}
		return err
	}
	if err := gs.coordinateDurably(ctx, name, admit); err != nil {
		return err
	}

	gen.Confirm = func(ctx context.Context, fenced []*consume.Offset) error {
		if err := gs.confirmCoordinator(ctx); err != nil {
			return err
		}
		return gs.coordinateDurably(ctx, name, func(t *tenure, now time.Time) error {
			if fence, err := c.mayCommit(t, now, r, topics); fence != gen.Fence { // the generation has changed
				return cmp.Or(err, error(kerr.CoordinatorLoadInProgress))
			}
			c.noteStreams(t, now, r, fenced)
			return nil
		})
	}
	var endReservation func() // nil unless the commit creates the consumer
	reserveQuota := func(ctx context.Context) (err error) {
		endReservation, err = who.Reserve(ctx, auth.Consumers, name)
		return err
	}
	gs.consumers.CommitOffsets(ctx, name, gen, offsets, who, reserveQuota)
	if endReservation != nil {
		endReservation()
	}

	var groupErr error
	for _, o := range offsets {
		// An error of Confirm concerns the whole commit. franz-go retries only if the first partition has it.
		if _, is := errors.AsType[*kerr.Error](o.Err); is {
			groupErr = o.Err
		}
		if o.Changed != "" {
			details := fmt.Sprintf("in partition %d, a commit changes consumer %q: %s", o.Partition, name, o.Changed)
			c.Acted(auth.ChangeConsumer, o.Stream.Name, details, o.Err)
		}
	}
	return groupErr
}

// mayCommit checks that the client may commit now, and returns the Generation.Fence for the commit. A client that is
// not a member may commit only while its group has no members.
func (c *Client) mayCommit(t *tenure, now time.Time, r coordinator.Ref, topics []string) (fence string, err error) {
	name := importnames.GroupName(r.Group)
	if r.Generation < 0 && !slices.ContainsFunc(t.Related(name, c.id.Name, topics), t.HasMembers) {
		return t.fence, nil
	}
	r, err = c.resolveMember(t, now, r)
	if err == nil {
		err = t.Commit(now, r)
	}
	if err != nil {
		return "", err
	}
	if slices.ContainsFunc(t.Subscribed(name, topics...), func(key string) bool { return key != r.Group }) {
		return "", c.groupTaken(name, "has other members for a topic of this commit")
	}
	return t.Fence(r.Group), nil
}

// noteStreams adds the streams of a commit to the record of its group, each with its owner: the identity whose
// permissions protect the offsets there. It pins the record, so that no sweep removes these streams before the commit
// has arrived.
func (c *Client) noteStreams(t *tenure, now time.Time, r coordinator.Ref, offsets []*consume.Offset) {
	name := importnames.GroupName(r.Group)
	record := cmp.Or(t.records[name], new(groupRecord))
	subscribed := slices.Sorted(t.Topics(t.KeyOf(name, r.Member)))
	// The group keeps its owner. If it has none, this client becomes the owner.
	owner := append(record.ownersOf(c.groups.Catalog.State(), subscribed), c.id.Name)[0]
	mayClaimUnowned := c.mayOwn(record)
	for _, o := range offsets {
		_, known := record.Streams[o.Stream.ID]
		mayOwn := !known || mayClaimUnowned
		if mayOwn && slices.Contains(subscribed, o.Stream.Name) {
			t.noteStream(name, o.Stream.ID, owner)
		} else { // no join has checked that the owner may read this topic
			t.noteStream(name, o.Stream.ID, "")
		}
	}
	c.notePrincipal(t, name)
	t.noteClient(name, r.Group)
	t.records[name].pinned = now.Add(replica.ConfirmTime)
}

// Delete removes the offsets of a Kafka group without members, in the streams that the client may read.
func (c *Client) Delete(ctx context.Context, id string) error {
	if about, err := c.Describe(id); about.State != coordinator.Empty {
		return cmp.Or(err, error(kerr.NonEmptyGroup))
	}
	offsets, err := c.AllOffsets(ctx, id)
	if len(offsets) == 0 {
		return cmp.Or(err, error(kerr.GroupIDNotFound))
	}
	err = c.removeOffsets(ctx, importnames.GroupName(id), offsets, kerr.NonEmptyGroup)
	for _, o := range offsets {
		err = cmp.Or(err, o.Err)
	}
	return err
}

// DeleteOffsets removes the offsets of a Kafka group in topics to which none of its members subscribes. If it returns
// nil, each offset is removed or has an Err.
func (c *Client) DeleteOffsets(ctx context.Context, id string, offsets []*consume.Offset) error {
	name := importnames.GroupName(id)
	exists := false
	var unused []*consume.Offset
	if err := c.groups.coordinate(func(t *tenure, _ time.Time) error {
		exists = c.describe(t, name).State != coordinator.Empty
		for _, o := range offsets {
			if len(t.Subscribed(name, o.Stream.Name)) == 0 {
				unused = append(unused, o)
			} else {
				o.Err = cmp.Or(c.May(auth.Read, "", o.Stream.AllSubjects()...), error(kerr.GroupSubscribedToTopic))
			}
		}
		return nil
	}); err != nil {
		return err
	}
	if !exists {
		if stored, err := c.storedGroups(ctx, name); len(stored) == 0 {
			return cmp.Or(err, error(kerr.GroupIDNotFound))
		}
	}
	return c.removeOffsets(ctx, name, unused, kerr.GroupSubscribedToTopic)
}

// removeOffsets removes offsets, and writes a line to the audit log for each stream. If a member subscribes to any of
// their topics, it removes nothing, and returns inUse.
func (c *Client) removeOffsets(ctx context.Context, name string, offsets []*consume.Offset, inUse error) error {
	topics := c.readableTopics(offsets)
	if err := c.May(auth.ChangeConsumer, ""); err != nil {
		return err
	}
	const joins = false
	if err := c.mayUseOffsets(ctx, name, topics, joins); err != nil {
		return err
	}
	inCatalog := c.groups.Catalog.State().Consumers.Named(name) != nil // then the catalog adds the timeline event
	unsubscribed := func(t *tenure, _ time.Time) error {
		if len(t.Subscribed(name, topics...)) > 0 {
			return inUse
		}
		return nil
	}
	if err := c.groups.removeOffsetsIf(actor.With(ctx, c.user()), name, offsets, c.Applicant(), unsubscribed); err != nil {
		return err
	}
	partitions := make(map[*catalog.Stream][]uint32)
	failed := make(map[*catalog.Stream]error)
	for _, o := range offsets {
		hasFailed := o.Err != nil && !errors.Is(o.Err, auth.ErrDenied)
		if o.Found || hasFailed {
			partitions[o.Stream] = append(partitions[o.Stream], o.Partition)
			failed[o.Stream] = cmp.Or(failed[o.Stream], o.Err)
		}
	}
	for st, numbers := range partitions {
		c.Acted(auth.ChangeConsumer, st.Name, fmt.Sprintf("removes consumer %q from partitions %v", name, numbers), failed[st])
		if failed[st] == nil && !inCatalog {
			c.groups.Timeline.Add(timeline.Event{
				Kind:    timeline.ConsumerRemoved,
				User:    c.user(),
				Name:    name,
				Filters: st.AllSubjects(),
				Detail:  "from " + prose.Plural(len(numbers), "partition") + " of stream " + st.Name,
			})
		}
	}
	return nil
}

// removeOffsetsIf removes offsets if allowed returns nil. The removal has its own fence, so it cannot undo a later
// commit.
func (gs *Groups) removeOffsetsIf(ctx context.Context, name string, offsets []*consume.Offset, who consume.Applicant,
	allowed func(*tenure, time.Time) error) error {
	if err := gs.coordinate(allowed); err != nil {
		return err
	}
	confirm := func(ctx context.Context, _ []*consume.Offset) error {
		if err := gs.confirmCoordinator(ctx); err != nil {
			return err
		}
		return gs.coordinateDurably(ctx, name, allowed)
	}
	gs.consumers.RemoveOffsets(ctx, name, consume.Generation{Fence: rand.Text(), Confirm: confirm}, offsets, who)
	return nil
}
