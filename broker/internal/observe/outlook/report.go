// Package outlook turns the forecasts of rates into those of nodes and of the cluster, also under assumptions such as a
// lost node. It does no I/O, and has no clock.
//
// Each node makes a Report, whose methods give the forecast of its disk. A consumer belongs to no node,
// so one node for each stream measures that stream's consumers in all their partitions, with a Watch, and
// makes Lags. Cluster.Answer puts the Reports and Lags of all nodes together. Both travel between nodes
// as JSON, so their fields keep their names and meanings.
package outlook

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/internal/forecast"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// JustStarted is why a node has no forecast before it has made its first Report.
const JustStarted = "the node has just started"

// Report is what one node holds and expects. A published Report never changes.
type Report struct {
	Time    time.Time          // when the node made it
	Free    float64            // bytes that the node can take; below 0 if its disk is full
	In      *forecast.Forecast // of its write rate, in bytes a second; nil if it does not know yet
	Proven  float64            // the highest write rate at which it has kept up
	Streams []Stream

	Warning Warning `json:"-"`
}

// Warning is the part of a Report from which the node's findings warn of a full disk.
type Warning struct {
	Filling *adminv1.DiskForecast // nil unless the current rate continues, and fills the disk within a day
	Limits  []*adminv1.SizeLimit
}

// Stream is what a node has of one stream.
type Stream struct {
	Name     string
	Share    forecast.Share // its share of the node's write rate, Report.In
	Replicas []Replica
	Usual    Usual `json:"-"`
}

// Usual is the history and the forecast of the bytes a second that a node's replicas of a stream store.
type Usual struct {
	Learned *forecast.Forecast // may be nil
	Warns   bool               // Learned is good enough for warnings
	History []float64          // the rates from which Learned was learned, one for each half hour
	Recent  []float64          // the rates of the last day, one for each five minutes
	PerByte float64            // records per byte; 0 if the replicas are empty
}

// Replica is the log of one partition on one node.
type Replica struct {
	Group   uint64
	Joining bool            `json:",omitempty"` // it is still being copied, and has no Part
	Part    float64         `json:",omitempty"` // its fraction of what the node writes for its stream
	Held    []forecast.Aged `json:",omitempty"` // its bytes, by their age
	Limits  Limits
}

// Limits say how large the log of a replica gets. 0 is no limit.
type Limits struct {
	MaxAge     time.Duration `json:",omitempty"` // of retention
	MaxBytes   float64       `json:",omitempty"` // of retention: the lower of its size limit and CountBytes
	CountBytes float64       `json:",omitempty"` // retention's limit on the number of records, converted to bytes
	MoveAge    time.Duration `json:",omitempty"` // older records move to the object store
	// MoveBytes is the size beyond which records move to the object store. For a compacted stream it is the present
	// size, because compaction removes about as much as arrives.
	MoveBytes float64 `json:",omitempty"`
	Segment   float64 // bytes of the largest segment
}

// Lower returns the lower of two limits, of which 0 means none.
func Lower[T time.Duration | float64](a, b T) T {
	if a == 0 || b == 0 {
		return a + b
	}
	return min(a, b)
}

// log returns a log for the simulation, with the limits that apply on the local disk: the lower of retention and tiering.
func (l Limits) log() forecast.Log {
	return forecast.Log{MaxAge: Lower(l.MaxAge, l.MoveAge), MaxBytes: Lower(l.MaxBytes, l.MoveBytes), Segment: l.Segment}
}

// Bytes is the size of the log.
func (r *Replica) Bytes() (bytes float64) {
	for _, a := range r.Held {
		bytes += a.Bytes
	}
	return bytes
}

// reportedReplica is a replica, with the stream and the report that it belongs to.
type reportedReplica struct {
	*Replica
	stream *Stream
	report *Report
}

// noTraffic stands in for the forecast of a node that has none.
var noTraffic = new(forecast.Forecast)

// log returns the log of the replica under the assumptions.
func (h reportedReplica) log(a *scenario) forecast.Log {
	l := a.limits(h.stream.Name, h.Limits).log()
	l.Name = h.stream.Name
	l.In = cmp.Or(h.report.In, noTraffic)
	l.Share = h.stream.Share.Times(h.Part * a.traffic)
	l.Held = h.Held
	return l
}

// replicas returns the replicas of the node.
func (r *Report) replicas() (all []reportedReplica) {
	for i := range r.Streams {
		s := &r.Streams[i]
		for j := range s.Replicas {
			all = append(all, reportedReplica{Replica: &s.Replicas[j], stream: s, report: r})
		}
	}
	return all
}

// Disk returns the forecast of the node's disk. In must not be nil.
func (r *Report) Disk() *adminv1.DiskForecast {
	return diskForecast(r.Time, r.Free, r.space().Full())
}

// space returns the node's disk for the simulation, without assumptions.
func (r *Report) space() *forecast.Space {
	a := emptyScenario()
	space := &forecast.Space{Free: r.Free}
	for _, h := range r.replicas() {
		if !h.Joining {
			space.Logs = append(space.Logs, h.log(a))
		}
	}
	return space
}

func diskForecast(now time.Time, free float64, full forecast.Full) *adminv1.DiskForecast {
	return &adminv1.DiskForecast{
		FullTime:  timestampAfter(now, full.Likely),
		EarlyTime: timestampAfter(now, full.Early),
		LateTime:  timestampAfter(now, full.Latest),
		AlarmTime: timestampAfter(now, full.Alarm),
		Stream:    full.Stream,
		FreeBytes: uint64(max(free, 0)),
	}
}

// timestampAfter returns now plus d, or nil if d is forecast.Never.
func timestampAfter(now time.Time, d time.Duration) *timestamppb.Timestamp {
	if d == forecast.Never {
		return nil
	}
	return timestamppb.New(now.Add(d))
}
