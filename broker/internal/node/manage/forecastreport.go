package manage

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/observe/outlook"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/forecast"
)

// localStream describes the replicas that this node has of one stream.
type localStream struct {
	*catalog.Stream
	replicas []outlook.Replica
	moved    bool      // replicas of the stream have changed their nodes
	recent   []float64 // its rates for forecast.Present; nil until the node has a present rate

	// The number and total size of the replicas that are complete, which leaves out those that are still joining.
	completeReplicas, bytes, records float64
}

// localStreams describes the streams with replicas on this node, ordered by ID.
func (f *forecaster) localStreams(now time.Time) []*localStream {
	found := make(map[uint64]*localStream)
	for _, p := range f.manager.replicas.Partitions.All() {
		if p.Gone.Load() {
			continue
		}
		st := p.Stream()
		s := found[st.ID]
		if s == nil {
			s = &localStream{
				Stream: st,
				moved:  slices.ContainsFunc(st.Partitions, func(p catalog.Partition) bool { return p.Moved }),
			}
			found[st.ID] = s
		}
		r := outlook.Replica{
			Group:   p.Group,
			Joining: p.Joining.Load(),
			Held:    agesOf(p, now),
			Limits:  limitsOf(p, f.manager.Config().SegmentBytes),
		}
		if b := p.Raft.Log().Bounds(); !r.Joining {
			s.completeReplicas++
			s.bytes += r.Bytes()
			s.records += float64(p.Span(uint64(b.Start), uint64(b.End)))
		}
		s.replicas = append(s.replicas, r)
	}
	for _, s := range found {
		for i := range s.replicas {
			if r := &s.replicas[i]; !r.Joining {
				// A partition that holds more also gets more. Each counts one extra byte, so empty ones share evenly.
				r.Part = (r.Bytes() + 1) / (s.bytes + s.completeReplicas)
			}
		}
	}
	return slices.SortedFunc(maps.Values(found), func(a, b *localStream) int { return cmp.Compare(a.ID, b.ID) })
}

// limitsOf returns what limits the size of a log.
func limitsOf(p *replica.Partition, segment int64) outlook.Limits {
	st := p.Stream()
	b := p.Raft.Log().Bounds()
	l := outlook.Limits{Segment: float64(segment)}
	if !st.Sealed {
		l.MaxAge = st.Retention.MaxAge
		l.MaxBytes = float64(st.Retention.MaxBytes)
		if records := float64(p.Span(uint64(b.Start), uint64(b.End))); records > 0 {
			l.CountBytes = float64(st.Retention.MaxRecords) * float64(b.Bytes) / records
			l.MaxBytes = outlook.Lower(l.MaxBytes, l.CountBytes)
		}
	}
	switch {
	case st.KeepLatest > 0: // compaction keeps about as much as there is
		l.MoveBytes = max(float64(b.Bytes), 1)
	case st.Tiering != nil:
		l.MoveAge = st.Tiering.Age()
		l.MoveBytes = float64(st.Tiering.Bytes)
	}
	return l
}

// agesOf returns the bytes of a log by their age, oldest first. To keep the list short, it merges segments whose ages
// differ by less than 1%, and less than half an hour.
func agesOf(p *replica.Partition, now time.Time) (all []forecast.Aged) {
	unsealed := float64(p.Raft.Log().Bounds().Bytes)
	groupAge := time.Duration(0)
	for _, seg := range p.Raft.Log().Sealed() {
		if seg.Newest == math.MinInt64 { // it has no record
			continue
		}
		age := max(now.Sub(time.UnixMilli(seg.Newest)), 0)
		last := len(all) - 1
		unsealed -= float64(seg.Bytes)
		if last >= 0 && age >= groupAge-min(groupAge/100, forecast.Slot) {
			all[last] = forecast.Aged{Age: min(age, all[last].Age), Bytes: all[last].Bytes + float64(seg.Bytes)}
		} else {
			all = append(all, forecast.Aged{Age: age, Bytes: float64(seg.Bytes)})
			groupAge = age
		}
	}
	return append(all, forecast.Aged{Bytes: max(unsealed, 0)})
}

// freeBytes is how many more bytes the node can store before it refuses publishes. While it refuses them, the result is
// negative: it is minus the bytes that must be freed before publishes resume.
func (mg *Manager) freeBytes() float64 {
	disk := mg.disk.State()
	if disk.Full && disk.Free < disk.Resume {
		return float64(disk.Free - disk.Resume)
	}
	return float64(max(disk.Free-disk.Floor-mg.disk.WAL.Stats().Buffered, 0) + mg.disk.Pool.Bytes())
}

// report describes what the node stores now. setShares later adds what it expects to be written.
func (f *forecaster) report(streams []*localStream, now time.Time) *outlook.Report {
	_, proven := f.highest(forecast.Step, now)
	r := &outlook.Report{Time: now, Free: f.manager.freeBytes(), Proven: max(proven, f.model.proven)}
	for _, s := range streams {
		learned := f.model.byStream[s.ID]
		usual := outlook.Usual{
			Learned: learned,
			Warns:   warns(learned),
			History: f.model.histories[s.ID],
			Recent:  s.recent,
			PerByte: s.records / max(s.bytes, 1),
		}
		r.Streams = append(r.Streams, outlook.Stream{Name: s.Name, Replicas: s.replicas, Usual: usual})
	}
	return r
}

// setShares sets the forecast of the node's write rate in a report, and the share of each stream in it. rate returns
// the write rate of a stream, and its own forecast or nil.
func setShares(
	r *outlook.Report, in *forecast.Forecast, streams []*localStream, rate func(*localStream) (float64, *forecast.Forecast),
) {
	rates := make([]float64, len(streams))
	own := make([]*forecast.Forecast, len(streams))
	for i, s := range streams {
		rates[i], own[i] = rate(s)
	}
	r.In = in
	r.Streams = slices.Clone(r.Streams)
	for i, share := range forecast.Divide(in, rates, own) {
		r.Streams[i].Share = share
	}
}
