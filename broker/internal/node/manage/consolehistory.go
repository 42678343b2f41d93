package manage

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/broker/internal/frontend/console"
	"github.com/tidewire/tidewire/broker/internal/peer"
)

const (
	// historySteps is how many points a node keeps.
	historySteps = int(30 * time.Minute / console.HistoryStep)
	// historySeries is how many streams, and how many consumers, a point has at most. So the history needs less than 3
	// MiB.
	historySeries = 200
)

// chartHistory is the recent past of this node, for the charts of the console. It is only in memory, and safe for
// concurrent use.
type chartHistory struct {
	mu     sync.Mutex
	points []historyPoint // the oldest first
}

// historyPoint is what the node has measured at one time. It never changes.
type historyPoint struct {
	pulse  console.Pulse // without streams
	shares []share
}

// share is this node's part of the value of a console.Series, in one stream.
type share struct {
	stream   uint64
	consumer string
	value    float32
	led      int32 // the partitions of the stream that this node leads
}

// add appends a point, and drops the oldest one if the history is full.
func (h *chartHistory) add(p historyPoint) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.points) == historySteps {
		h.points = slices.Delete(h.points, 0, 1)
	}
	h.points = append(h.points, p)
}

// steps returns the points by their age, counted in steps from the newest. A step is missing if the process did not run
// at that time.
func (h *chartHistory) steps() map[int]historyPoint {
	h.mu.Lock()
	defer h.mu.Unlock()
	out := make(map[int]historyPoint)
	for _, p := range h.points {
		age := time.Duration(h.points[len(h.points)-1].pulse.Time-p.pulse.Time) * time.Millisecond
		if step := int(age.Round(console.HistoryStep) / console.HistoryStep); step >= 0 && step < historySteps {
			out[step] = p
		}
	}
	return out
}

// KeepHistory adds a point to the history in each step, until the node stops.
func (mg *Manager) KeepHistory() {
	for range mg.Every(console.HistoryStep) {
		mg.noteHistory()
	}
}

// noteHistory adds a point. It reads only what the node counts anyway, and costs a little more than one scrape of the
// metrics.
func (mg *Manager) noteHistory() {
	pulse, err := mg.measurePulse()
	if err != nil {
		return // the charts show a gap
	}
	pulse.Streams = nil
	now := time.Now()
	streams := make(map[uint64]share)
	for _, p := range mg.replicas.Partitions.All() {
		if p.Gone.Load() {
			continue
		}
		id := p.Stream().ID
		s := streams[id]
		s.stream = id
		s.value += float32(p.Traffic.Measure(now, p.Written.Load()).Records)
		if p.Raft.IsLeader() {
			s.led++
		}
		if s.led > 0 || s.value > 0 {
			streams[id] = s
		}
	}
	var consumers []share
	if backlogs := mg.consumers.Backlogs.Load(); backlogs != nil {
		state := mg.Catalog.State()
		for _, b := range *backlogs {
			if st := state.Stream(b.Stream); st != nil {
				consumers = append(consumers, share{
					stream:   st.ID,
					consumer: b.Consumer,
					value:    float32(b.Records),
					led:      streams[st.ID].led,
				})
			}
		}
	}
	shares := slices.Concat(largest(slices.Collect(maps.Values(streams))), largest(consumers))
	mg.pulses.history.add(historyPoint{pulse: pulse, shares: shares})
}

// largest sorts the shares by value, and returns the historySeries largest.
func largest(all []share) []share {
	slices.SortFunc(all, func(a, b share) int {
		return cmp.Or(cmp.Compare(b.value, a.value), cmp.Compare(a.stream, b.stream))
	})
	return all[:min(len(all), historySeries)]
}

// answerPastPulses answers AskPastPulse.
func (mg *Manager) answerPastPulses(context.Context, peer.Nothing) (map[int]console.Pulse, error) {
	out := make(map[int]console.Pulse)
	for step, p := range mg.pulses.history.steps() {
		out[step] = p.pulse
	}
	return out, nil
}

// answerPastSums answers AskPastSums.
func (mg *Manager) answerPastSums(_ context.Context, of console.Series) (map[int]console.Sum, error) {
	out := make(map[int]console.Sum)
	for step, p := range mg.pulses.history.steps() {
		for _, s := range p.shares {
			if s.consumer == of.Consumer && slices.Contains(of.Streams, s.stream) {
				out[step] = console.Sum{
					Value:      out[step].Value + float64(s.value),
					Partitions: out[step].Partitions + int(s.led),
				}
			}
		}
	}
	return out, nil
}

// PastPulses implements console.Meter.
func (mg *Manager) PastPulses(ctx context.Context) [][]console.Pulse {
	return askPast[console.Pulse](ctx, mg.peers, peer.AskPastPulse, nil)
}

// PastSums implements console.Meter.
func (mg *Manager) PastSums(ctx context.Context, of console.Series) []console.Sum {
	steps := askPast[console.Sum](ctx, mg.peers, peer.AskPastSums, of)
	out := make([]console.Sum, len(steps))
	for step, sums := range steps {
		for _, s := range sums {
			out[step].Value += s.Value
			out[step].Partitions += s.Partitions
		}
	}
	return out
}

// askPast returns what the nodes remember of each step, the newest step first.
func askPast[Point any](ctx context.Context, peers *peer.Peers, q peer.Question, request any) (steps [][]Point) {
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	for r := range peer.AskAll[map[int]Point](ctx, peers, peers.ConnectedServers(), q, request) {
		for step := range historySteps {
			if p, known := r.Reply[step]; known && r.Err == nil {
				steps = append(steps, make([][]Point, max(step+1-len(steps), 0))...)
				steps[step] = append(steps[step], p)
			}
		}
	}
	return steps
}
