package manage

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/outlook"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/streamrules"
	"github.com/tidewire/tidewire/broker/telemetry"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/forecast"
)

// streamHere is what this node has of a stream.
type streamHere struct {
	*cluster.Stream
	replicas []outlook.Replica
	moved    bool      // replicas of the stream have changed their nodes
	recent   []float64 // its rates for forecast.Present; nil until the node has a present rate

	// Of the replicas that have arrived:
	arrived, bytes, records float64
	led                     struct{ count, part, maxBytes float64 } // their number, their part of the stream's rate here, and their limits of retention
}

// streamsHere describes the streams with replicas on this node, by their numbers.
func (f *forecasts) streamsHere(now time.Time) []*streamHere {
	found := make(map[uint64]*streamHere)
	leads := make(map[uint64]bool) // by group
	for _, p := range f.manager.replicas.Partitions.All() {
		if p.Gone.Load() {
			continue
		}
		st := p.Stream()
		s := found[st.ID]
		if s == nil {
			s = &streamHere{Stream: st, moved: slices.ContainsFunc(st.Partitions, func(p cluster.Partition) bool { return p.Moved })}
			found[st.ID] = s
		}
		r := outlook.Replica{Group: p.Group, Joining: p.Joining.Load(), Held: agesOf(p, now), Limits: limitsOf(p, f.manager.Config().SegmentBytes)}
		if b := p.Raft.Log().Bounds(); !r.Joining {
			s.arrived, s.bytes, s.records = s.arrived+1, s.bytes+r.Bytes(), s.records+float64(p.Span(uint64(b.Start), uint64(b.End)))
		}
		s.replicas, leads[p.Group] = append(s.replicas, r), p.Raft.IsLeader()
	}
	for _, s := range found {
		for i := range s.replicas {
			r := &s.replicas[i]
			if r.Joining {
				continue
			}
			if r.Part = (r.Bytes() + 1) / (s.bytes + s.arrived); leads[r.Group] { // a partition that holds more also gets more
				s.led.count, s.led.part, s.led.maxBytes = s.led.count+1, s.led.part+r.Part, s.led.maxBytes+r.Limits.MaxBytes
			}
		}
	}
	return slices.SortedFunc(maps.Values(found), func(a, b *streamHere) int { return cmp.Compare(a.ID, b.ID) })
}

// limitsOf returns what limits the size of a log.
func limitsOf(p *replica.Partition, segment int64) outlook.Limits {
	st, b := p.Stream(), p.Raft.Log().Bounds()
	l := outlook.Limits{Segment: float64(segment)}
	if !st.Sealed {
		l.MaxAge, l.MaxBytes = st.Retention.MaxAge, float64(st.Retention.MaxBytes)
		if records := float64(p.Span(uint64(b.Start), uint64(b.End))); records > 0 {
			l.CountBytes = float64(st.Retention.MaxRecords) * float64(b.Bytes) / records
			l.MaxBytes = outlook.Lower(l.MaxBytes, l.CountBytes)
		}
	}
	switch {
	case st.KeepLatest > 0: // compaction keeps about as much as there is
		l.MoveBytes = max(float64(b.Bytes), 1)
	case st.Tiering != nil:
		l.MoveAge, l.MoveBytes = st.Tiering.Age(), float64(st.Tiering.Bytes)
	}
	return l
}

// agesOf returns the bytes of a log by their age. It merges segments whose ages differ by less than 1%.
func agesOf(p *replica.Partition, now time.Time) (all []forecast.Aged) {
	rest, first := float64(p.Raft.Log().Bounds().Bytes), time.Duration(0)
	for _, seg := range p.Raft.Log().Sealed() {
		if seg.Newest == math.MinInt64 { // it has no record
			continue
		}
		age, last := max(now.Sub(time.UnixMilli(seg.Newest)), 0), len(all)-1
		if rest -= float64(seg.Bytes); last >= 0 && age >= first-min(first/100, forecast.Slot) {
			all[last] = forecast.Aged{Age: min(age, all[last].Age), Bytes: all[last].Bytes + float64(seg.Bytes)}
		} else {
			all, first = append(all, forecast.Aged{Age: age, Bytes: float64(seg.Bytes)}), age
		}
	}
	return append(all, forecast.Aged{Bytes: max(rest, 0)})
}

// freeBytes is how many bytes the node can take. It is below 0 while the node refuses publishes.
func (mg *Manager) freeBytes() float64 {
	disk := mg.disk.State()
	if disk.Full && disk.Free < disk.Resume {
		return float64(disk.Free - disk.Resume)
	}
	return float64(max(disk.Free-disk.Floor-mg.disk.WAL.Stats().Buffered, 0) + mg.disk.Pool.Bytes())
}

