package groups

import (
	"context"
	"errors"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/interop/importnames"
)

// A client may use a Kafka group if it may read all that the group reads, as for any other consumer. A group reads the
// topics of its members, and those in which its members have committed.

// NameAsTopic returns a pseudo-topic for a group that reads no topics, as in Kafka Connect. Its members need the
// permission to read the subject with the name of the group, even if a stream has that name.
func NameAsTopic(id string) string { return noStream + importnames.GroupName(id) }

// noStream is the prefix of a pseudo-topic. No name of a stream contains it.
const noStream = "/"

// mayReadTopics returns an error unless a client may read all of these topics.
func (gs *Groups) mayReadTopics(may scope.Rights, topics iter.Seq[string]) error {
	state := gs.Catalog.State()
	for topic := range topics {
		subjects := []string{strings.TrimPrefix(topic, noStream)}
		if st := state.Stream(topic); st != nil {
			subjects = st.AllSubjects()
		}
		if err := may(auth.Read, "", subjects...); err != nil {
			return err
		}
	}
	return nil
}

// sees reports whether the client may see the members of a group.
func (c *Client) sees(t *tenure, key string) bool {
	for range t.Topics(key) { // if the group has any topic
		return c.groups.mayReadTopics(c.MayUnaudited, t.Topics(key)) == nil
	}
	return t.HasOwner(key, c.id.Name) || c.ReadsAll()
}

// deniedGroup returns the error for a client that may not read a topic of a group. Other errors stay as they are.
func deniedGroup(name string, err error) error {
	if !errors.Is(err, auth.ErrDenied) {
		return err
	}
	return refusal(kerr.GroupAuthorizationFailed, "To use the group %s, a client must be allowed to read all its topics, "+
		"or its name if it reads no topics, as in Kafka Connect: %v", name, err)
}

// mayJoin returns an error unless the client and the members of some groups may read each other's topics. Any of them
// may have to assign the partitions.
func (c *Client) mayJoin(t *tenure, name string, keys, topics []string) error {
	all := slices.Clone(topics)
	for _, key := range keys {
		all = slices.AppendSeq(all, t.Topics(key))
	}
	slices.Sort(all)
	all = slices.Compact(all)
	if err := c.groups.mayReadTopics(c.May, slices.Values(all)); err != nil {
		own := c.groups.mayReadTopics(c.MayUnaudited, slices.Values(topics)) // the client may not know the other topics
		return env.Concerning(deniedGroup(name, err), env.AboutOf(own))
	}
	for _, key := range keys {
		added := slices.DeleteFunc(slices.Clone(all), func(topic string) bool {
			return slices.Contains(t.Subscribed(name, topic), key)
		})
		if len(added) == 0 {
			continue
		}
		for _, owner := range t.Owners(key) {
			if c.groups.cannotRead(owner, added...) {
				return c.groupTaken(name, "has a member that may not read all topics of this client")
			}
		}
	}
	return nil
}

// cannotRead reports whether another client may not read some of the topics.
func (gs *Groups) cannotRead(id auth.Identity, topics ...string) bool {
	var known access.Answers
	may := func(action auth.Action, resource string, subjects ...string) error {
		return gs.guard.Decide(&known, &id, action, resource, subjects)
	}
	return errors.Is(gs.mayReadTopics(may, slices.Values(topics)), auth.ErrDenied)
}

// groupTaken refuses a client that would disturb the members of a group.
func (c *Client) groupTaken(name, reason string) error {
	err := &auth.DeniedError{
		Identity: c.id.String(),
		Action:   auth.ChangeConsumer,
		Resource: name,
		Advice:   "the group " + reason,
	}
	c.groups.guard.Audit.Refused(&c.id, auth.ChangeConsumer, name, err)
	return refusal(kerr.GroupAuthorizationFailed, "The group %s %s. Choose another group.id.", name, reason)
}

