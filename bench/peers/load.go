package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/bench"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
)

// Kinds of load.
const (
	publish   = "publish"
	replay    = "replay"
	roundTrip = "round trip"
	get       = "get" // the newest record of a key, which is its subject
	idle      = "idle"
	catchUp   = "catch up" // a mirror copies what the stream holds
	follow    = "follow"   // records are published at the source, and read at its mirror
)

// Spec describes a load on one stream, from one or more connections.
type Spec struct {
	Kind        string `json:"kind"`
	Client      string `json:"client,omitempty"` // which client of the system
	Connections int    `json:"connections,omitempty"`
	InFlight    int    `json:"in_flight,omitempty"` // most calls without an answer, on each connection
	Batch       int    `json:"batch,omitempty"`     // most records in a batch
	Size        int    `json:"size,omitempty"`      // bytes in each value
	Partitions  int    `json:"partitions,omitempty"`
	Replicas    int    `json:"replicas,omitempty"`  // of each stream, on as many nodes; 0 means one node
	Streams     int    `json:"streams,omitempty"`   // number of streams; all but one stay empty
	MaxBytes    uint64 `json:"max_bytes,omitempty"` // most bytes that a partition keeps; 0: no limit
	// Subjects is the number of subjects over which records rotate. A replay reads one of them. 0 means one subject.
	Subjects  int           `json:"subjects,omitempty"`
	Redundant bool          `json:"redundant,omitempty"` // values compress to a quarter; otherwise they do not compress
	Compress  bool          `json:"compress,omitempty"`
	Readers   int           `json:"readers,omitempty"`   // consumers that replay the stream during the load
	ReadRate  float64       `json:"read_rate,omitempty"` // bytes a second for each reader
	Rate      float64       `json:"rate,omitempty"`      // records a second; 0: no limit
	Records   uint64        `json:"records,omitempty"`
	Warmup    time.Duration `json:"warmup_ns,omitempty"`
	Duration  time.Duration `json:"duration_ns,omitempty"`
	Cold      bool          `json:"cold,omitempty"`  // empty the page cache first
	Keyed     bool          `json:"keyed,omitempty"` // Tidewire's records have their subject as their key, for get

	Steady   bool `json:"steady,omitempty"`   // the load appears in the steady table
	Keys     int  `json:"keys,omitempty"`     // records rotate over this many keys
	Group    bool `json:"group,omitempty"`    // a round trip ends at a consumer group
	Neighbor bool `json:"neighbor,omitempty"` // the second stream takes batches at full speed during the load

	Sustained bool `json:"sustained,omitempty"` // the load is long, and retention deletes segments during it

	NodeRoundTrip time.Duration `json:"apart_ns,omitempty"` // the round trip between the nodes

	ToSource time.Duration `json:"to_source_ns,omitempty"` // the round trip between a mirror's process and its source
	ToTarget time.Duration `json:"to_target_ns,omitempty"` // the round trip between a mirror's process and its target
}

// selected returns how many records a replay must find.
func (s *Spec) selected() uint64 {
	if s.Subjects < 2 {
		return s.Records
	}
	n := uint64(s.Subjects)
	return (s.Records + n - 1 - replayedSubject) / n
}

// replayedSubject is the number of the subject that a replay reads, if there are several.
const replayedSubject = 0

// filter returns the filter of a replay.
func (s *Spec) filter() string {
	if s.Subjects < 2 {
		return subject
	}
	return fmt.Sprintf("%s.%d", subject, replayedSubject)
}

// captured returns the filter that the stream captures.
func (s *Spec) captured() string {
	if s.Subjects < 2 {
		return subject
	}
	return subject + ".>"
}

// job describes the work of a separate process. Each load runs in its own process, so that it does not share a heap
// with another.
type job struct {
	System  string `json:"system"`
	Address string `json:"address"`
	Pids    []int  `json:"pids"`              // processes of the server
	Dir     string `json:"dir"`               // data directory of the server
	Profile string `json:"profile,omitempty"` // directory for profiles of this process
	Spec    Spec   `json:"spec"`

	CountSyncs bool `json:"count_syncs,omitempty"`
	WatchStops bool `json:"watch_stops,omitempty"`
}

