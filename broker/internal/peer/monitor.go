package peer

import (
	"context"
	"encoding/json"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose/health"
	"github.com/tidewire/tidewire/raft"
)

// Monitor finds nodes that are too slow or hang. It measures this node's disk and links, and exchanges the results with
// the other nodes in heartbeats ("beats"). Package health judges each node from them, and Monitor acts on the verdicts:
// an unhealthy node gives up its leaderships, and may be put on probation, a time in which it should not lead. Monitor
// never waits for a disk or for another node.
type Monitor struct {
	peers *Peers
	// OnChange is called after Unfit has changed. It must not block.
	OnChange func()

	news      chan struct{} // signalled when another node's beat reports a problem
	unfit     atomic.Pointer[map[uint64]health.Fitness]
	proposing atomic.Bool

	histories map[uint64]*nodeHistory // only run uses it

	mu       sync.Mutex // guards the fields below; its holder takes no other lock
	observer health.Observer
	own      health.Beat
	beats    map[raft.ServerID]health.Beat // the last one of each server, since its link came up
}

// nodeHistory is what the Monitor remembers about one node.
type nodeHistory struct {
	health.History
	incarnation uint64
	reportedAt  time.Time // when the detector was last told that it hangs
}

func newMonitor(ps *Peers) *Monitor {
	m := &Monitor{
		peers:     ps,
		news:      make(chan struct{}, 1),
		histories: make(map[uint64]*nodeHistory),
		beats:     make(map[raft.ServerID]health.Beat),
	}
	m.unfit.Store(new(map[uint64]health.Fitness))
	return m
}

// Start starts the monitor. It runs until Peers.Stop, so that a node that is stopping is not taken for silent.
func (m *Monitor) Start() {
	d := m.peers.Detector
	d.checks.Go(func() { m.run(d.ctx) })
}

// Unfit returns the nodes that are unhealthy or on probation. The caller must not change the map.
func (m *Monitor) Unfit() map[uint64]health.Fitness { return *m.unfit.Load() }

// Hangs reports whether a server hangs at present.
func (m *Monitor) Hangs(server raft.ServerID) bool {
	return m.Unfit()[env.NumberIn(server)] == health.Hanging
}

// Fitness returns how well a node would lead.
func (m *Monitor) Fitness(state *catalog.State, node uint64) health.Fitness {
	f := m.Unfit()[node]
	n := state.Nodes[node]
	if n != nil && n.Probation.Active() && !m.peers.Config().ProbationOff { // state may be newer
		f = max(f, health.OnProbation)
	}
	if !state.MayLead(node) || (n != nil && m.isStopping(n.Server())) {
		f = max(f, health.Excluded)
	}
	return f
}

// isStopping reports whether another server has said that it is stopping.
func (m *Monitor) isStopping(server raft.ServerID) bool {
	b, _ := m.beatOf(server)
	return b.Stopping
}

// Report returns what this node has measured.
func (m *Monitor) Report() health.Report {
	r := health.Report{Sync: m.peers.disk.SyncTimes.Median(time.Now()), RoundTrips: make(map[uint64]health.RoundTrip)}
	if m.peers.Clustered {
		m.peers.Mux.RoundTrips(func(server raft.ServerID, least, mean time.Duration) {
			r.RoundTrips[env.NumberIn(server)] = health.RoundTrip{Least: least, Mean: mean}
		})
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	r.Beat = m.own
	r.Lateness, r.Pauses = m.observer.Lateness()
	return r
}

// receiveBeat stores the beat of another node. It is JSON, or empty if the node has nothing to report. It does not
// block.
func (m *Monitor) receiveBeat(from raft.ServerID, encoded []byte) {
	var b health.Beat
	if len(encoded) > 0 && json.Unmarshal(encoded, &b) != nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.beats[from] = b
	if len(b.Links) > 0 || b.DiskHungFor > 0 {
		// Judge at once, instead of at the next sample, so that a hanging leader is replaced sooner.
		env.Signal(m.news)
	}
}

// forget drops the beat of a server whose link has changed.
func (m *Monitor) forget(server raft.ServerID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.beats, server)
}

func (m *Monitor) run(ctx context.Context) {
	sleep := health.MinBeat
	slept := time.Now()
	timer := time.NewTimer(sleep)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
			now := time.Now()
			// The delay of the timer is itself a measurement: it shows how long this process could not run.
			step := sleep
			sleep = m.takeSample(health.Sample{Slept: step, Late: max(now.Sub(slept)-step, 0)})
			slept = now
			timer.Reset(sleep - time.Since(now))
			m.judge(step)
		case <-m.news:
			// A beat brings new evidence, but no time passes for the histories: only samples advance them.
			m.judge(0)
		case <-ctx.Done():
			return
		}
	}
}

// loneNodeSlowdown is how much less often a node without other nodes takes samples. Only diagnoses need them then.
const loneNodeSlowdown = 5

