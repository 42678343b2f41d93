package placement

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/internal/catalog"
)

// The catalog knows where replicas are, but not which nodes are running. So the node that gets an operator's request
// makes the checks that depend on running nodes.

// mayRemove returns an error if a node cannot be removed at present: its replicas could not be copied, or the data of a
// partition would be lost. successor is the node that shall take its replicas, or 0. If the node is down, partitions
// with two replicas need the recoveries that mayRemove returns, which lose nothing.
func (pl *Placer) mayRemove(ctx context.Context, node, successor uint64) (recoveries []*api.RecoveryPlan, err error) {
	state := pl.Catalog.State()
	statuses := pl.Statuses(ctx, state)
	up := running(statuses)
	if successor != 0 && state.Nodes[successor] != nil && !up[successor] {
		return nil, unsafeErrorf("node %d, which shall take the replicas, does not answer: start it first", successor)
	}
	var blocked immovable
	for _, st := range state.Living() {
		for i := range st.Partitions {
			at := &st.Partitions[i]
			if !slices.Contains(at.Nodes, node) {
				continue
			}
			if at.Recovery != nil && up[at.Recovery.Node] {
				// A recovery has begun on a running node, and gives the partition a leader again.
				continue
			}
			if len(at.Nodes) == 2 && !up[node] {
				// One of two replicas is no majority, so the group cannot change its members without a recovery.
				plan, err := pl.planRecovery(ctx, state, at, statuses)
				lossless := err == nil && plan.Recovery.Cause == "" && plan.Damaged == 0
				if lossless {
					recoveries = append(recoveries, plan)
					continue
				}
			}
			blocked.check(state, st, i, up)
		}
	}
	return recoveries, blocked.err()
}

// MayShrink returns an error if the number of replicas of a stream cannot be changed at present.
func (pl *Placer) MayShrink(ctx context.Context, st *catalog.Stream) error {
	state := pl.Catalog.State()
	up := running(pl.Statuses(ctx, state))
	var blocked immovable
	for i := range st.Partitions {
		blocked.check(state, st, i, up)
	}
	return blocked.err()
}

// running returns the nodes that answer.
func running(statuses map[uint64]NodeStatus) map[uint64]bool {
	up := make(map[uint64]bool)
	for id := range statuses {
		up[id] = true
	}
	return up
}

// immovable collects the streams that have partitions whose replicas cannot move, because too few of them run.
type immovable struct {
	lost    []string // streams with a partition whose only replica does not answer
	waiting []string // streams with a partition without a majority that answers
	lostOn  []uint64 // the nodes that do not answer, for lost
	waitsOn []uint64 // the nodes that do not answer, for waiting
}

// check adds the stream if the replicas of one of its partitions cannot move. up has the nodes that answer.
func (s *immovable) check(state *catalog.State, st *catalog.Stream, number int, up map[uint64]bool) {
	at := &st.Partitions[number]
	var voters, down []uint64 // new replicas do not count: they may lack everything
	for _, id := range at.Nodes {
		if slices.Contains(at.Joining, id) || state.GivenUp(id) {
			continue
		}
		voters = append(voters, id)
		if !up[id] {
			down = append(down, id)
		}
	}
	switch {
	case len(down) == 0 || len(voters)-len(down) > len(voters)/2: // a majority answers
	case len(voters) == 1:
		s.lost = append(s.lost, st.Name)
		s.lostOn = append(s.lostOn, down...)
	default:
		s.waiting = append(s.waiting, st.Name)
		s.waitsOn = append(s.waitsOn, down...)
	}
}

// err names the streams, and says what helps. It is nil if all replicas can move.
func (s *immovable) err() error {
	switch {
	case len(s.lost) > 0:
		return unsafeErrorf(
			"records would be lost, because the only replica is on a node that does not answer (%s). Start that node first, or delete the streams. Streams: %s",
			nodeList(distinct(s.lostOn)), someOf(distinct(s.lost)))
	case len(s.waiting) > 0:
		return unsafeErrorf(
			"partitions cannot change their replicas while most of them are on nodes that do not answer (%s). Start one of these nodes first. Streams: %s. "+
				"If the nodes are lost for good, see `tidewire partition recover`",
			nodeList(distinct(s.waitsOn)), someOf(distinct(s.waiting)))
	}
	return nil
}

// distinct sorts a list in place and removes duplicates.
func distinct[T cmp.Ordered](all []T) []T {
	slices.Sort(all)
	return slices.Compact(all)
}

// someOf lists the first names, and counts the others.
func someOf(names []string) string {
	const most = 5
	if more := len(names) - most; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), more)
	}
	return strings.Join(names, ", ")
}

// unsafeError refuses a change that would lose records, or could not be finished.
type unsafeError string

func unsafeErrorf(format string, args ...any) error { return unsafeError(fmt.Sprintf(format, args...)) }

func (e unsafeError) Error() string { return string(e) }

func (e unsafeError) Unwrap() error { return catalog.ErrUnsafe }

// nodeList names nodes, such as "2 and 3".
func nodeList(nodes []uint64) string {
	var names []string
	for _, id := range nodes {
		names = append(names, strconv.FormatUint(id, 10))
	}
	if len(names) < 2 {
		return strings.Join(names, "")
	}
	return strings.Join(names[:len(names)-1], ", ") + " and " + names[len(names)-1]
}
