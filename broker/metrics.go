package broker

import (
	"context"
	"runtime"
	"strconv"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/console"
	"github.com/tidewire/tidewire/broker/telemetry"
	"github.com/tidewire/tidewire/broker/web"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// newMetrics makes the node's metrics. They can be collected once the node listens.
func (n *Node) newMetrics(loops int) *telemetry.Metrics {
	cfg := n.config()
	return telemetry.New(telemetry.Config{Version: n.built, Commit: cfg.Commit, Go: runtime.Version(), Protocol: wire.Version,
		Streams: cfg.MetricStreams, Loops: loops, State: n.measure})
}

// webConfig is what the node serves over HTTP.
func (n *Node) webConfig() web.Config {
	cfg := n.config()
	c := web.Config{
		Version: struct {
			Version  string `json:"version"`
			Commit   string `json:"commit"`
			Go       string `json:"go"`
			Platform string `json:"platform"`
			Protocol int    `json:"protocol"`
			Durable  bool   `json:"durable"` // false: a test build whose fsync does nothing
		}{n.built, cfg.Commit, runtime.Version(), runtime.GOOS + "/" + runtime.GOARCH, wire.Version, storage.Durable},
		Gatherer: n.metrics.Gatherer(), Live: n.liveChecks(), Ready: n.readyChecks(),
		Console: console.New(consoleNode{n}, n.admin, n.logAPI),
		Pprof:   cfg.Pprof, Observe: n.metrics.HTTP, Logger: n.log.Named("web"),
	}
	if n.certs != nil {
		c.Authorize = n.authorizePage
	}
	return c
}

// measure looks up the node's state when metrics are collected. It waits for no loop and no disk.
func (n *Node) measure() telemetry.State {
	cfg := n.config()
	s := telemetry.State{
		Node: strconv.FormatUint(n.identity.Node, 10), Cluster: n.identity.ClusterHex,
		Connections: n.connections.Load(), HTTP1: n.http1.open.Load(), HTTP2: n.http2.open.Load(),
		ConnectionsLimit: int64(cfg.MaxConnections),
		Memory: []telemetry.Budget{
			{Name: "publish", Used: n.budget.Used(), Limit: n.budget.Limit()},
			{Name: "hot", Used: n.hot.Used(), Limit: n.hot.Limit()},
			{Name: "outbound", Used: n.outbound.Load(), Limit: cfg.OutboundMemory},
			{Name: "inbound", Used: n.inbound.Load(), Limit: cfg.InboundMemory},
		},
		PoolBytes: n.pool.Bytes(), WriteAge: n.writeAge(), Failed: n.Err() != nil, AuditDropped: n.audit.dropped.Load(),
		Groups: 1, CommitLag: n.catalog.CommitLag(), ConsumerStalled: n.stalledFor(), Held: make(map[string]telemetry.Held),
		CatalogLed: n.catalog.Group().Leader() != "", ClockDistrusted: n.clockDoubt.Load(),
	}
	for _, b := range n.memory.Budgets() {
		s.Memory = append(s.Memory, telemetry.Budget{Name: b.Name(), Used: b.Used(), Limit: b.Limit()})
	}
	for why := range closeReasons {
		s.Dropped = append(s.Dropped, telemetry.Tally{Reason: why.String(), Count: n.closures[why].Load()})
	}
	if n.certs != nil {
		for result := range tlsResults {
			s.Handshakes = append(s.Handshakes, telemetry.Tally{Reason: result.String(), Count: n.handshakes.results[result].Load()})
		}
		s.Certificates = []telemetry.Certificate{{Name: "node", Expires: n.certs.Leaf().NotAfter}, {Name: "ca", Expires: n.certs.CA().NotAfter}}
	}
	if all := n.backlogs.Load(); all != nil {
		s.Backlogs = *all
	}
	disk := n.diskState()
	s.DiskFree, s.DiskTotal, s.DiskFloor, s.DiskFull = disk.Free, disk.Total, disk.Floor, disk.Full
	if n.catalog.Leads() {
		s.Leaders++
	}
	s.Tiering = n.tiering.measure()
	for _, p := range n.partitions.all() {
		b := p.raft.Log().Bounds()
		s.Groups++
		s.LogBytes += b.Bytes
		s.LogSegments += b.Segments
		s.CommitLag = max(s.CommitLag, p.raft.Group().CommitLag())
		if p.raft.IsLeader() {
			s.Leaders++
			s.Tiering.Stored += uint64(p.tier.State().Bytes())
			s.FollowerLag = max(s.FollowerLag, p.followerLag(uint64(b.Last)))
			if p.raft.Group().AtRisk() {
				s.AtRisk++
			}
		}
		h := s.Held[p.count.Label]
		h.Bytes += b.Bytes
		high, start := p.raft.HighWatermark(), p.raft.LogStart()
		h.Records += uint64(max(high, start) - start)
		s.Held[p.count.Label] = h
	}
	for _, st := range n.catalog.State().Streams {
		if st.Deleted != 0 {
			s.DeletedStreams++
		} else {
			s.Streams++
		}
	}
	n.eachPartition(func(_ string, _ int, p *partition) {
		s.Partitions++
		if p == nil || !p.serves() {
			s.NotServing++
		}
	})
	for _, l := range n.peers.links() {
		if l.Up {
			s.NodesUp++
		} else {
			s.NodesDown++
		}
	}
	n.measureForecast(&s)
	s.Ready = true
	for _, c := range n.readyChecks() {
		if c.With != "" {
			continue
		}
		if c.Name != "loops" { // asking the loops takes time if one hangs
			s.Ready = s.Ready && c.Func() == nil
		}
	}
	return s
}

// startTracing begins to trace if a collector is configured.
func (n *Node) startTracing() (err error) {
	cfg := n.config()
	if cfg.OTLPEndpoint == "" {
		return nil
	}
	n.tracer, err = telemetry.NewTracer(telemetry.TraceConfig{
		Endpoint: cfg.OTLPEndpoint, Insecure: cfg.OTLPInsecure, Ratio: cfg.TraceSampleRatio,
		Version: n.built, Node: strconv.FormatUint(n.identity.Node, 10), Cluster: n.identity.ClusterHex,
		Logger: n.log.Named("trace"), Failed: n.metrics.ExportFailed,
	})
	return err
}

// flushTraces is how long a node that ends waits for the collector to take the last spans.
const flushTraces = 2 * time.Second

func (n *Node) stopTracing() {
	ctx, cancel := context.WithTimeout(context.Background(), flushTraces)
	defer cancel()
	if err := n.tracer.Stop(ctx); err != nil {
		n.log.Debug("the last spans were not taken", zap.Error(err))
	}
}