// Run is the result of running a Spec once. Costs cover the whole load and all its records, including the warm-up.
// Costs of the server cover all its nodes.
type Run struct {
	Result           *bench.Result `json:"result"`
	ServerCPU        float64       `json:"server_cpu_us_per_record"` // user and system time
	ClientCPU        float64       `json:"client_cpu_us_per_record"`
	Resident         int64         `json:"server_resident_bytes"` // at the end
	Anonymous        int64         `json:"server_anonymous_bytes"`
	Largest          int64         `json:"largest_node_resident_bytes"`
	LargestAnonymous int64         `json:"largest_node_anonymous_bytes"`
	Busy             float64       `json:"server_cores"`                    // cores that the server used on average
	Busiest          float64       `json:"busiest_node_cores"`              // cores that the busiest node used
	Read             float64       `json:"read_bytes_per_second,omitempty"` // by each consumer that ran during the load
	Stored           int64         `json:"stored_bytes"`                    // bytes on the disk at the end
	// Kept is the part of Stored that is in the segments of Tidewire's partitions.
	Kept         int64   `json:"kept_bytes,omitempty"`
	Device       float64 `json:"device_bytes_per_payload_byte,omitempty"` // 0 if unknown
	Allocs       float64 `json:"client_allocations_per_batch"`
	Syncs        float64 `json:"syncs_per_second,omitempty"`
	Neighbor     float64 `json:"neighbor_records_per_second,omitempty"`
	Deleted      int     `json:"segments_deleted,omitempty"`     // of those that existed when the load began
	PerRoundTrip float64 `json:"bytes_per_round_trip,omitempty"` // of values that a mirror has copied
	Stops        *Stops  `json:"machine_stops,omitempty"`
}

// runJob is the main function of a load process. It reads a job, notes the usage counters of the server and of this
// process, runs the load, reads the counters again, and writes the differences as a Run.
func runJob(ctx context.Context, in io.Reader, out io.Writer) error {
	var j job
	if err := json.NewDecoder(in).Decode(&j); err != nil {
		return err
	}
	system, err := systemNamed(j.System)
	if err != nil {
		return err
	}
	before, err := measureUsage(j.Pids, j.Dir)
	if err != nil {
		return err
	}
	segments := segmentFiles(j.Dir)
	var heapBefore, heapAfter runtime.MemStats
	runtime.ReadMemStats(&heapBefore)
	const thisProcess = 0
	clientCPUBefore, err := cpuOf(thisProcess)
	if err != nil {
		return err
	}
	var syncs syncCounter
	if j.CountSyncs {
		syncs, err = countSyncs(j.Pids, j.Dir)
		if err != nil {
			return err
		}
		defer syncs.close()
	}
	stopNeighbor, err := startNeighbor(ctx, j)
	if err != nil {
		return err
	}
	var records atomic.Uint64
	readers, err := startReaders(ctx, system, j.Address, j.Spec)
	if err != nil {
		return err
	}
	var began time.Time
	var syncedBefore uint64
	// begin starts the measurement. It excludes the costs so far: the sync in measureUsage, and connecting.
	begin := func() (err error) {
		before.CPU, err = cpuOfEach(j.Pids)
		if err == nil {
			syncedBefore, err = syncs.count()
		}
		began = time.Now()
		return err
	}
	if err := begin(); err != nil {
		return err
	}
	profiles, err := startProfiles(j.Profile)
	if err != nil {
		return err
	}
	endStops, err := watchStops(ctx, j.WatchStops)
	if err != nil {
		return err
	}
	r, err := load(ctx, system, j.Address, j.Spec, &records, begin)
	if err != nil {
		return err
	}
	took := time.Since(began)
	synced, err := syncs.count()
	if err != nil {
		return err
	}
	neighbor, err := stopNeighbor()
	if err != nil {
		return err
	}
	stops, err := endStops()
	if err != nil {
		return err
	}
	deleted := countDeleted(segments)
	if r.Voters > 0 && (r.Voters != max(1, j.Spec.Replicas) || 2*r.Quorum <= r.Voters) {
		return fmt.Errorf("an ack names %d of %d replicas, but the stream has %d",
			r.Quorum, r.Voters, max(1, j.Spec.Replicas))
	}
	read, err := readers.stop()
	if err != nil {
		return err
	}
	if err := profiles.write(); err != nil {
		return err
	}
	clientCPUAfter, err := cpuOf(thisProcess)
	if err != nil {
		return err
	}
	runtime.ReadMemStats(&heapAfter)
	after, err := measureUsage(j.Pids, j.Dir)
	if err != nil {
		return err
	}
	stored, err := diskUsage(j.Dir)
	if err != nil {
		return err
	}
	kept, err := diskUsage(filepath.Join(j.Dir, "data", "partitions"))
	if err != nil {
		return err
	}
	n := float64(max(1, records.Load()+neighbor)) // the records over which the costs are spread
	cpu, busiestCPU := after.since(before)
	run := Run{
		Result:           r,
		Busy:             cpu.Seconds() / took.Seconds(),
		Busiest:          busiestCPU.Seconds() / took.Seconds(),
		Read:             read,
		Stored:           stored,
		Kept:             kept,
		ServerCPU:        micro(cpu) / n,
		ClientCPU:        micro(clientCPUAfter-clientCPUBefore) / n,
		Resident:         after.Resident,
		Anonymous:        after.Anonymous,
		Largest:          after.Largest,
		LargestAnonymous: after.LargestAnonymous,
		Stops:            stops,
		Deleted:          deleted,
		Allocs:           float64(heapAfter.Mallocs-heapBefore.Mallocs) / n * float64(max(1, j.Spec.Batch)),
	}
	run.Syncs = float64(synced-syncedBefore) / took.Seconds()
	run.Neighbor = float64(neighbor) / took.Seconds()
	if before.Device >= 0 && (j.Spec.Kind == publish || j.Spec.Steady) {
		run.Device = float64(after.Device-before.Device) / (n * float64(j.Spec.Size))
	}
	return json.NewEncoder(out).Encode(run)
}

