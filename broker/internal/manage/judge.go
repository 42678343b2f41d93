package manage

import (
	"strings"
	"time"

	"github.com/tidewire/tidewire/broker/telemetry"
	"github.com/tidewire/tidewire/internal/diagnose"
)

// judged is the result of the node's last examination of the cluster.
type judged struct {
	findings map[telemetry.Finding]int
	atRisk   int // partitions that this node leads
	seen     diagnose.Seen
}

// looksPerLimit is how often the node looks at the cluster at least, within the shortest time that the autopilot waits.
const looksPerLimit = 5

// Judge examines the cluster until the node stops: for the metrics, for the autopilot, and to learn which findings last.
func (mg *Manager) Judge() {
	for began := time.Now(); ; {
		cfg := mg.Config()
		every := min(diagnose.WatchEvery, cfg.AutopilotDownAfter/looksPerLimit, cfg.AutopilotSlowAfter/looksPerLimit)
		if !mg.Pause(max(every-time.Since(began), every/2)) {
			return
		}
		began = time.Now()
		mg.judge()
	}
}

func (mg *Manager) judge() {
	began := time.Now()
	s, err := mg.Admin.Snapshot(mg.Ctx, mg.consumers.Routine)
	if err != nil || mg.Ctx.Err() != nil { // a node that stops gets no answers
		return
	}
	mg.placer.Observe(mg.observations(s, began))
	found, seen := s.Watch()
	j, named := &judged{make(map[telemetry.Finding]int), s.AtRisk(), seen}, make(map[string]bool)
	for _, f := range found.Serious() {
		if kind, _, _ := strings.Cut(f.About, " "); kind == diagnose.KindStream || kind == diagnose.KindConsumer {
			if named[f.About] || len(named) < mg.Config().MetricStreams {
				named[f.About] = true
			} else {
				f.About = telemetry.OtherStreams
			}
		}
		j.findings[telemetry.Finding{Level: f.Level, Kind: f.Kind, About: f.About}]++
	}
	mg.judged.Store(j)
}
