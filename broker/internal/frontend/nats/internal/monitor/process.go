package monitor

import (
	"math"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
)

// usage is what the whole node takes, for all protocols. A field is nil if the operating system does not tell.
type usage struct {
	Memory *int64   `json:"mem,omitempty"` // resident bytes
	CPU    *float64 `json:"cpu,omitempty"` // percent of one core, since the measurement before
}

// process measures the node's process as /metrics does.
type process struct {
	mu      sync.Mutex // guards the fields below
	last    usage
	at      time.Time // of last
	seconds float64   // of CPU at that time
}

// measureEvery is how long a measurement is used again. The exporter asks several times for one scrape, and the kernel counts in steps
// of 10 ms.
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
	families, _ := registry.Gather() // what it cannot read is missing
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
		p.last.CPU = new(math.Round(1000*(seconds-p.seconds)/now.Sub(p.at).Seconds()) / 10)
		p.seconds = seconds
	}
	p.at = now
	return p.last
}
