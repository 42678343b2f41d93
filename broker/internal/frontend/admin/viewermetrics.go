package admin

import (
	"context"
	"slices"
	"strings"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
)

// publicLabels are the labels whose values reveal nothing about a user. A series with a label that is neither here nor
// handled in scrape.sees is visible only to clients that get all metrics.
var publicLabels = []string{
	"budget", "by", "certificate", "change", "cluster", "code", "commit", "go", "kind", "level", "limit", "method",
	"node", "operation", "partition", "path", "protocol", "reason", "result", "source", "stage", "state", "status",
	"version",
}

// VisibleMetrics filters the series down to those that a client may see. It never sees those with the label value
// "(other)", which add up the streams and consumers of all users.
func (s *Server) VisibleMetrics(ctx context.Context, id *auth.Identity, all prometheus.Gatherer) prometheus.Gatherer {
	return prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) {
		families, err := all.Gather()
		if err != nil {
			return nil, err
		}
		sc := newScrape(s.viewerFor(ctx, id))
		for _, f := range families {
			f.Metric = filter(f.Metric, sc.sees)
		}
		return filter(families, func(f *dto.MetricFamily) bool { return len(f.Metric) > 0 }), nil
	})
}

// scrape filters the metrics of one scrape for one viewer.
type scrape struct {
	*viewer
	streamsOf func() map[string][]*catalog.Stream // by the name of a consumer
}

// newScrape returns a filter that loads the consumers at most once, and only if it needs them.
func newScrape(v *viewer) *scrape {
	load := sync.OnceValue(v.loadConsumers)
	v.loadConsumers = func() []api.ConsumerState { return slices.Clone(load()) }
	return &scrape{
		viewer: v,
		streamsOf: sync.OnceValue(func() map[string][]*catalog.Stream {
			if !slices.ContainsFunc(v.catalog.Living(), v.sees) {
				return nil // a client without permissions must not cause requests to other nodes
			}
			streams := make(map[string][]*catalog.Stream)
			for _, c := range load() {
				streams[c.Name] = append(streams[c.Name], c.Stream)
			}
			return streams
		}),
	}
}

// sees reports whether the viewer may see a series, judging by its labels.
func (sc *scrape) sees(series *dto.Metric) bool {
	var stream, consumer string
	for _, l := range series.Label {
		switch value := l.GetValue(); l.GetName() {
		case "stream":
			stream = value
		case "consumer":
			consumer = value
		case "who":
			if !sc.seesQuota(diagnose.Reached{Who: value}) {
				return false
			}
		case "about":
			if !sc.seesTarget(value) {
				return false
			}
		default:
			if !slices.Contains(publicLabels, l.GetName()) {
				return false
			}
		}
	}
	switch {
	case stream != "" && consumer != "":
		return sc.seesConsumer(sc.catalog.Stream(stream), consumer)
	case consumer != "":
		return sc.seesAllNamed(consumer)
	}
	return stream == "" || !sc.hides(stream)
}

// seesAllNamed reports whether the viewer sees every consumer with a name. A series without a stream adds them up.
func (sc *scrape) seesAllNamed(consumer string) bool {
	streams := sc.streamsOf()[consumer]
	return len(streams) > 0 && !slices.ContainsFunc(streams, func(st *catalog.Stream) bool {
		return !sc.seesConsumer(st, consumer)
	})
}

// seesTarget reports whether the viewer may know of what a finding is about.
func (sc *scrape) seesTarget(about string) bool {
	switch kind, name, _ := strings.Cut(about, " "); kind {
	case diagnose.KindStream:
		return !sc.hides(name)
	case diagnose.KindConsumer:
		return sc.seesAllNamed(name)
	case diagnose.KindNode:
		return true
	}
	return about == diagnose.Target{}.String()
}