// report returns what the node holds, and its consumers that are behind. divide adds what it expects. window may be nil.
func (f *forecasts) report(streams []*streamHere, window *tally, now time.Time) *outlook.Report {
	behind := make(map[string][]telemetry.Backlog)
	for _, b := range *cmp.Or(f.manager.consumers.Backlogs.Load(), new([]telemetry.Backlog)) {
		if b.Records > 0 && b.Oldest != 0 && now.Sub(time.UnixMilli(b.Oldest)) >= late {
			behind[b.Stream] = append(behind[b.Stream], b)
		}
	}
	_, proven := f.highest(forecast.Step, now)
	r := &outlook.Report{Time: now, Free: f.manager.freeBytes(), Proven: max(proven, f.lesson.proven)}
	for _, s := range streams {
		one := outlook.Stream{Name: s.Name, Replicas: s.replicas}
		if len(behind[s.Name]) > 0 && s.led.part > 0 && s.records > 0 {
			f.addReaders(&one, s, behind[s.Name], window, now)
		}
		r.Streams = append(r.Streams, one)
	}
	return r
}

// divide sets the forecast of a report, and the shares of its streams. rate returns what a stream stores, and its forecast or nil.
func divide(r *outlook.Report, in *forecast.Forecast, streams []*streamHere, rate func(*streamHere) (float64, *forecast.Forecast)) {
	rates, own := make([]float64, len(streams)), make([]*forecast.Forecast, len(streams))
	for i, s := range streams {
		rates[i], own[i] = rate(s)
	}
	r.In, r.Streams = in, slices.Clone(r.Streams)
	for i, share := range forecast.Divide(in, rates, own) {
		r.Streams[i].Share = share
	}
}

// late is how old the oldest record must be that a consumer has not finished, before it has a forecast.
const late = time.Minute

// addReaders adds the consumers of a stream that are behind, and the forecast of the stream.
func (f *forecasts) addReaders(to *outlook.Stream, s *streamHere, behind []telemetry.Backlog, window *tally, now time.Time) {
	learned := f.lesson.of[s.ID]
	switch {
	case learned != nil && (learned.Record.BeatsPresent() || window == nil):
		to.In, to.Basis = learned, learnedBasis
	case window != nil && s.recent != nil:
		to.In, to.Basis = forecast.Present(s.recent), presentBasis
	default:
		return
	}
	perByte := s.records / s.bytes
	to.LeftPerByte = s.led.count * perByte
	for _, b := range behind {
		r := forecast.Reader{Left: float64(b.Records), Scale: s.led.part * perByte, OldestAge: now.Sub(time.UnixMilli(b.Oldest))}
		if r.Past = f.lesson.past(s.ID, &r); !s.Sealed {
			if r.MaxAge = s.Retention.MaxAge; r.MaxAge > 0 { // retention counts the delay too
				r.MaxAge = max(r.MaxAge-time.Duration(b.OldestDelay)*time.Millisecond, time.Millisecond)
			}
		}
		if !streamrules.RulesOf(s.Stream).KeepsWhenFull() {
			r.MaxLeft = s.led.maxBytes * perByte
		}
		series, steady := consumerSeries(s.ID, b.Consumer), false
		if speeds := f.finishes.History(series, now); len(speeds) > 0 && !math.IsNaN(speeds[len(speeds)-1]) {
			r.Speed, steady = speeds[len(speeds)-1], true
		}
		one := outlook.Reader{Reader: r, Consumer: b.Consumer, Warns: steady && warns(learned)}
		if !steady || to.Basis == presentBasis {
			c := cmp.Or(window, new(tally)).consumers[series]
			if c.seconds == 0 {
				continue // the speed is not known yet
			}
			one.Speed = forecast.PresentRate(f.endWith(f.finishes.Recent(series, now), c.amount/c.seconds, now))
			r.In = learned
			one.Warns = one.Warns && r.Outcome(.5).Loses != forecast.Never
		}
		to.Readers = append(to.Readers, one)
	}
}

// past returns what a stream has stored in the half hours since the oldest record of a reader. If the history does not have all of them, the
// records that are left count as evenly spread.
func (l *lesson) past(stream uint64, r *forecast.Reader) []float64 {
	y, slots := l.histories[stream], int(r.OldestAge/forecast.Slot)+1
	if slots > 1 && slots <= len(y) && !slices.ContainsFunc(y[len(y)-slots:], math.IsNaN) {
		return y[len(y)-slots:]
	}
	return slices.Repeat([]float64{r.Left / r.Scale / r.OldestAge.Seconds()}, min(slots, int(forecast.Keep/forecast.Slot)))
}
