package monitor

import (
	"math"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
)

// usage is the memory and CPU that the whole node uses, for all protocols. A field is nil if the operating system does
// not report it.
type usage struct {
	Memory *int64   `json:"mem,omitempty"` // resident bytes
	CPU    *float64 `json:"cpu,omitempty"` // percent of one core, since the measurement before
}

// process measures the node's process as /metrics does.
type process struct {
	mu      sync.Mutex // guards the fields below
	last    usage
	at      time.Time // when last was measured
	seconds float64   // CPU time that the process had used by then
}

// measureEvery is how long a measurement is cached. The exporter asks several times for one scrape, and the kernel counts
// CPU time in steps of 10 ms.
const measureEvery = time.Second

func (p *process) usage() usage {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if now.Sub(p.at) < measureEvery {
		return p.last
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	families, _ := registry.Gather() // it leaves out the metrics that it cannot read
	values := make(map[string]float64)
	for _, f := range families {
		values[f.GetName()] = f.Metric[0].GetGauge().GetValue() + f.Metric[0].GetCounter().GetValue()
	}
	p.last = usage{}
	if bytes, known := values["process_resident_memory_bytes"]; known {
		p.last.Memory = new(int64(bytes))
	}
	if p.at.IsZero() {
		p.at = time.UnixMilli(int64(1000 * values["process_start_time_seconds"]))
	}
	if seconds, known := values["process_cpu_seconds_total"]; known && now.After(p.at) {
		permille := math.Round(1000 * (seconds - p.seconds) / now.Sub(p.at).Seconds())
		p.last.CPU = new(permille / 10)
		p.seconds = seconds
	}
	p.at = now
	return p.last
}
