package groups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/tidewire/tidewire/broker/internal/engine/coordinator"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/interop/importnames"
)

// In the requests of this file, Group is the group id that the client has sent. Each method replaces it by the
// coordinator's key of the group. The two differ because teams that read different topics can use the same id: the
// coordinator keeps them as separate groups under one name.

// As in Kafka, the group with the empty id can have offsets, but no members.
var errNoGroupID = refusal(kerr.InvalidGroupID, "A member needs a group. Set group.id.")

// Join handles a JoinGroup request, and returns when the client is in a generation of the group.
func (c *Client) Join(ctx context.Context, r coordinator.JoinRequest) (coordinator.Joined, error) {
	if r.Group == "" {
		return coordinator.Joined{}, errNoGroupID
	}
	gs := c.groups
	id := r.Group
	name := importnames.GroupName(r.Group)
	r.Owner = c.id
	r.Streams = gs.idsOf(r.Topics)
	const joins = true
	if err := c.mayUseOffsets(ctx, name, r.Topics, joins); err != nil {
		return coordinator.Joined{}, err
	}
	return await(ctx, gs, name, func(t *tenure, now time.Time, answer func(coordinator.Joined, error)) (err error) {
		member := coordinator.Ref{Group: t.KeyOf(name, r.Member), Member: r.Member}
		if err := gs.evictIfRecreated(t, now, name, member); err != nil {
			return err
		}
		r.Group, err = c.groupFor(t, now, name, member, r.Topics)
		if err != nil {
			if _, final := errors.AsType[*Error](err); final && t.HasOwner(member.Group, c.id.Name) {
				// The refusal is final. If the client is a member, remove it, or the others would wait for it.
				_ = t.Leave(now, member)
			}
			return err
		}
		t.Join(now, r, answer)
		if t.HasMembers(r.Group) {
			t.noteClient(name, id)
		}
		return nil
	})
}

// groupFor returns the key of the group that a client joins. If its topics or its identity connect it to several groups
// with the name, groupFor merges them.
func (c *Client) groupFor(t *tenure, now time.Time, name string, member coordinator.Ref,
	topics []string) (string, error) {
	keys := t.Related(name, c.id.Name, topics)
	if t.Has(member.Group, member.Member) && !slices.Contains(keys, member.Group) {
		keys = append(keys, member.Group)
	}
	if err := c.mayJoin(t, name, keys, topics); err != nil {
		return "", err
	}
	if len(keys) == 0 {
		return t.NewKey(name), nil
	}
	chosen := keys[max(slices.IndexFunc(keys, t.HasMembers), 0)] // the first with members, or else the first
	for _, key := range keys {
		if key != chosen && t.HasMembers(key) {
			if err := t.Merge(now, chosen, key); err != nil {
				return "", err
			}
		}
	}
	return chosen, nil
}

// Sync returns the assignment of a member.
func (c *Client) Sync(ctx context.Context, r coordinator.SyncRequest) (coordinator.Synced, error) {
	begin := func(t *tenure, now time.Time, answer func(coordinator.Synced, error)) (err error) {
		r.Ref, err = c.resolveMember(t, now, r.Ref)
		if err == nil {
			t.Sync(now, r, answer)
		}
		return err
	}
	return await(ctx, c.groups, importnames.GroupName(r.Group), begin)
}

// Heartbeat keeps a member alive.
func (c *Client) Heartbeat(r coordinator.Ref) error {
	return c.groups.coordinate(func(t *tenure, now time.Time) (err error) {
		r, err = c.resolveMember(t, now, r)
		if err != nil {
			return err
		}
		return t.Heartbeat(now, r)
	})
}

