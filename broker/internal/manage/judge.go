package manage

import (
	"strings"

	"github.com/tidewire/tidewire/broker/telemetry"
	"github.com/tidewire/tidewire/internal/diagnose"
)

// judged is the result of the node's last examination of the cluster.
type judged struct {
	findings map[telemetry.Finding]int
	atRisk   int // partitions that this node leads
	seen     diagnose.Seen
}

// Judge examines the cluster until the node stops, for the metrics and to learn which findings last.
func (mg *Manager) Judge() {
	for range mg.Every(diagnose.WatchEvery) {
		mg.judge()
	}
}

func (mg *Manager) judge() {
	s, err := mg.Admin.Snapshot(mg.Ctx, mg.consumers.Routine)
	if err != nil {
		return
	}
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
