package telemetry

import (
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"google.golang.org/grpc/codes"

	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// Config sets up a node's metrics.
type Config struct {
	Version, Commit, Go string
	Protocol            int
	// Streams is how many streams have a label of their own.
	Streams int
	// Loops is how many event loops there are.
	Loops int
	// State returns the state of the node. Each collection of metrics calls it and the functions below, so several
	// goroutines may call them at a time.
	State func() State
	// Quotas returns the limits of the quotas. nil: there are none.
	Quotas func() []Quota
	// WAL returns the figures of the write-ahead log. nil: it is off.
	WAL func() storage.WALStats
	// BulkWait returns for how long bulk work has yielded to small writes. nil: not at all.
	BulkWait func() time.Duration
	// PartitionLags returns the largest consumer lags by partition. nil: there are none.
	PartitionLags func() []PartitionLag
	// Mirrors returns up to which Unix time in ms each mirror is complete, by label. nil: there are none.
	Mirrors func() map[string]int64
	// Failures returns the counts of failures. nil: there are none.
	Failures func() map[Failure]uint64
}

// Failure has the labels of tidewire_failures_total.
type Failure struct{ Kind, Reason, Protocol, Consumer string }

// State is the state of a node when metrics are collected.
type State struct {
	Node, Cluster string
	Ready         bool

	Connections, HTTP1, HTTP2, ConnectionsLimit int64
	Dropped                                     []Tally
	Handshakes                                  []Tally // TLS handshakes by result; nil in a node without certificates
	Certificates                                []Certificate
	Memory                                      []Budget

	UnfinishedResults, UnfinishedLines int // the pins of consumers and of imports (package sources)

	DiskFree, DiskTotal, DiskFloor int64
	DiskFull                       bool
	LogBytes, PoolBytes            int64
	LogSegments                    int
	WriteAge                       time.Duration
	Failed                         bool
	AuditDropped                   uint64 // entries of the audit log that were lost

	Groups, Leaders int
	CommitLag       uint64
	FollowerLag     uint64
	NodesUp         int // other nodes of the cluster
	NodesDown       int

	Streams, DeletedStreams int
	Partitions, NotServing  int
	CatalogLed              bool
	AtRisk                  int // partitions that stop if one more replica fails
	ClockDistrusted         bool
	Tiering                 Tiering
	ConsumerStalled         time.Duration
	Backlogs                []Backlog
	Findings                map[Finding]int // how many there are of each
	Forecast                *Forecast       // nil: there is none yet
	Held                    map[string]Held // by the label of the stream
}

// Finding is a problem or a warning of the cluster, by its labels.
type Finding struct{ Level, Kind, About string }

// Tiering is what a node does with the object store.
type Tiering struct {
	Moved, Stored    uint64 // bytes
	Reads, ReadBytes uint64
	MoveFailures     uint64
	ReadFailures     uint64
	Stuck            bool
}

// Dropped is how many connections the node has closed for one reason.
type Dropped = Tally

// Tally is how many connections had one outcome: a reason for closing them, or the result of a TLS handshake.
type Tally struct {
	Reason string
	Count  int64
}

// Quota is one limit of the quota of a client or role.
type Quota struct {
	Who, Limit    string
	Most, Reached uint64
	Used          *uint64 // nil: the node does not count it all the time
}

// Certificate is when a certificate expires.
type Certificate struct {
	Name    string
	Expires time.Time
}

// Budget is a budget of memory, in bytes.
type Budget struct {
	Name        string
	Used, Limit int64
}

// Backlog is the lag of a consumer: the records that it has not processed.
type Backlog struct {
	Stream, Consumer string
	Records          uint64
	Failed           uint64 // the failed jobs of a queue, which are not in Records
	Oldest           int64  // when the node received the oldest of Records, plus OldestDelay, Unix ms; 0: none or unknown
	OldestDelay      int64  // the delay of that record in a queue, ms
}

// Add adds what another partition or consumer has left.
func (b *Backlog) Add(records uint64, oldest int64) {
	b.Records += records
	if oldest != 0 && (b.Oldest == 0 || oldest < b.Oldest) {
		b.Oldest = oldest
	}
}

// PartitionLag is the lag of a consumer in one partition.
type PartitionLag struct {
	Stream, Consumer string
	Partition        int
	Records          uint64
}

// Forecast is what the node predicts about its disk and its consumers.
type Forecast struct {
	DiskLeft  float64 // seconds until the disk is expected to be full
	Unlearned bool    // the fields below are not known

	DiskFull float64 // seconds until the disk may be full; +Inf: not within a week
	Peak     float64 // bytes a second in the busiest half hour of the next day
	Error    float64 // of earlier forecasts, as a part of the mean rate
	Losses   []Loss
}

// Loss says when a consumer begins to lose records to retention.
type Loss struct {
	Stream, Consumer string
	Until            float64 // seconds; +Inf: not within a week
}

// Held is what the partitions of a stream hold on this node, or those of all streams without a label of their own.
type Held struct {
	Bytes   int64
	Records uint64
}

// Metrics is what one node measures. Its methods are safe for concurrent use.
type Metrics struct {
	registry *prometheus.Registry
	cfg      Config
	loops    []Loop
	streams  streamSet

	queue, fsync, commit, total meter // the stages of the ack latency
	batches, bytes              meter // the size of Raft entries
	synced                      meter // the latency of fsync
	http, calls                 *prometheus.CounterVec
	callPanics                  prometheus.Counter

	writtenBytes, writtenEntries        atomic.Uint64
	damagedRecovery, damagedReader      atomic.Uint64
	damagedCheck, repaired              atomic.Uint64
	won, lost, snapshots, snapshotFails atomic.Uint64
	exportFailures                      atomic.Uint64
}

// latency makes a meter for 50 µs to 13 s.
func latency() meter { return meter{unit: 50_000, scale: 1e9, last: 19} }

// New makes the metrics of a node, with a registry of their own.
func New(cfg Config) *Metrics {
	m := &Metrics{
		registry: prometheus.NewRegistry(),
		cfg:      cfg,
		loops:    make([]Loop, max(cfg.Loops, 1)),
		streams: streamSet{
			limit: cfg.Streams,
			named: make(map[string]*Stream),
			other: Stream{Label: OtherStreams, acks: latency()},
		},
		queue:   latency(),
		fsync:   latency(),
		commit:  latency(),
		total:   latency(),
		synced:  latency(),
		batches: meter{unit: 1, scale: 1, last: 15},
		bytes:   meter{unit: 256, scale: 1, last: 14},
	}
	m.http = prometheus.NewCounterVec(
		prometheus.CounterOpts{Name: httpRequests.Name, Help: httpRequests.Help}, httpRequests.Labels)
	m.calls = prometheus.NewCounterVec(prometheus.CounterOpts{Name: rpcCalls.Name, Help: rpcCalls.Help}, rpcCalls.Labels)
	m.callPanics = prometheus.NewCounter(prometheus.CounterOpts{Name: rpcPanics.Name, Help: rpcPanics.Help})
	m.registry.MustRegister(
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		m.http, m.calls, m.callPanics, (*collector)(m), rpcCollector{})
	return m
}

// Gatherer returns the metrics for the server that serves them.
func (m *Metrics) Gatherer() prometheus.Gatherer { return m.registry }

// Partial returns the metric that tells a client that it gets only a part of the metrics.
func Partial(user string) prometheus.Gatherer {
	mark := prometheus.NewGaugeVec(
		prometheus.GaugeOpts{Name: metricsPartial.Name, Help: metricsPartial.Help}, metricsPartial.Labels)
	mark.WithLabelValues(strings.ToValidUTF8(user, "?")).Set(1)
	registry := prometheus.NewRegistry()
	registry.MustRegister(mark)
	return registry
}

// Loop returns the counters of one event loop.
func (m *Metrics) Loop(i int) *Loop { return &m.loops[i] }

// Stream returns the counters of a stream. Each partition calls it once, and later calls Release.
func (m *Metrics) Stream(name string) *Stream { return m.streams.take(name) }

// Release gives back the counters that Stream has returned.
func (m *Metrics) Release(s *Stream) { m.streams.release(s) }

// DamagedAtStart counts damaged ranges that recovery has found.
func (m *Metrics) DamagedAtStart(ranges int) { m.damagedRecovery.Add(uint64(ranges)) }

// DamagedForReader counts a damaged range that a reader has met.
func (m *Metrics) DamagedForReader() { m.damagedReader.Add(1) }

// DamagedAtCheck counts a damaged range that the node has found when it checked a segment.
func (m *Metrics) DamagedAtCheck() { m.damagedCheck.Add(1) }

// Repaired counts a damaged range that was fetched again from another node.
func (m *Metrics) Repaired() { m.repaired.Add(1) }

// Leadership counts a change of leadership.
func (m *Metrics) Leadership(leading bool) {
	if leading {
		m.won.Add(1)
	} else {
		m.lost.Add(1)
	}
}

// ExportFailed counts an export of spans that failed.
func (m *Metrics) ExportFailed() { m.exportFailures.Add(1) }

// HTTP counts a request. path is one of a few values.
func (m *Metrics) HTTP(path string, code int) {
	if http.StatusText(code) == "" {
		code = 0
	}
	m.http.WithLabelValues(path, strconv.Itoa(code)).Inc()
}

// Call counts a call of a gRPC service. method is one of a few values.
func (m *Metrics) Call(method string, code codes.Code) {
	m.calls.WithLabelValues(method, code.String()).Inc()
}

// CallPanicked counts a panic in a call of a gRPC service.
func (m *Metrics) CallPanicked() { m.callPanics.Inc() }

// Storage returns the observer of all logs.
func (m *Metrics) Storage() storage.Observer { return (*storageObserver)(m) }

type storageObserver Metrics

// Appended implements storage.Observer.
func (o *storageObserver) Appended(entries int, bytes int64, sync time.Duration) {
	o.writtenBytes.Add(uint64(bytes))
	o.writtenEntries.Add(uint64(entries))
	o.synced.observe(int64(sync))
}

// Grew implements storage.Observer.
func (o *storageObserver) Grew(int64) {}

// Partition returns the observer of a partition of the stream.
func (m *Metrics) Partition(s *Stream) raft.Observer {
	return &partitionObserver{Metrics: m, stream: s}
}

type partitionObserver struct {
	*Metrics
	stream *Stream
}

// Entry implements raft.Observer.
func (o *partitionObserver) Entry(t raft.EntryTimes) {
	o.stream.Published.Add(uint64(t.Batches), t.Records, uint64(t.Bytes))
	o.batches.observe(int64(t.Batches))
	o.bytes.observe(int64(t.Bytes))
	o.queue.observe(int64(t.Proposed.Sub(t.Queued)))
	if !t.Stored.IsZero() {
		o.fsync.observe(int64(t.Stored.Sub(t.Storing)))
		o.commit.observe(int64(t.Committed.Sub(t.Stored)))
	}
	total := int64(t.Committed.Sub(t.Queued))
	o.total.observe(total)
	o.stream.acks.observe(total)
}

// Snapshot implements raft.Observer.
func (o *partitionObserver) Snapshot(_ time.Duration, err error) {
	if err != nil {
		o.snapshotFails.Add(1)
		return
	}
	o.snapshots.Add(1)
}