// Leave removes a member. If the client is not that member, the audit log gets a line.
func (c *Client) Leave(r coordinator.Ref) error {
	name := importnames.GroupName(r.Group)
	own := false
	err := c.groups.coordinate(func(t *tenure, now time.Time) (err error) {
		r, err = c.resolveMember(t, now, r)
		if err != nil {
			return err
		}
		own = r.Member != "" && t.HasOwner(r.Group, c.id.Name)
		return t.Leave(now, r)
	})
	if err == nil && !own {
		details := fmt.Sprintf("removes member %.200q from consumer %q", cmp.Or(r.Instance, r.Member), name)
		c.Acted(auth.ChangeConsumer, "", details, nil)
	}
	return err
}

// resolveMember returns r with the key of its group. It checks the permissions for each request, because ACLs and
// streams change.
func (c *Client) resolveMember(t *tenure, now time.Time, r coordinator.Ref) (coordinator.Ref, error) {
	if r.Group == "" {
		return r, errNoGroupID
	}
	name := importnames.GroupName(r.Group)
	r.Group = t.KeyOf(name, r.Member)
	if r.Group == "" {
		// No group knows this member id. The request may still name a static member by its instance id.
		keys := slices.DeleteFunc(t.WithInstance(name, r.Instance), func(key string) bool { return !c.sees(t, key) })
		if len(keys) == 0 {
			return r, kerr.UnknownMemberID
		}
		// Prefer a group in which the client has a member.
		r.Group = keys[max(slices.IndexFunc(keys, func(key string) bool { return t.HasOwner(key, c.id.Name) }), 0)]
	}
	err := c.groups.mayReadTopics(c.May, t.Topics(r.Group))
	if err == nil {
		return r, c.groups.evictIfRecreated(t, now, name, r)
	}
	if errors.Is(err, auth.ErrDenied) && t.HasOwner(r.Group, c.id.Name) {
		// The member has lost its permission and cannot continue. Remove it, or the others would wait for it.
		_ = t.Leave(now, r)
	}
	return r, deniedGroup(name, err)
}

// idsOf returns the ids of the streams of those topics that exist.
func (gs *Groups) idsOf(topics []string) map[string]uint64 {
	ids := make(map[string]uint64)
	state := gs.Catalog.State()
	for _, topic := range topics {
		if st := state.Stream(topic); st != nil {
			ids[topic] = st.ID
		}
	}
	return ids
}

// evictIfRecreated removes a member, and returns an error, if one of its topics was recreated since it joined. Clients
// commit and fetch by the name of a topic, so it would continue at its old offsets, and skip the records before them.
// As a new member, it asks for the offsets again.
func (gs *Groups) evictIfRecreated(t *tenure, now time.Time, name string, r coordinator.Ref) error {
	state := gs.Catalog.State()
	for topic, id := range t.Streams(r.Group, r.Member) {
		if st := state.Stream(topic); st != nil && st.ID != id {
			_ = t.Leave(now, r)
			return refusal(kerr.UnknownMemberID,
				"The topic %s was deleted and recreated. The members of the group %s join again, and have no offsets there.",
				topic, name)
		}
	}
	return nil
}

// await calls begin, which hands answer to the coordinator unless it returns an error. It waits for the answer, and then
// until the catalog has the group.
func await[T any](ctx context.Context, gs *Groups, name string,
	begin func(t *tenure, now time.Time, answer func(T, error)) error) (none T, err error) {
	type outcome struct {
		value T
		err   error
	}
	var asked *tenure
	got := make(chan outcome, 1)
	if err := gs.coordinate(func(t *tenure, now time.Time) error {
		asked = t
		return begin(t, now, func(value T, err error) { got <- outcome{value: value, err: err} })
	}); err != nil {
		return none, err
	}
	select {
	case o := <-got:
		if o.err != nil {
			return o.value, o.err
		}
		// The member may act on the answer only once it is stored, and only if the same coordinator has stored it.
		return o.value, gs.coordinateDurably(ctx, name, asked.continues)
	case <-ctx.Done():
		return none, kerr.NotCoordinator
	}
}

// continues returns kerr.NotCoordinator unless t is the current tenure.
func (t *tenure) continues(current *tenure, _ time.Time) error {
	if t != current {
		return kerr.NotCoordinator
	}
	return nil
}