func micro(d time.Duration) float64 { return float64(d) / 1e3 }
func milli(d time.Duration) float64 { return float64(d) / 1e6 }

// load runs the load that spec describes. A load that publishes calls connected after each connection is opened.
func load(
	ctx context.Context, system System, address string, spec Spec, records *atomic.Uint64, connected func() error,
) (*bench.Result, error) {
	if spec.Kind == replay {
		r, err := replays(ctx, system, address, spec)
		if err == nil {
			records.Store(r.Records)
		}
		return r, err
	}
	if spec.Kind == idle {
		if !backoff.Sleep(ctx, spec.Duration) {
			return nil, ctx.Err()
		}
		return &bench.Result{Workload: idle, Took: spec.Duration}, nil
	}
	if spec.Kind == roundTrip {
		return bench.RoundTrip(ctx, bench.RoundTripConfig{
			Server:   address,
			Subject:  subject,
			Size:     spec.Size,
			Rate:     spec.Rate,
			Keys:     spec.Keys,
			Duration: spec.Duration,
			Warmup:   explicitNone(spec.Warmup),
			Progress: records,
			Timeout:  answerTimeout,
			Open: func(ctx context.Context) (*bench.Route, error) {
				route, err := openRoute(ctx, system, address, spec)
				return route, errors.Join(err, connected())
			},
		})
	}
	if spec.Kind != publish && spec.Kind != get {
		return nil, errors.New("there is no load called " + spec.Kind)
	}
	return bench.Publish(ctx, bench.PublishConfig{
		Server:      address,
		Subject:     subject,
		Subjects:    spec.Subjects,
		Redundant:   spec.Redundant,
		Partitions:  spec.Partitions,
		Connections: spec.Connections,
		InFlight:    spec.InFlight,
		Batch:       spec.Batch,
		Size:        spec.Size,
		Records:     spec.Records,
		Keys:        spec.Keys,
		Duration:    spec.Duration,
		Warmup:      explicitNone(spec.Warmup),
		Rate:        spec.Rate,
		Progress:    records,
		Timeout:     answerTimeout,
		Dial: func(ctx context.Context) (bench.Publisher, error) {
			p, err := system.Publisher(ctx, address, spec)
			return p, errors.Join(err, connected())
		},
	})
}

// replays runs one replay on each connection at the same time. The result has the records of all, and the time of the
// slowest.
func replays(ctx context.Context, system System, address string, spec Spec) (*bench.Result, error) {
	n := max(1, spec.Connections)
	results := make([]*bench.Result, n)
	errs := make([]error, n)
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() { results[i], errs[i] = system.Replay(ctx, address, spec) })
	}
	all.Wait()
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	sum := *results[0]
	sum.Connections = n
	sum.Records = 0
	sum.Bytes = 0
	for _, r := range results {
		if r.Records != spec.selected() {
			return nil, fmt.Errorf("the replay read %d of %d records", r.Records, spec.selected())
		}
		if want := r.Records * uint64(spec.Size); r.Bytes != want {
			return nil, fmt.Errorf("%d records of %d bytes arrived as %d bytes instead of %d",
				r.Records, spec.Size, r.Bytes, want)
		}
		sum.Records += r.Records
		sum.Bytes += r.Bytes
		sum.Took = max(sum.Took, r.Took)
	}
	return &sum, nil
}

// answerTimeout is how long a server may answer nothing at all.
const answerTimeout = time.Minute

// explicitNone returns -1 for 0, because package bench reads a warm-up of 0 as its default.
func explicitNone(d time.Duration) time.Duration {
	if d == 0 {
		return -1
	}
	return d
}
