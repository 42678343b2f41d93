package manage

import (
	"cmp"
	"context"
	"runtime"
	"strconv"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/base/telemetry"
	"github.com/tidewire/tidewire/broker/internal/frontend/console"
	"github.com/tidewire/tidewire/broker/internal/frontend/httpapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/port"
	"github.com/tidewire/tidewire/broker/internal/frontend/records"
	"github.com/tidewire/tidewire/broker/internal/frontend/web"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// NewMetrics makes the metrics of a node. They can be collected once the node listens.
func NewMetrics(nodeEnv *env.Env, loops int, manager func() *Manager) *telemetry.Metrics {
	cfg := nodeEnv.Config()
	return telemetry.New(telemetry.Config{
		Version:  nodeEnv.Built,
		Commit:   cfg.Commit,
		Go:       runtime.Version(),
		Protocol: wire.VersionSources,
		Streams:  cfg.MetricStreams,
		Loops:    loops,
		State:    func() telemetry.State { return manager().Measure() },
		Quotas:   func() []telemetry.Quota { return measureQuotas(&nodeEnv.Usage) },
		WAL:      func() storage.WALStats { return manager().disk.WAL.Stats() },
		BulkWait: nodeEnv.Bulk.Waited,
		Failures: func() map[telemetry.Failure]uint64 { return manager().measureFailures() },
		Mirrors:  func() map[string]int64 { return manager().measureMirrors() },
		PartitionLags: func() []telemetry.PartitionLag {
			return *cmp.Or(manager().consumers.PartitionLags.Load(), new([]telemetry.PartitionLag))
		},
	})
}

// measureFailures returns the counts of restarts and failures, by kind and reason.
func (mg *Manager) measureFailures() map[telemetry.Failure]uint64 {
	all := map[telemetry.Failure]uint64{
		{Kind: "restarted", Reason: "crash"}:    mg.disk.Restarts.Crashes,
		{Kind: "restarted", Reason: "shutdown"}: mg.disk.Restarts.Shutdowns,
	}
	for labels, total := range mg.Failures.Totals() {
		all[telemetry.Failure(labels)] = total
	}
	return all
}

// measureMirrors returns for each mirror the time up to which it is complete, in Unix milliseconds. Mirrors beyond the
// limit of labels share one label, which gets the oldest time.
func (mg *Manager) measureMirrors() map[string]int64 {
	state := mg.Catalog.State()
	complete := make(map[string]int64)
	for _, st := range state.Living() {
		r, reported := state.MirrorReport(st)
		if !reported && !st.Standby() {
			continue
		}
		label := st.Name
		if len(complete) >= mg.Config().MetricStreams {
			label = telemetry.OtherStreams
		}
		if oldest, has := complete[label]; !has || r.Complete < oldest {
			complete[label] = r.Complete
		}
	}
	return complete
}

// webConfig is what the node serves over HTTP.
func (mg *Manager) webConfig(rs *records.Service, api *httpapi.Server) web.Config {
	cfg := mg.Config()
	c := web.Config{
		Version: struct {
			Version  string `json:"version"`
			Commit   string `json:"commit"`
			Go       string `json:"go"`
			Platform string `json:"platform"`
			Protocol int    `json:"protocol"`
			Durable  bool   `json:"durable"` // false: a test build whose fsync does nothing
		}{
			Version:  mg.Built,
			Commit:   cfg.Commit,
			Go:       runtime.Version(),
			Platform: runtime.GOOS + "/" + runtime.GOARCH,
			Protocol: wire.VersionSources,
			Durable:  storage.Durable,
		},
		Gatherer:  mg.Metrics.Gatherer(),
		Live:      mg.liveChecks(),
		Ready:     mg.readyChecks(),
		Console:   console.New(mg.Env, mg.guard, mg.gate, mg.Admin, mg.LogAPI, rs, mg),
		API:       api,
		SignIn:    mg.signIn,
		Pprof:     cfg.Pprof,
		Observe:   mg.Metrics.HTTP,
		Logger:    mg.Log.Named("web"),
		JetStream: mg.natsPage,
		NATS:      mg.natsPage,
	}
	if mg.Certs != nil {
		c.Authorize = mg.authorizePage
	} else {
		c.Hosts = mg.Hosts
	}
	if mg.guard.ByRules() {
		c.Metrics = mg.metricsFor
	}
	return c
}

// Measure looks up the node's state when metrics are collected. It waits for no loop and no disk.
func (mg *Manager) Measure() telemetry.State {
	cfg := mg.Config()
	s := telemetry.State{
		Node:             strconv.FormatUint(mg.Identity.Node, 10),
		Cluster:          mg.Identity.ClusterHex,
		Connections:      mg.Connections.Load(),
		HTTP1:            mg.port.HTTP1.Open.Load(),
		HTTP2:            mg.port.HTTP2.Open.Load(),
		ConnectionsLimit: int64(cfg.MaxConnections),
		Memory: []telemetry.Budget{
			{Name: "publish", Used: mg.disk.Budget.Used(), Limit: mg.disk.Budget.Limit()},
			{Name: "hot", Used: mg.disk.Hot.Used(), Limit: mg.disk.Hot.Limit()},
			{Name: "outbound", Used: mg.Outbound.Load(), Limit: cfg.OutboundMemory},
			{Name: "inbound", Used: mg.Inbound.Load() + mg.InboundReserve.Load(), Limit: cfg.InboundMemory},
		},
		PoolBytes:       mg.disk.Pool.Bytes(),
		WriteAge:        mg.replicas.WriteAge(),
		Failed:          mg.Err() != nil,
		AuditDropped:    mg.guard.Audit.Dropped.Load(),
		Groups:          1,
		CommitLag:       mg.Catalog.CommitLag(),
		ConsumerStalled: mg.consumers.StalledFor(),
		Held:            make(map[string]telemetry.Held),
		CatalogLed:      mg.Catalog.Group().Leader() != "",
		ClockDistrusted: mg.disk.ClockDoubt.Load(),
	}
	for _, b := range mg.Memory.Budgets() {
		s.Memory = append(s.Memory, telemetry.Budget{Name: b.Name(), Used: b.Used(), Limit: b.Limit()})
	}
	for why := range env.CloseReasons {
		s.Dropped = append(s.Dropped, telemetry.Tally{Reason: why.String(), Count: mg.Closures[why].Load()})
	}
	if mg.Certs != nil {
		for result := range port.TLSResults {
			s.Handshakes = append(s.Handshakes, telemetry.Tally{
				Reason: result.String(),
				Count:  mg.port.Handshakes.Results[result].Load(),
			})
		}
		s.Certificates = []telemetry.Certificate{
			{Name: "node", Expires: mg.Certs.Leaf().NotAfter},
			{Name: "ca", Expires: mg.Certs.CA().NotAfter},
		}
	}
	if all := mg.consumers.Backlogs.Load(); all != nil {
		s.Backlogs = *all
	}
	disk := mg.disk.State()
	s.DiskFree = disk.Free
	s.DiskTotal = disk.Total
	s.DiskFloor = disk.Floor
	s.DiskFull = disk.Full
	if mg.Catalog.Leads() {
		s.Leaders++
	}
	s.Tiering = mg.replicas.Tiering.Measure()
	for _, p := range mg.replicas.Partitions.All() {
		b := p.Raft.Log().Bounds()
		s.Groups++
		s.LogBytes += b.Bytes
		s.LogSegments += b.Segments
		results, lines := p.Raft.Pins()
		s.UnfinishedResults += results
		s.UnfinishedLines += lines
		s.CommitLag = max(s.CommitLag, p.Raft.Group().CommitLag())
		if p.Raft.IsLeader() {
			s.Leaders++
			s.Tiering.Stored += uint64(p.Tier.State().Bytes())
			s.FollowerLag = max(s.FollowerLag, p.FollowerLag(uint64(b.Last)))
		}
		h := s.Held[p.Count.Label]
		h.Bytes += b.Bytes
		h.Records += p.Span(uint64(p.Raft.LogStart()), p.High())
		s.Held[p.Count.Label] = h
	}
	for _, st := range mg.Catalog.State().Streams {
		if st.Deleted != 0 {
			s.DeletedStreams++
		} else {
			s.Streams++
		}
	}
	mg.replicas.EachPartition(func(_ string, _ int, p *replica.Partition) {
		s.Partitions++
		if p == nil || !p.Serves() {
			s.NotServing++
		}
	})
	for _, l := range mg.peers.Links() {
		if l.Up {
			s.NodesUp++
		} else {
			s.NodesDown++
		}
	}
	mg.measureForecast(&s)
	if j := mg.lastExamination.Load(); j != nil {
		s.Findings = j.findings
		s.AtRisk = j.atRisk
	}
	s.Ready = true
	for _, c := range mg.readyChecks() {
		if c.With != "" {
			continue
		}
		if c.Name != "loops" { // asking the loops takes time if one hangs
			s.Ready = s.Ready && c.Func() == nil
		}
	}
	return s
}

// StartTracing begins to trace if a collector is configured.
func (mg *Manager) StartTracing() (err error) {
	cfg := mg.Config()
	if cfg.OTLPEndpoint == "" {
		return nil
	}
	mg.Tracer, err = telemetry.NewTracer(telemetry.TraceConfig{
		Endpoint: cfg.OTLPEndpoint,
		Insecure: cfg.OTLPInsecure,
		Ratio:    cfg.TraceSampleRatio,
		Version:  mg.Built,
		Node:     strconv.FormatUint(mg.Identity.Node, 10),
		Cluster:  mg.Identity.ClusterHex,
		Logger:   mg.Log.Named("trace"),
		Failed:   mg.Metrics.ExportFailed,
	})
	return err
}

// traceFlushTimeout is how long a stopping node waits for the collector to take the last spans.
const traceFlushTimeout = 2 * time.Second

// StopTracing sends the last spans, and stops the tracer.
func (mg *Manager) StopTracing() {
	ctx, cancel := context.WithTimeout(context.Background(), traceFlushTimeout)
	defer cancel()
	if err := mg.Tracer.Stop(ctx); err != nil {
		mg.Log.Debug("the last spans were not taken", zap.Error(err))
	}
}

// measureQuotas returns the limits of all quotas, for the metrics.
func measureQuotas(book *quota.Book) (all []telemetry.Quota) {
	for _, t := range book.Tabs() {
		r := book.Report(t, time.Now())
		r.Used[auth.StoredBytes] = r.Stored
		for i, most := range t.Terms().Limits {
			if l := auth.Limit(i); most > 0 {
				q := telemetry.Quota{Who: t.Who, Limit: l.String(), Most: most, Reached: r.Hits[l]}
				if l != auth.Streams && l != auth.Consumers {
					q.Used = &r.Used[l]
				}
				all = append(all, q)
			}
		}
	}
	return all
}
