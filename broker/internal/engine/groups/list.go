package groups

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/engine/coordinator"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/interop/importnames"
	"github.com/tidewire/tidewire/proto/wire"
)

// List returns the Kafka groups that the client may see, by id: those with members, and the consumer groups with
// offsets.
func (c *Client) List(ctx context.Context) (map[string]coordinator.Description, error) {
	stored, err := c.storedGroups(ctx, "")
	if err != nil {
		return nil, err
	}
	groups := make(map[string]coordinator.Description)
	return groups, c.groups.coordinate(func(t *tenure, _ time.Time) error {
		for _, name := range slices.AppendSeq(slices.Collect(t.Names()), maps.Keys(stored)) {
			if about := c.describe(t, name); about.State != coordinator.Empty || stored[name] != nil {
				groups[t.idOf(name)] = about
			}
		}
		return nil
	})
}

// Describe describes a Kafka group. Its state is Empty if it has no members that the client may see.
func (c *Client) Describe(id string) (about coordinator.Description, err error) {
	err = c.groups.coordinate(func(t *tenure, _ time.Time) error {
		about = c.describe(t, importnames.GroupName(id))
		return nil
	})
	return about, err
}

// describe merges the descriptions of all groups with this name that the client may see. Teams that read different
// topics can use the same name, and the coordinator keeps them as separate groups, each with its own key.
func (c *Client) describe(t *tenure, name string) coordinator.Description {
	sum := coordinator.Description{State: coordinator.Empty}
	for _, key := range t.Keys(name) {
		if !c.sees(t, key) {
			continue
		}
		if about := t.Describe(key); sum.State == coordinator.Empty {
			sum = about
		} else if about.ProtocolType == sum.ProtocolType {
			sum.Members = append(sum.Members, about.Members...)
		}
	}
	return sum
}

// WithOffsets returns those of the ids whose groups have offsets that the client may fetch.
func (c *Client) WithOffsets(ctx context.Context, ids []string) (map[string]bool, error) {
	name := ""
	if len(ids) == 1 {
		name = importnames.GroupName(ids[0])
	}
	stored, err := c.storedGroups(ctx, name)
	found := make(map[string]bool)
	for _, id := range ids {
		found[id] = stored[importnames.GroupName(id)] != nil
	}
	return found, err
}

// storedGroups returns the streams in which the client may fetch the offsets of a consumer group, or of each group for
// "". For a partition without a leader, it relies on the group records in the catalog. If those may be incomplete, it
// returns a retriable error.
func (c *Client) storedGroups(ctx context.Context, name string) (map[string]map[uint64]*catalog.Stream, error) {
	gs := c.groups
	if err := c.May(auth.Describe, ""); err != nil {
		return nil, err
	}
	mayRead := func(st *catalog.Stream, has *scope.Consumer) bool {
		return scope.Authorize(c.MayUnaudited, "", has, &scope.Consumer{Reads: st.AllSubjects()}) == nil
	}
	groups := make(map[string]map[uint64]*catalog.Stream)
	add := func(name string, st *catalog.Stream) {
		if groups[name] == nil {
			groups[name] = make(map[uint64]*catalog.Stream)
		}
		groups[name][st.ID] = st
	}
	found, silent := gs.consumers.Groups(ctx, name)
	if ctx.Err() != nil { // the node stops, so no leader may have been asked
		return nil, kerr.NotCoordinator
	}
	for i := range found {
		s := &found[i]
		if s.Config.Kind == wire.KindPositions && mayRead(s.Stream, new(s.Scope().ToLook())) {
			add(s.Name, s.Stream)
		}
	}
	silent = slices.DeleteFunc(silent, func(p api.SilentPartition) bool { return !mayRead(p.Stream, nil) })
	return groups, gs.coordinate(func(t *tenure, _ time.Time) error {
		unknown := make(map[uint64]*catalog.Stream) // the streams with a partition that did not answer
		for _, p := range silent {
			if !t.swept(p.Stream.ID) {
				return consume.ErrNoLeader(p.Stream, p.Partition)
			}
			unknown[p.Stream.ID] = p.Stream
		}
		for name, r := range t.recordsOf(name) {
			for id := range r.Streams {
				if st := unknown[id]; st != nil {
					add(name, st)
				}
			}
		}
		return nil
	})
}

// recordsOf returns the record of the group with this name, or of all groups for "".
func (t *tenure) recordsOf(name string) map[string]*groupRecord {
	if name == "" {
		all := maps.Clone(t.records)
		delete(all, unsweptName)
		return all
	}
	if r := t.records[name]; r != nil {
		return map[string]*groupRecord{name: r}
	}
	return nil
}