// mayUseOffsets protects the offsets of other identities under a group's name. It returns an error if another identity
// has offsets in one of the topics, and also in a topic that the client may not read. joins says that the client wants
// to become a member. It is then also refused if that identity may not read its topics, because the client would lock
// that identity out of its group.
//
// A first refusal is not audited: mayUseOffsets updates the record from the partitions, and checks again.
func (c *Client) mayUseOffsets(ctx context.Context, name string, topics []string, joins bool) error {
	gs := c.groups
	locksOut := false
	check := func(may scope.Rights) error {
		return gs.coordinate(func(t *tenure, _ time.Time) error {
			r := t.records[name]
			state := gs.Catalog.State()
			theirs := r.topicsOfOwners(state, topics, c.id.Name)
			locksOut = joins && gs.guard.ByRules() && slices.ContainsFunc(r.ownersOf(state, topics), func(owner string) bool {
				id := auth.Identity{Name: owner, WithGroups: r.Principals[owner]}
				return owner != c.id.Name && gs.cannotRead(id, topics...) && !gs.cannotRead(id, theirs...)
			})
			return gs.mayReadTopics(may, slices.Values(theirs))
		})
	}
	if err := check(c.MayUnaudited); !errors.Is(err, auth.ErrDenied) && !locksOut {
		return err
	}
	gs.reconcile(ctx, name) // an operator may have removed the offsets
	if err := check(c.May); err != nil || !locksOut {
		return deniedGroup(name, err)
	}
	return c.groupTaken(name, "has the offsets of another client, which may not read all topics of this one")
}

// notePrincipal stores the JWT groups of a client that owns offsets, so that mayUseOffsets knows its permissions while
// it is not connected.
func (c *Client) notePrincipal(t *tenure, name string) {
	r := t.records[name]
	if c.id.Method != auth.MethodOIDC || r == nil || !r.hasOwner(c.id.Name) {
		return
	}
	if now := c.groups.guard.ToStore(c.id).WithGroups; r.Principals[c.id.Name] != now {
		t.markChanged(name)
		if r.Principals == nil {
			r.Principals = make(map[string]string)
		}
		r.Principals[c.id.Name] = now
	}
}

// MayShare protects Kafka groups from the clients of other protocols, and works at any node. It returns an error if a
// Kafka group with this name reads the stream, and also a topic that the client may not read.
func (c *Client) MayShare(name string, st *catalog.Stream) error {
	state := c.groups.Catalog.State()
	data := state.KafkaGroups[name]
	if data == nil || c.ReadsAll() {
		return nil
	}
	r, err := decodeRecord(data)
	if err != nil {
		return err
	}
	topics := r.topicsOfOwners(state, []string{st.Name}, c.id.Name)
	for _, g := range r.Groups {
		var subscribed []string
		for _, m := range g.Members {
			subscribed = append(subscribed, m.Topics...)
		}
		if slices.Contains(subscribed, st.Name) {
			topics = append(topics, subscribed...)
		}
	}
	if err := c.groups.mayReadTopics(c.May, slices.Values(topics)); !errors.Is(err, auth.ErrDenied) {
		return err
	}
	return &auth.DeniedError{Identity: c.id.String(), Action: scope.UseConsumer, Resource: name,
		Advice: "it is a Kafka group that also reads topics which this client may not read; choose another name"}
}

// mayOwn reports whether the client may read all streams in which a name has offsets without an owner, as in old data.
// Otherwise these offsets may belong to another team.
func (c *Client) mayOwn(r *groupRecord) bool {
	for id, owner := range r.Streams {
		st := c.groups.Catalog.State().Streams[id]
		living := st != nil && st.Deleted == 0
		if owner == "" && living && !c.Could(auth.Read, "", st.AllSubjects()...) {
			return false
		}
	}
	return true
}

// ownersOf returns the owners of the offsets in topics; see groupRecord.Streams. r may be nil.
func (r *groupRecord) ownersOf(state *catalog.State, topics []string) (owners []string) {
	if r == nil {
		return nil
	}
	for _, topic := range topics {
		st := state.Stream(topic)
		if st == nil {
			continue
		}
		if owner := r.Streams[st.ID]; owner != "" && !slices.Contains(owners, owner) {
			owners = append(owners, owner)
		}
	}
	return owners
}

// topicsOfOwners finds the owners of the offsets in the given topics, and returns all topics in which they have
// offsets. It leaves out the identity named except. r may be nil.
func (r *groupRecord) topicsOfOwners(state *catalog.State, topics []string, except string) (found []string) {
	if owners := r.ownersOf(state, topics); len(owners) > 0 {
		for id, owner := range r.Streams {
			st := state.Streams[id]
			living := st != nil && st.Deleted == 0
			if living && owner != except && slices.Contains(owners, owner) {
				found = append(found, st.Name)
			}
		}
	}
	return found
}
