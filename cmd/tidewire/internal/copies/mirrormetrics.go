package copies

import (
	"net"
	"net/http"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/tidewire/tidewire/internal/network/hostcheck"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
)

var (
	behindSeconds = prometheus.NewDesc("tidewire_mirror_behind_seconds",
		"The target has everything that the source had so many seconds ago.", []string{"stream"}, nil)
	behindRecords = prometheus.NewDesc("tidewire_mirror_behind_records",
		"At most so many records were missing at the target when the source last answered.", []string{"stream"}, nil)
)

// serveMetrics serves the mirror's lag as Prometheus metrics at the address of --metrics, until the command ends.
func (v *mirroring) serveMetrics() error {
	if v.metrics == "" {
		return nil
	}
	l, err := net.Listen("tcp", v.metrics)
	if err != nil {
		return &problem.Error{
			ID:   explain.MirrorFailed,
			What: "cannot serve metrics at " + v.metrics,
			Err:  err,
			Todo: "give --metrics a free address, such as 127.0.0.1:9420",
		}
	}
	all := prometheus.NewRegistry()
	all.MustRegister(prometheus.CollectorFunc(func(out chan<- prometheus.Metric) {
		for name, p := range v.streams() {
			out <- prometheus.MustNewConstMetric(behindSeconds, prometheus.GaugeValue, v.secondsBehind(p), name)
			out <- prometheus.MustNewConstMetric(behindRecords, prometheus.GaugeValue, float64(p.Behind), name)
		}
	}))
	server := &http.Server{
		Handler:           v.forKnownHosts(promhttp.HandlerFor(all, promhttp.HandlerOpts{})),
		ReadHeaderTimeout: v.target.Timeout,
	}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(l) }) // it ends with Close
	v.closers = append(v.closers, func() {
		_ = server.Close()
		serving.Wait()
	})
	return nil
}

// forKnownHosts refuses the requests that a web site may have made through DNS rebinding.
func (v *mirroring) forKnownHosts(next http.Handler) http.Handler {
	own, _, _ := net.SplitHostPort(v.metrics) // Listen has accepted it
	names := append([]string{own}, v.hosts...)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !hostcheck.Known(r.Host, names) {
			http.Error(w, "the mirror serves its metrics only under names that it knows: "+
				"use its IP address, or add the name to --metrics-hosts",
				http.StatusMisdirectedRequest)
			return
		}
		next.ServeHTTP(w, r)
	})
}