// takeSample adds this node's measurements to s, sends the resulting beat to the other nodes, and returns when the next
// sample is due.
func (m *Monitor) takeSample(s health.Sample) (next time.Duration) {
	ps := m.peers
	links := m.peers.Links()
	s.Stall, s.Stalled = ps.disk.Data.Stalls.Read()
	s.Sync = ps.disk.SyncTimes.Median(time.Now())
	s.Links = make(map[uint64]health.LinkSample, len(links))
	s.Excused = !ps.Started.Load() || ps.Draining.Load()
	for _, l := range links {
		silence, roundTrip := ps.Mux.Silence(l.To)
		_, beats := m.beatOf(l.To)
		s.Links[env.NumberIn(l.To)] = health.LinkSample{
			Up:        l.Up,
			Beats:     beats,
			Run:       ps.runOf(l.To),
			Silence:   silence,
			RoundTrip: roundTrip,
		}
	}
	m.mu.Lock()
	own, hurry := m.observer.Observe(s)
	m.own = own
	m.mu.Unlock()

	m.sendBeat()
	next = health.MinBeat + rand.N(health.MaxBeat-health.MinBeat)
	switch {
	case len(links) == 0:
		return loneNodeSlowdown * next
	case hurry:
		return health.HurriedBeat
	}
	return next
}

// sendBeat sends the latest beat to the other nodes. It does not block.
func (m *Monitor) sendBeat() {
	m.mu.Lock()
	own := m.own
	m.mu.Unlock()
	var encoded []byte
	own.Stopping = m.peers.Draining.Load()
	if !own.IsZero() {
		encoded, _ = json.Marshal(own) // its numbers are finite
	}
	for _, l := range m.peers.Links() {
		m.peers.Mux.SendBeat(l.To, encoded)
	}
}

func (m *Monitor) beatOf(server raft.ServerID) (b health.Beat, known bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	b, known = m.beats[server]
	return b, known
}

// reports returns the beats of this node, and of the nodes that it hears. It leaves out the stored beat of a node whose
// link is down or silent, as that beat is stale. forget alone is not enough, because a node's last beat may arrive
// after its link has ended.
func (m *Monitor) reports() map[uint64]health.Report {
	linked := m.peers.LinkedServers()
	m.mu.Lock()
	defer m.mu.Unlock()
	reports := map[uint64]health.Report{m.peers.Identity.Node: {Beat: m.own}}
	for server, b := range m.beats {
		if node := env.NumberIn(server); slices.Contains(linked, server) && !m.own.Links[node].Silent {
			reports[node] = health.Report{Beat: b}
		}
	}
	return reports
}

// judge updates the verdicts on all nodes. step is the time since the last sample, or 0 if there is no new one.
func (m *Monitor) judge(step time.Duration) {
	ps := m.peers
	nodes := ps.Catalog.State().Nodes
	reports := m.reports()
	off := ps.Config().ProbationOff
	// A node with a new incarnation runs on another disk, and does not inherit the history of the old one.
	maps.DeleteFunc(m.histories, func(id uint64, h *nodeHistory) bool {
		return off || nodes[id] == nil || nodes[id].Incarnation != h.incarnation
	})
	unfit := make(map[uint64]health.Fitness)
	for id, n := range nodes {
		if off { // end any probation
			m.storeProbation(n, health.Probation{})
			continue
		}
		h := m.histories[id]
		if h == nil {
			h = &nodeHistory{incarnation: n.Incarnation}
			m.histories[id] = h
		}
		v := health.Judge(id, len(nodes), reports)
		h.Note(step, v, n.Probation)
		if f := h.Fitness(); f != health.Fit {
			unfit[id] = f
		}
		if v.Sick() != "" && m.Unfit()[id] == health.Fit {
			ps.Log.Warn("a node is sick: other nodes lead in its place",
				zap.Uint64("node", id), zap.String("cause", string(v.Sick())))
		}
		m.storeProbation(n, h.Review())
	}
	if !maps.Equal(unfit, m.Unfit()) {
		m.unfit.Store(&unfit)
		m.OnChange()
	}
	// Depose only after Unfit is stored: the detector's check reads it, through Hangs.
	for id, f := range unfit {
		m.depose(nodes[id], f)
	}
}

// deposeEvery is how often a node looks again for groups whose leader hangs. An election may have been under way.
const deposeEvery = time.Second

// depose makes the groups of a node elect other leaders if it hangs, because it cannot hand them over itself.
func (m *Monitor) depose(n *catalog.Node, f health.Fitness) {
	switch h := m.histories[n.ID]; {
	case f != health.Hanging || n.ID == m.peers.Identity.Node:
		// Reset the time, so that the next hang is reported without delay.
		h.reportedAt = time.Time{}
	case time.Since(h.reportedAt) >= deposeEvery && m.peers.IsUp(n.Server()): // the detector knows of lost links
		h.reportedAt = time.Now()
		m.peers.Detector.reportFailure(n.Server())
	}
}

// storeProbation changes the probation of a node in the background, if this node leads the catalog.
func (m *Monitor) storeProbation(n *catalog.Node, p health.Probation) {
	ps := m.peers
	// At most one proposal is in flight. judge calls storeProbation for each node every time, so a change that is
	// skipped here is tried again.
	if p == n.Probation || !ps.Catalog.Group().IsLeader() || m.proposing.Swap(true) {
		return
	}
	ps.Requests.Go(func() {
		defer m.proposing.Store(false)
		ctx, cancel := context.WithTimeout(ps.Ctx, StatusTime)
		defer cancel()
		switch err := ps.Catalog.SetProbation(ctx, n, p); {
		case err != nil:
			ps.Log.Debug("a probation was not stored; the node will try again",
				zap.Uint64("node", n.ID), zap.Error(err))
		case p.Active():
			ps.Log.Info("a node is on probation",
				zap.Uint64("node", n.ID), zap.String("cause", string(p.Cause)), zap.Duration("term", p.Term()))
		case n.Probation.Active():
			ps.Log.Info("the probation of a node has ended", zap.Uint64("node", n.ID))
		}
	})
}
