// Package define creates, changes and deletes consumer groups and queues in the catalog.
//
// A change asks the leaders for what only they know, such as members and offsets (survey.go). It then proposes one
// command, which fails if the consumer has changed meanwhile. The leaders follow the catalog by themselves, so a
// partition that is down gets the change when it returns.
//
// # ID and revision
//
// One counter numbers all changes of consumers, and definitions.Table.Last is its newest value. A consumer's ID is the
// number of the change that created it, and its revision is that of its last change. So the two are equal until the
// first change, and a consumer that is created again under the same name has another ID. A member learns both from
// STORED, and sends them with each later CONSUME. The ID tells whether its consumer still exists. A revision above
// Table.Last tells that this node's catalog is behind.
//
// # Join modes
//
// A member joins each partition with a CONSUME, whose mode (wire.Join) says what the join may change:
//
//	JoinDeclare  the member starts: it creates the consumer, or changes its filters and settings
//	JoinAdded    the member is new in this partition: it creates a missing consumer, but changes no setting
//	JoinAgain    the member was in this partition before, for example at an earlier leader: it changes no setting
//
// A member with JoinAgain or an ID is running. It creates its consumer again if that has expired, but not if a client
// has removed it. client/go/declare.go chooses the mode, and admit in join.go applies these rules.
package define

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
)

// Definer creates, changes and deletes consumers in the catalog. It implements consume.Definer.
type Definer struct {
	*env.Env
	peers     *peer.Peers
	consumers *consume.Consumers

	names     consume.NameLocks  // one change of a name at a time: an older client declares it in all partitions at once
	importing sync.Mutex         // held during importCopies
	sweeping  sync.Mutex         // guards used
	lastUses  map[uint64]lastUse // by the ID of a consumer that can expire
	waiting   waiting            // the members whose filters match no stream yet
}

// New returns the Definer of a node. It starts nothing.
func New(cs *consume.Consumers, ps *peer.Peers) *Definer {
	d := &Definer{Env: cs.Env, peers: ps, consumers: cs, waiting: waiting{byID: make(map[uint64]waiter)}}
	peer.Handle(ps, peer.AskSurvey, d.answer)
	return d
}

// change is a planned edit of the catalog, and says how to wait until the partition leaders have applied it.
type change struct {
	definitions.Edit
	streams []*catalog.Stream  // the streams whose leaders to wait for
	await   question           // what to ask those leaders
	widens  bool               // the edit widens the filters: wait for consume.WidenTime if a leader does not answer
	stores  consume.StateCount // the states that partitions have to store for the edit
}

// apply proposes what plan returns, and waits briefly until the partitions have followed. It plans again after a
// conflict. plan returns nil if there is nothing to do.
func (d *Definer) apply(ctx context.Context, plan func(*catalog.State) (*change, error)) error {
	for {
		state := d.Catalog.State()
		c, err := plan(state)
		if err == nil && c != nil {
			c.Edit = withHeirs(state, c.Edit)
			err = d.propose(ctx, c)
		}
		if !errors.Is(err, definitions.ErrConflict) {
			return err
		}
	}
}

// propose stores the change in the catalog, and waits for the leaders of c.streams to apply it.
func (d *Definer) propose(ctx context.Context, c *change) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	release, err := d.consumers.Reserve(c.stores, fmt.Sprintf("consumer %q", c.Name))
	if err != nil {
		return err
	}
	defer release()
	if err := d.Catalog.ChangeConsumers(ctx, &definitions.Change{Edits: []definitions.Edit{c.Edit}}); err != nil {
		return err
	}
	stored := time.Now()
	c.await.Name = c.Name
	followed := d.survey(ctx, c.streams, c.await)
	if c.widens && !followed.complete(c.streams...) {
		d.Pause(consume.WidenTime - time.Since(stored))
	}
	return nil
}

// streamsOf returns the streams that any of the consumers reads.
func streamsOf(state *catalog.State, all ...*definitions.Consumer) (streams []*catalog.Stream) {
	var filters []string
	for _, c := range all {
		filters = append(filters, c.Config.Filters...)
	}
	for _, st := range state.Reached(filters) {
		if slices.ContainsFunc(all, func(c *definitions.Consumer) bool { return c.Reads(st.ForConsumers()) }) {
			streams = append(streams, st)
		}
	}
	return streams
}

// filterStreams returns the streams for which keep returns true.
func filterStreams(streams []*catalog.Stream, keep func(*catalog.Stream) bool) []*catalog.Stream {
	return slices.DeleteFunc(slices.Clone(streams), func(st *catalog.Stream) bool { return !keep(st) })
}

// authorize returns an error unless the client may use the consumer.
func authorize(who consume.Applicant, c *definitions.Consumer) error {
	return scope.Authorize(who.May, c.Name, consume.ScopeOf(&c.Config), nil)
}

// errChanged tells the client of the admin API to find its consumer again.
func errChanged(name string) error {
	return consume.ErrUndecided("consumer %q was removed at the same time: repeat the call", name)
}
