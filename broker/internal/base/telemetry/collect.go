package telemetry

import (
	"fmt"
	"runtime/debug"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidewire/tidewire/storage"
)

// collector gives Prometheus the counters of the event loops and the streams, and the state of the node.
type collector Metrics

// separate are the metrics that other collectors collect.
var separate = map[*Metric]bool{
	rpcSeconds:     true,
	rpcCalls:       true,
	rpcPanics:      true,
	httpRequests:   true,
	metricsPartial: true,
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(out chan<- *prometheus.Desc) {
	for _, m := range catalogue {
		if !separate[m] {
			out <- m.desc
		}
	}
}

// Collect implements prometheus.Collector. The registry calls it on a goroutine of its own, where a panic would end the
// node. So Collect recovers, and only this collection fails.
func (c *collector) Collect(out chan<- prometheus.Metric) {
	defer func() {
		if r := recover(); r != nil {
			out <- prometheus.NewInvalidMetric(ready.desc, fmt.Errorf("panic: %v\n%s", r, debug.Stack()))
		}
	}()
	s := c.cfg.State()
	emit := func(m *Metric, v float64, labels ...string) {
		kind := prometheus.GaugeValue
		if m.Kind == counter {
			kind = prometheus.CounterValue
		}
		out <- prometheus.MustNewConstMetric(m.desc, kind, v, labels...)
	}
	emit(buildInfo, 1, c.cfg.Version, c.cfg.Commit, c.cfg.Go, strconv.Itoa(c.cfg.Protocol))
	emit(nodeInfo, 1, s.Node, s.Cluster)
	emit(ready, oneIf(s.Ready))
	c.collectLoops(emit, &s)
	c.collectState(emit, &s)
	c.collectQuotas(emit)
	c.collectWAL(emit)
	c.collectBulkWait(emit)
	if c.cfg.Failures != nil {
		for f, total := range c.cfg.Failures() {
			emit(failures, float64(total), f.Kind, f.Reason, f.Protocol, f.Consumer)
		}
	}

	out <- c.queue.collect(ackSeconds, "queue")
	out <- c.fsync.collect(ackSeconds, "fsync")
	out <- c.commit.collect(ackSeconds, "commit")
	out <- c.total.collect(ackSeconds, "total")
	out <- c.batches.collect(entryBatches)
	out <- c.bytes.collect(entryBytes)
	out <- c.synced.collect(fsyncSeconds)
	emit(writtenBytes, count(&c.writtenBytes))
	emit(writtenItems, count(&c.writtenEntries))
	emit(damaged, count(&c.damagedRecovery), "recovery")
	emit(damaged, count(&c.damagedReader), "reader")
	emit(damaged, count(&c.damagedCheck), "check")
	emit(repaired, count(&c.repaired))
	emit(raftChanges, count(&c.won), "won")
	emit(raftChanges, count(&c.lost), "lost")
	emit(raftSnapshots, count(&c.snapshots), "ok")
	emit(raftSnapshots, count(&c.snapshotFails), "failed")
	emit(auditDropped, float64(s.AuditDropped))
	emit(traceDropped, count(&c.exportFailures))

	c.streams.each(func(st *Stream) {
		emit(streamBatches, count(&st.Published.Batches), st.Label)
		emit(streamRecords, count(&st.Published.Records), st.Label)
		emit(streamBytes, count(&st.Published.Bytes), st.Label)
		emit(streamOut, count(&st.Delivered.Records), st.Label)
		emit(streamOutSize, count(&st.Delivered.Bytes), st.Label)
		h := s.Held[st.Label]
		emit(streamLog, float64(h.Bytes), st.Label)
		emit(streamHeld, float64(h.Records), st.Label)
		emit(streamLost, count(&st.Lost), st.Label)
		if st.acks.used() { // a histogram has 22 series, and followers ack nothing
			out <- st.acks.collect(streamAck, st.Label)
		}
	})
}

// emitter sends one value of a counter or a gauge to Prometheus.
type emitter func(m *Metric, v float64, labels ...string)

// collectLoops sums what the loops have counted.
func (c *collector) collectLoops(emit emitter, s *State) {
	sum := func(of func(*Loop) *atomic.Uint64) float64 {
		total := uint64(0)
		for i := range c.loops {
			total += of(&c.loops[i]).Load()
		}
		return float64(total)
	}
	level := func(of func(*Loop) *atomic.Int64) float64 {
		total := int64(0)
		for i := range c.loops {
			total += of(&c.loops[i]).Load()
		}
		return float64(total)
	}
	// byCode emits a series for each code that has occurred. With withOK, it emits that of OK even if it is 0.
	const withOK, onlyOccurred = true, false
	byCode := func(m *Metric, alwaysOK bool, of func(*Loop) *Codes) {
		for code := range codeCount {
			n := sum(func(l *Loop) *atomic.Uint64 { return &of(l)[code] })
			if n > 0 || (code == 0 && alwaysOK) {
				emit(m, n, codeName(code))
			}
		}
	}
	tidewire := level(func(l *Loop) *atomic.Int64 { return &l.Wire })
	emit(connections, tidewire, "tidewire")
	emit(connections, float64(s.HTTP1), "http1")
	emit(connections, float64(s.HTTP2), "http2")
	kafka := level(func(l *Loop) *atomic.Int64 { return &l.Kafka })
	emit(connections, kafka, "kafka")
	emit(connections, max(float64(s.Connections-s.HTTP1-s.HTTP2)-tidewire-kafka, 0), "undecided")
	emit(connectionsLimit, float64(s.ConnectionsLimit))
	emit(connectionsTotal, sum(func(l *Loop) *atomic.Uint64 { return &l.Accepted }))
	emit(sessions, level(func(l *Loop) *atomic.Int64 { return &l.Sessions }))
	emit(producers, level(func(l *Loop) *atomic.Int64 { return &l.Producers }))
	emit(subscriptions, level(func(l *Loop) *atomic.Int64 { return &l.Subscriptions }))
	emit(creditBytes, level(func(l *Loop) *atomic.Int64 { return &l.Credit }))
	byCode(refusedConns, onlyOccurred, func(l *Loop) *Codes { return &l.Refused })
	emit(refusedConns, sum(func(l *Loop) *atomic.Uint64 { return &l.Foreign }), "FOREIGN")
	byCode(refusedRequests, onlyOccurred, func(l *Loop) *Codes { return &l.RefusedRequests })
	emit(panics, sum(func(l *Loop) *atomic.Uint64 { return &l.Panics }))

	byCode(publishBatches, withOK, func(l *Loop) *Codes { return &l.Published })
	byCode(publishBytes, withOK, func(l *Loop) *Codes { return &l.PublishedBytes })
	emit(publishRecords, sum(func(l *Loop) *atomic.Uint64 { return &l.Records }))

	deliveries := []struct {
		name string
		of   func(*Loop) *Flow
	}{
		{name: "subscribe", of: func(l *Loop) *Flow { return &l.Pushed }},
		{name: "fetch", of: func(l *Loop) *Flow { return &l.Fetched }},
	}
	for _, kind := range deliveries {
		emit(deliverBatches, sum(func(l *Loop) *atomic.Uint64 { return &kind.of(l).Batches }), kind.name)
		emit(deliverRecords, sum(func(l *Loop) *atomic.Uint64 { return &kind.of(l).Records }), kind.name)
		emit(deliverBytes, sum(func(l *Loop) *atomic.Uint64 { return &kind.of(l).Bytes }), kind.name)
	}
}

// collectState collects the state of the node.
func (c *collector) collectState(emit emitter, s *State) {
	for _, d := range s.Dropped {
		emit(droppedConns, float64(d.Count), d.Reason)
	}
	for _, h := range s.Handshakes {
		emit(tlsHandshakes, float64(h.Count), h.Reason)
	}
	for _, cert := range s.Certificates {
		emit(certExpiry, float64(cert.Expires.Unix()), cert.Name)
	}
	for _, b := range s.Memory {
		emit(memoryUsed, float64(b.Used), b.Name)
		emit(memoryLimit, float64(b.Limit), b.Name)
	}
	emit(unfinishedRecords, float64(s.UnfinishedResults), "consumer")
	emit(unfinishedRecords, float64(s.UnfinishedLines), "import")
	emit(diskFree, float64(s.DiskFree))
	emit(diskTotal, float64(s.DiskTotal))
	emit(diskFloor, float64(s.DiskFloor))
	emit(diskFull, oneIf(s.DiskFull))
	emit(logBytes, float64(s.LogBytes))
	emit(logSegments, float64(s.LogSegments))
	emit(poolBytes, float64(s.PoolBytes))
	emit(writeAge, s.WriteAge.Seconds())
	emit(writeFailed, oneIf(s.Failed))
	emit(raftGroups, float64(s.Groups))
	emit(raftLeaders, float64(s.Leaders))
	emit(raftLag, float64(s.CommitLag))
	emit(followerLag, float64(s.FollowerLag))
	emit(peerNodes, float64(s.NodesUp), "up")
	emit(peerNodes, float64(s.NodesDown), "down")
	emit(streams, float64(s.Streams), "live")
	emit(streams, float64(s.DeletedStreams), "deleted")
	emit(partitions, float64(s.Partitions))
	emit(notServing, float64(s.NotServing))
	emit(consumerStalled, s.ConsumerStalled.Seconds())
	emit(catalogLed, oneIf(s.CatalogLed))
	emit(atRisk, float64(s.AtRisk))
	emit(clockDoubt, oneIf(s.ClockDistrusted))
	if f := s.Forecast; f != nil {
		emit(forecastLeft, f.DiskLeft)
	}
	if f := s.Forecast; f != nil && !f.Unlearned {
		emit(forecastFull, f.DiskFull)
		emit(forecastPeak, f.Peak)
		emit(forecastError, f.Error)
		for _, l := range f.Losses {
			emit(forecastLoss, l.Until, l.Stream, l.Consumer)
		}
	}
	emit(tierMoved, float64(s.Tiering.Moved))
	emit(tierStored, float64(s.Tiering.Stored))
	emit(tierProblem, oneIf(s.Tiering.Stuck))
	emit(tierFailures, float64(s.Tiering.MoveFailures), "move")
	emit(tierFailures, float64(s.Tiering.ReadFailures), "read")
	emit(tierReads, float64(s.Tiering.Reads))
	emit(tierRead, float64(s.Tiering.ReadBytes))
	for f, count := range s.Findings {
		emit(findings, float64(count), f.Level, f.Kind, f.About)
	}
	if c.cfg.PartitionLags != nil {
		for _, l := range c.cfg.PartitionLags() {
			emit(partitionLag, float64(l.Records), l.Stream, l.Consumer, strconv.Itoa(l.Partition))
		}
	}
	if c.cfg.Mirrors != nil {
		for stream, complete := range c.cfg.Mirrors() {
			emit(mirrorComplete, float64(complete)/1000, stream)
		}
	}
	for _, b := range s.Backlogs {
		emit(consumerLeft, float64(b.Records), b.Stream, b.Consumer)
		age := 0.0
		if b.Oldest != 0 {
			age = max(time.Since(time.UnixMilli(b.Oldest)).Seconds(), 0)
		}
		emit(consumerOldest, age, b.Stream, b.Consumer)
		emit(consumerFailed, float64(b.Failed), b.Stream, b.Consumer)
	}
}

func count(c *atomic.Uint64) float64 { return float64(c.Load()) }

func oneIf(on bool) float64 {
	if on {
		return 1
	}
	return 0
}

func (c *collector) collectWAL(emit emitter) {
	var s storage.WALStats
	if c.cfg.WAL != nil {
		s = c.cfg.WAL()
	}
	emit(walBytes, float64(s.Bytes))
	emit(walSyncs, float64(s.Syncs))
	emit(walCheckpoints, float64(s.Checkpoints))
	emit(walOverflows, float64(s.Overflows))
}

func (c *collector) collectBulkWait(emit emitter) {
	var waited time.Duration
	if c.cfg.BulkWait != nil {
		waited = c.cfg.BulkWait()
	}
	emit(bulkWait, waited.Seconds())
}

func (c *collector) collectQuotas(emit emitter) {
	if c.cfg.Quotas == nil {
		return
	}
	for _, q := range c.cfg.Quotas() {
		emit(quotaLimit, float64(q.Most), q.Who, q.Limit)
		emit(quotaReached, float64(q.Reached), q.Who, q.Limit)
		if q.Used != nil {
			emit(quotaUsed, float64(*q.Used), q.Who, q.Limit)
		}
	}
}
