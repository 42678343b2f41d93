// Package recorder makes the events of the timeline, stores them, and copies them between the nodes.
//
// Each node derives the events for catalog changes from the commands that it applies, and gives them the same IDs as the
// other nodes do. So these events need no writes to the catalog, and a majority has them as soon as it has the change.
// All other events are observations of one node. It sends them to the other nodes at once, and each node also asks for
// the events that it has missed. No step needs a majority.
package recorder

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/timeline"
	"github.com/tidewire/tidewire/raft"
)

const (
	watchEvery    = time.Second      // elections, links and settings are noticed, and new events sent
	exchangeEvery = 30 * time.Second // without new events
)

// Recorder keeps the timeline of a node, which is Env.Timeline.
type Recorder struct {
	*env.Env
	disk     *disk.Disk
	peers    *peer.Peers
	replicas *replica.Replicas

	// Only Watch uses these.
	terms  map[uint64]uint64     // by group: the term in which this node leads
	missed map[raft.ServerID]int // for each server that this node has reached: in how many checks in a row it was silent

	settingsMu sync.Mutex // guards the fields below; held during a reload
	run        timeline.Run
	compared   *env.Config // whose settings are in run

	fileMu  sync.Mutex // guards the fields below; held during a write, and taken before settingsMu
	saved   timeline.Cursor
	failing bool // the last write failed, and the log says so

	mu      sync.Mutex // guards the fields below; never held for long
	cursors map[raft.ServerID]cursors
}

// cursors say how far this node has got another node's timeline (got), and has sent its own to that node (sent).
type cursors struct{ got, sent timeline.Cursor }

// exchange is the request and the answer of peer.AskEvents.
type exchange struct {
	Events []timeline.Event `json:"events,omitempty"`
	Cursor timeline.Cursor  `json:"cursor"` // in the asked node's timeline: how far the asker has got it, before or after
}

// New returns the Recorder of a node. It starts nothing.
func New(nodeEnv *env.Env, dk *disk.Disk, ps *peer.Peers, rs *replica.Replicas) *Recorder {
	r := &Recorder{
		Env:      nodeEnv,
		disk:     dk,
		peers:    ps,
		replicas: rs,
		terms:    make(map[uint64]uint64),
		cursors:  make(map[raft.ServerID]cursors),
	}
	peer.Handle(ps, peer.AskEvents, func(_ context.Context, in exchange) (out exchange, _ error) {
		out.Events, out.Cursor = r.Timeline.Since(in.Cursor)
		r.Timeline.Add(in.Events...)
		return out, nil
	})
	return r
}

// Spread keeps the timelines of all nodes the same, until this node stops. It sends new events each second, and exchanges
// with all nodes every exchangeEvery.
func (r *Recorder) Spread() {
	var last time.Time
	for range r.Every(watchEvery) {
		servers := r.peers.WorkingServers()
		if time.Since(last) >= exchangeEvery {
			last = time.Now()
		} else {
			servers = slices.DeleteFunc(servers, func(s raft.ServerID) bool {
				unsent, _ := r.Timeline.Since(r.cursorsOf(s).sent)
				return len(unsent) == 0
			})
		}
		r.exchangeWith(r.Ctx, servers)
	}
}

// Exchange gets the latest events of the other nodes, and gives them those of this one. It returns the nodes that have
// not answered.
func (r *Recorder) Exchange(ctx context.Context) (unanswered []uint64) {
	answered := append(r.exchangeWith(ctx, r.peers.WorkingServers()), r.Identity.Node)
	nodes := slices.Sorted(maps.Keys(r.Catalog.State().Nodes))
	return slices.DeleteFunc(nodes, func(id uint64) bool { return slices.Contains(answered, id) })
}

func (r *Recorder) cursorsOf(s raft.ServerID) cursors {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.cursors[s]
}

func (r *Recorder) exchangeWith(ctx context.Context, servers []raft.ServerID) (answered []uint64) {
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	for reply := range peer.AskEach(ctx, r.peers, servers, r.exchangeWithOne) {
		if reply.Err == nil {
			answered = append(answered, reply.Node)
		}
	}
	return answered
}

// exchangeWithOne sends a server the events that it lacks, and adds those of its answer. It may run twice at once for
// one server. The cursors can then go back, which only repeats events.
func (r *Recorder) exchangeWithOne(ctx context.Context, to raft.ServerID) (peer.Nothing, error) {
	c := r.cursorsOf(to)
	request := exchange{Cursor: c.got}
	var reply exchange
	request.Events, c.sent = r.Timeline.Since(c.sent)
	if err := r.peers.Ask(ctx, to, peer.AskEvents, request, &reply); err != nil {
		return peer.Nothing{}, err
	}
	r.Timeline.Add(reply.Events...)
	c.got = reply.Cursor
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cursors[to] = c
	return peer.Nothing{}, nil
}
