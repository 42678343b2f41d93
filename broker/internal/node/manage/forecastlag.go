package manage

import (
	"sync"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/broker/internal/observe/outlook"
	"github.com/tidewire/tidewire/broker/internal/placement"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/diagnose/catchup"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// lagWatch forecasts the lag of the consumers for which this node is responsible. Its input is the snapshots that
// RunExaminations takes.
type lagWatch struct {
	mu     sync.Mutex // guards watch
	watch  outlook.Watch
	latest atomic.Pointer[lagForecast] // nil while the node cannot list the consumers; another node then takes over
}

// lagForecast is the result of one snapshot. It never changes.
type lagForecast struct {
	lags      *outlook.Lags
	forecasts []*adminv1.ConsumerForecast
	encoded   []byte // placement.NodeActivity.Lags
}

// forecastLags updates the forecasts of lag from a new snapshot of the cluster.
func (mg *Manager) forecastLags(s *diagnose.Snapshot) {
	w := &mg.lags
	w.mu.Lock()
	defer w.mu.Unlock()
	if s.Unanswered && len(s.Consumers) == 0 {
		w.latest.Store(nil)
		return
	}
	next := &lagForecast{lags: w.watch.Observe(s, mg.lastReport.Load())}
	if last := w.latest.Load(); last != nil && last.lags == next.lags {
		return
	}
	next.forecasts = next.lags.Forecasts()
	next.encoded, _ = proto.Marshal(&adminv1.Forecast{Consumers: next.forecasts}) // fails only for text that is not UTF-8
	w.latest.Store(next)
}

// lagForecasts returns the forecasts of consumers that the nodes have reported.
func lagForecasts(statuses map[uint64]placement.NodeStatus) (all catchup.Forecasts) {
	for _, s := range statuses {
		if f := new(adminv1.Forecast); s.Activity != nil && proto.Unmarshal(s.Activity.Lags, f) == nil {
			all = append(all, f.Consumers...)
		}
	}
	return all
}
