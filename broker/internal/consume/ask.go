package consume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
)

// answers collects the replies of all nodes to a consumersRequest.
type answers struct {
	states   []State
	readers  []Reader        // the members of Kafka groups
	answered map[uint64]bool // the Raft groups whose leaders have answered; not valid for a change
	through  string          // the last name that all answers cover; "": they cover all names
}

// described returns the states, with the members of Kafka groups added. If both a deposed leader and the new one have
// answered for a partition, it keeps the state that is further ahead.
func (a *answers) described() (all []api.ConsumerState) {
	type place struct {
		replica.Key
		name string
	}
	all = slices.Grow(all, len(a.states))
	index := make(map[place]int, len(a.states))
	for i := range a.states {
		s := a.states[i].ConsumerState
		s.Readers = a.states[i].Unwatched // an idle Kafka group has no member that addReaders could find
		at := place{Key: replica.Key{Stream: a.states[i].StreamID, Number: s.Partition}, name: s.Name}
		if j, twice := index[at]; !twice {
			index[at] = len(all)
			all = append(all, s)
		} else if cmp.Or(cmp.Compare(s.High, all[j].High), cmp.Compare(s.Floor, all[j].Floor)) > 0 {
			all[j] = s
		}
	}
	addReaders(all, a.readers)
	return all
}

// askEveryone asks all nodes, each for the partitions that it leads. The error names the nodes that did not answer; the
// answers of the others are valid. enough may be nil. If it returns true after an answer, the call does not wait for
// the other nodes.
func (cs *Consumers) askEveryone(ctx context.Context, request consumersRequest,
	enough func(answered map[uint64]bool) bool) (got answers, err error) {
	answered := make(map[uint64]bool)
	got.answered = answered
	state := cs.Catalog.State()
	if !request.Routine {
		request.Stamp = StampOf(state)
	}
	for r := range peer.AskAll[[]State](ctx, cs.peers, cs.peers.Everyone(state), peer.AskConsumers, request) {
		if r.Err != nil {
			err = errors.Join(err, fmt.Errorf("node %d: %w", r.Node, r.Err))
			continue
		}
		if last := len(r.Reply) - 1; last >= 0 && r.Reply[last].Leads != nil {
			trailer := &r.Reply[last] // it describes no consumer; see consumersAndLeads
			got.readers = append(got.readers, trailer.Coordinated...)
			if through := trailer.Through; through != "" {
				// Each node ends its page at another name. Only the names up to the earliest end are complete.
				got.through = min(cmp.Or(got.through, through), through)
			}
			for _, group := range trailer.Leads {
				answered[group] = true
			}
		}
		got.states = slices.Grow(got.states, len(r.Reply))
		for _, s := range r.Reply {
			s.Stream = state.Streams[s.StreamID]
			if s.Stream != nil {
				got.states = append(got.states, s)
			}
		}
		if enough != nil && enough(answered) {
			break
		}
	}
	return got, err
}

// Consumers returns the state of the consumer with this name in each partition that has it, or of all consumers if name
// is empty. It also returns the partitions that did not answer, which may have it too.
func (cs *Consumers) Consumers(ctx context.Context, name string) ([]api.ConsumerState, []api.SilentPartition) {
	page := cs.Page(ctx, api.ConsumerRange{Name: name})
	return page.States, page.Silent
}

// askWithRetry asks all nodes. If all nodes answer but a partition has no leader, that partition is usually new or in
// an election. askWithRetry then asks again, for up to peer.StatusTime in all.
func (cs *Consumers) askWithRetry(ctx context.Context, request consumersRequest,
	streams []*catalog.Stream) (answers, []api.SilentPartition) {
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	found, silent, err := cs.describe(ctx, request, streams)
	pauses := backoff.Pauses{First: 10 * time.Millisecond, Limit: peer.StatusTime / 8}
	for err == nil && len(silent) > 0 {
		if !pauses.Sleep(ctx) {
			return found, silent
		}
		foundNow, silentNow, err := cs.describe(ctx, request, streams)
		if err != nil {
			break // the previous round has the answers of all nodes
		}
		found = foundNow
		silent = silentNow
	}
	return found, silent
}

// Routine describes all consumers cheaply, for periodic checks. Unlike Consumers, it asks only once, and the nodes read
// fewer records, so more of the lags are upper limits.
func (cs *Consumers) Routine(ctx context.Context) (found []api.ConsumerState, silent []api.SilentPartition) {
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	// The error is ignored, because silent says more.
	got, silent, _ := cs.describe(ctx, consumersRequest{Routine: true}, cs.Catalog.State().Living())
	return got.described(), silent
}

// OfStream describes the consumers of one stream, as cheaply as Routine. It waits only for the leaders of that stream,
// and reports whether all of them answered.
func (cs *Consumers) OfStream(ctx context.Context, st *catalog.Stream) (found []api.ConsumerState, complete bool) {
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	allAnswered := func(answered map[uint64]bool) bool {
		return !slices.ContainsFunc(st.Partitions, func(p catalog.Partition) bool { return !answered[p.Group] })
	}
	got, _ := cs.askEveryone(ctx, consumersRequest{Routine: true}, allAnswered)
	found = slices.DeleteFunc(got.described(), func(c api.ConsumerState) bool { return c.Stream.ID != st.ID })
	return found, allAnswered(got.answered)
}

// describe asks all nodes once. silent has the partitions of streams that still exist and for which no leader answers.
// The error names the nodes that did not answer; the other results are valid with it.
func (cs *Consumers) describe(ctx context.Context, r consumersRequest,
	streams []*catalog.Stream) (got answers, silent []api.SilentPartition, err error) {
	got, err = cs.askEveryone(ctx, r, nil)
	return got, cs.unanswered(streams, got.answered), err
}

// unanswered returns the partitions of streams that still exist, except those whose Raft groups are in answered.
func (cs *Consumers) unanswered(streams []*catalog.Stream, answered map[uint64]bool) (silent []api.SilentPartition) {
	state := cs.Catalog.State()
	for _, st := range streams {
		if now := state.Streams[st.ID]; now == nil || now.Deleted != 0 {
			continue
		}
		for i, p := range st.Partitions {
			if !answered[p.Group] {
				silent = append(silent, api.SilentPartition{Stream: st, Partition: uint32(i)})
			}
		}
	}
	return silent
}
