package manage

import (
	"errors"
	"math"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/observe/unusual"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/forecast"
)

// maxUnusual is the most streams with unusual traffic for which a node's status lists the publishers.
const maxUnusual = 64

// trafficWatch compares each stream's traffic with its history.
type trafficWatch struct {
	mu          sync.Mutex
	latest      map[uint64]diagnose.Traffic // by the ID of the stream
	suspects    []string                    // the streams that any node finds unusual; the status lists their publishers
	interrupted map[string]float64          // 1 for the series of each stream that took no publishes in the current step
}

// noteTraffic takes from a snapshot of the cluster what this node cannot know alone: which streams have unusual traffic
// on any node, and which are interrupted. Clients also publish through nodes without a replica.
func (mg *Manager) noteTraffic(s *diagnose.Snapshot) {
	w := &mg.traffic
	watched := make(map[string]bool)
	changed := s.Unstored()
	for _, step := range mg.series.Steps().Steps {
		if step.OfPublishers() {
			changed = append(changed, step.Object.Name)
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.suspects = nil
	for _, st := range s.Streams {
		suspect := slices.Contains(changed, st.Name)
		for _, n := range s.Nodes {
			t := n.Traffic[st.Name]
			watched[st.Name] = watched[st.Name] || t.Learned
			suspect = suspect || t.Silent || t.Flood
		}
		if suspect && len(w.suspects) < maxUnusual {
			w.suspects = append(w.suspects, st.Name)
		}
		if w.interrupted != nil && s.Interrupted(st) {
			w.interrupted[streamSeries(st.Id)] = 1
		}
	}
	mg.Clients.Publishers.MakeRoom(watched)
}

// trafficFacts returns the parts of the node's status from which the findings about unusual traffic are made.
func (mg *Manager) trafficFacts() (traffic map[string]diagnose.Traffic, publishers []diagnose.Publisher) {
	w := &mg.traffic
	state := mg.Catalog.State()
	w.mu.Lock()
	defer w.mu.Unlock()
	traffic = make(map[string]diagnose.Traffic)
	for id, t := range w.latest {
		if st := state.Streams[id]; st != nil && st.Deleted == 0 {
			traffic[st.Name] = t
		}
	}
	for _, name := range w.suspects {
		publishers = append(publishers, mg.Clients.Publishers.Of(name)...)
	}
	return traffic, publishers
}

// watchTraffic compares each stream's rate with its history once in each forecast.Step, after the history has got the
// last step. It also compares when replicas have opened or moved.
func (f *forecaster) watchTraffic(now time.Time) {
	mg := f.manager
	w := &f.manager.traffic
	at := watchedAt{step: now.Truncate(forecast.Step).Unix(), replicas: len(mg.replicas.Partitions.All())}
	if at == f.watched {
		return
	}
	if at.step != f.watched.step {
		f.keepOutages(now)
	}
	f.watched = at
	latest := make(map[uint64]diagnose.Traffic)
	for _, s := range f.localStreams(now) {
		if t, known := f.trafficOf(s, now); known {
			latest[s.ID] = t
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.latest = latest
}

// watchedAt identifies the last run of watchTraffic: its step, and the number of replicas then.
type watchedAt struct {
	step     int64 // Unix seconds
	replicas int
}

// keepOutages stores which streams were interrupted in the step that has just ended.
func (f *forecaster) keepOutages(now time.Time) {
	w := &f.manager.traffic
	w.mu.Lock()
	interrupted := w.interrupted
	w.interrupted = make(map[string]float64)
	w.mu.Unlock()
	if len(interrupted) == 0 {
		return
	}
	if err := errors.Join(f.outages.Add(now.Truncate(forecast.Step), interrupted), f.outages.Save()); err != nil {
		f.manager.Log.Warn("the times of outages cannot be kept", zap.Error(err))
	}
}

// trafficOf compares one stream's latest rate with its history. The rates of the result are for one replica. It returns
// false if the node does not know the latest rate.
func (h *history) trafficOf(s *localStream, now time.Time) (diagnose.Traffic, bool) {
	name := streamSeries(s.ID)
	rates := func(step time.Duration) []float64 {
		stored := ratesOf(h.stored, name, step, now)
		outages := ratesOf(h.outages, name, step, now)
		// The rate during an outage says nothing about the clients, so it counts as unknown.
		for back := 1; back <= min(len(stored), len(outages)); back++ {
			if outages[len(outages)-back] > 0 {
				stored[len(stored)-back] = math.NaN()
			}
		}
		if s.moved {
			return rescale(stored, ratesOf(h.replicas, name, step, now), s.completeReplicas)
		}
		return stored
	}
	series := unusual.Series{Slots: rates(forecast.Slot), Steps: rates(forecast.Step), Now: now}
	r, known := series.Detect()
	if !known || s.completeReplicas == 0 {
		return diagnose.Traffic{}, false
	}
	if r.Flood && s.moved && int(s.completeReplicas) < len(s.Partitions) {
		// The node may have got a partition that was always busier than its others. The range needs a week to adapt.
		counts := h.replicas.History(name, now)
		counts = counts[max(len(counts)-7*forecast.Horizon, 0):]
		if slices.ContainsFunc(counts, func(n float64) bool { return math.Abs(n-s.completeReplicas) > .5 }) {
			r = unusual.Result{Rate: r.Rate}
		}
	}
	return diagnose.Traffic{
		Rate:    r.Rate / s.completeReplicas,
		Learned: r.Learned,
		Low:     r.Low / s.completeReplicas,
		High:    r.High / s.completeReplicas,
		Quiet:   r.Quiet / s.completeReplicas,
		Silent:  r.Silent,
		Flood:   r.Flood,
		Long:    r.Long,
		Since:   r.Since,
	}, true
}
