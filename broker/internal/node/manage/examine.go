package manage

import (
	"strings"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/telemetry"
	"github.com/tidewire/tidewire/broker/internal/frontend/admin"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
)

// examination is the result of examining the cluster once.
type examination struct {
	findings map[telemetry.Finding]int // the number of serious findings, by their labels in the metrics
	atRisk   int                       // how many partitions that this node leads are at risk
	seen     diagnose.Seen             // for the next examination: which findings were there already
}

// examinationsPerLimit is the least number of examinations within the shortest time that the autopilot waits.
const examinationsPerLimit = 5

// RunExaminations examines the cluster periodically, as `tidewire why` does, until the node stops. The results feed the
// metrics and the autopilot, and tell which findings last.
func (mg *Manager) RunExaminations() {
	began := time.Now()
	for {
		cfg := mg.Config()
		every := min(diagnose.WatchEvery, cfg.AutopilotDownAfter/examinationsPerLimit,
			cfg.AutopilotSlowAfter/examinationsPerLimit, cfg.AutopilotLiftAfter/examinationsPerLimit)
		if !mg.Pause(max(every-time.Since(began), every/2)) {
			return
		}
		began = time.Now()
		mg.examine()
	}
}

// examine examines the cluster once. It passes the snapshot to the autopilot and the forecasts, and counts the serious
// findings for the metrics.
func (mg *Manager) examine() {
	began := time.Now()
	s := mg.Admin.Snapshot(mg.Ctx, mg.consumers.Watched)
	if mg.Ctx.Err() != nil { // a node that stops gets no answers
		return
	}
	mg.placer.Observe(mg.observations(s, began))
	mg.series.Add(s)
	mg.noteTraffic(s)
	mg.forecastLags(s)
	found, seen := s.Watch()
	j := &examination{findings: make(map[telemetry.Finding]int), atRisk: s.AtRisk(), seen: seen}
	named := make(map[string]bool)
	for _, f := range found.Serious() {
		// Only so many streams and consumers get a series of their own.
		kind, _, _ := strings.Cut(f.About, " ")
		if kind == diagnose.KindStream || kind == diagnose.KindConsumer {
			if named[f.About] || len(named) < mg.Config().MetricStreams {
				named[f.About] = true
			} else {
				f.About = telemetry.OtherStreams
			}
		}
		j.findings[telemetry.Finding{Level: f.Level, Kind: f.Kind, About: f.About}]++
	}
	mg.lastExamination.Store(j)
}

// observations extracts from a snapshot what the autopilot needs. began is when the node started to take the snapshot.
func (mg *Manager) observations(s *diagnose.Snapshot, began time.Time) *catalog.Observations {
	cfg := mg.Config()
	o := &catalog.Observations{
		Time:         began,
		Nodes:        make(map[uint64]catalog.Observed),
		Stopped:      make(map[uint64]bool),
		Rates:        make(map[uint64]float64),
		Throttled:    make(map[uint64]time.Time),
		DownAfter:    cfg.AutopilotDownAfter,
		SlowAfter:    cfg.AutopilotSlowAfter,
		LiftAfter:    cfg.AutopilotLiftAfter,
		Fill:         cfg.AutopilotFill,
		MoveRate:     cfg.MoveRate,
		SegmentBytes: cfg.SegmentBytes,
	}
	for _, n := range s.Nodes {
		c := s.Condition(n)
		one := catalog.Observed{
			Health:    healthOf(c),
			Hangs:     c.Hangs,
			Votes:     n.Role != admin.RoleLearner,
			Full:      c.Full,
			FullAfter: c.FullAfter,
			Replicas:  n.Stored,
		}
		if total := n.Disk.GetTotalBytes(); total > 0 && !n.Freeing {
			one.Used = int64(total - min(n.Disk.FreeBytes+n.DiskSpare, total))
			one.Capacity = max(int64(total)-int64(n.DiskFloor), 1)
		}
		if st := s.Named[n.Activity.GetFillingStream()]; st != nil {
			one.Filling = st.Id
		}
		for _, f := range n.Failures {
			if at := began.Add(-f.Ago); f.Kind == diagnose.Throttled && at.After(o.Throttled[f.Stream]) {
				o.Throttled[f.Stream] = at
			}
		}
		o.Nodes[n.Id] = one
		otherVersion := n.Version != "" && n.Version != mg.Built
		o.Mixed = o.Mixed || otherVersion
	}
	for _, st := range s.Streams {
		for _, g := range st.Groups {
			o.Rates[g.ID] = g.Published
		}
		for _, number := range st.Activity.Stopped {
			o.Stopped[st.Groups[number].ID] = true
		}
	}
	return o
}

func healthOf(c diagnose.Condition) catalog.Health {
	switch {
	case c.Down, c.Hangs:
		return catalog.Down
	case c.Unclear:
		return catalog.Unknown
	case c.Slow:
		return catalog.Slow
	}
	return catalog.Well
}
