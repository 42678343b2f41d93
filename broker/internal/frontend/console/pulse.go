package console

import (
	"context"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Pulse is a sample of some metrics of one node, with its forecast. The page computes rates from the differences
// between pulses.
type Pulse struct {
	Node     uint64                  `json:"node"`
	Time     int64                   `json:"time"` // by the node's clock, Unix ms
	Values   map[string]float64      `json:"values"`
	Streams  map[string]StreamCounts `json:"streams"` // those with a label in the metrics
	Forecast *adminv1.Forecast       `json:"-"`       // nil: there is none yet

	// Histograms has the buckets of the histograms in Values.
	Histograms map[string]Histogram `json:"histograms,omitempty"`
}

// Histogram has the buckets of a latency metric. Each upper bound is twice the one before, and the last bucket has none.
type Histogram struct {
	First  float64  `json:"first"`  // upper bound of the first bucket, seconds
	Counts []uint64 `json:"counts"` // not cumulative
}

// histogramOf converts the cumulative buckets of Prometheus to counts for each bucket.
func histogramOf(h *dto.Histogram) Histogram {
	out := Histogram{Counts: make([]uint64, 0, len(h.Bucket)+1)}
	below := uint64(0)
	for i, b := range h.Bucket {
		if i == 0 {
			out.First = b.GetUpperBound()
		}
		out.Counts = append(out.Counts, b.GetCumulativeCount()-below)
		below = b.GetCumulativeCount()
	}
	out.Counts = append(out.Counts, h.GetSampleCount()-below)
	return out
}

// StreamCounts counts the records of one stream on one node.
type StreamCounts struct {
	Published float64 `json:"published"`
	Delivered float64 `json:"delivered"`
}

// measured lists the metrics in Pulse.Values. A value is the sum of the series with the label, or of all series. A
// histogram has two values: NAMESum and NAMECount.
//
// The key is the name of the metric. name is its key in Pulse.Values, and label the label value that selects a series.
var measured = map[string]struct{ name, label string }{
	"tidewire_publish_records_total":     {"published", ""},
	"tidewire_publish_bytes_total":       {"publishedBytes", "OK"},
	"tidewire_deliver_records_total":     {"delivered", ""},
	"tidewire_deliver_bytes_total":       {"deliveredBytes", ""},
	"tidewire_publish_ack_seconds":       {"ack", "total"},
	"tidewire_fsync_seconds":             {"fsync", ""},
	"tidewire_connections":               {"connections", ""},
	"tidewire_log_bytes":                 {"logBytes", ""},
	"tidewire_disk_free_bytes":           {"diskFree", ""},
	"tidewire_disk_floor_bytes":          {"diskFloor", ""},
	"tidewire_disk_full":                 {"diskFull", ""},
	"tidewire_storage_write_age_seconds": {"writeAge", ""},
}

// Measure takes a pulse from the metrics of a node. The caller adds Node and Forecast.
func Measure(metrics prometheus.Gatherer) (Pulse, error) {
	families, err := metrics.Gather()
	if err != nil {
		return Pulse{}, err
	}
	p := Pulse{
		Time:       time.Now().UnixMilli(),
		Values:     make(map[string]float64),
		Streams:    make(map[string]StreamCounts),
		Histograms: make(map[string]Histogram),
	}
	for _, family := range families {
		for _, series := range family.Metric {
			p.add(family.GetName(), series)
		}
	}
	return p, nil
}

// add adds one series of a metric to the pulse, if the pulse has that metric.
func (p *Pulse) add(metric string, series *dto.Metric) {
	value := series.GetCounter().GetValue() + series.GetGauge().GetValue() // one of them is 0
	count := func(add StreamCounts) {
		stream := series.Label[0].GetValue()
		before := p.Streams[stream]
		p.Streams[stream] = StreamCounts{
			Published: before.Published + add.Published,
			Delivered: before.Delivered + add.Delivered,
		}
	}
	m, wanted := measured[metric]
	isWantedLabel := func(l *dto.LabelPair) bool { return l.GetValue() == m.label }
	switch {
	case metric == "tidewire_stream_published_records_total":
		count(StreamCounts{Published: value})
	case metric == "tidewire_stream_delivered_records_total":
		count(StreamCounts{Delivered: value})
	case !wanted:
	case m.label != "" && !slices.ContainsFunc(series.Label, isWantedLabel):
	case series.Histogram != nil:
		p.Values[m.name+"Sum"] += series.Histogram.GetSampleSum()
		p.Values[m.name+"Count"] += float64(series.Histogram.GetSampleCount())
		p.Histograms[m.name] = histogramOf(series.Histogram)
	default:
		p.Values[m.name] += value
	}
}

// shownPulse is a Pulse for the page.
type shownPulse struct {
	Pulse
	Forecast message `json:"forecast"`
}

// pulses returns the current pulse of each node, with as much of its forecast as the caller may see.
func (c *Console) pulses(ctx context.Context, _ *adminv1.GetForecastRequest) ([]shownPulse, error) {
	out := []shownPulse{}
	for _, p := range c.meter.Pulses(ctx, calls.Caller(ctx)) {
		shown, err := c.admin.ShowForecast(ctx, p.Forecast)
		if err != nil {
			return nil, err
		}
		shown.Forecast.Node = p.Node
		out = append(out, shownPulse{Pulse: p, Forecast: message{shown.Forecast}})
	}
	return out, nil
}
