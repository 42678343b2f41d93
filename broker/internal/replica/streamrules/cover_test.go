package streamrules

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/broker/internal/replica/subjectindex"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

// memoryLog is a Store that counts its reads. It claims a MiB for each record, so that no log is small.
type memoryLog struct {
	Store
	stream   *catalog.Stream
	subjects []string   // empty: removed
	mu       sync.Mutex // guards watchers: builds begin at the same time
	watchers []func(offsets.Set)
	start    uint64
	gaps     bool
	waited   time.Duration
	onBounds func()
	reads    atomic.Int64
	before   func(offset uint64) error // is called for each read
}

func (l *memoryLog) Stream() *catalog.Stream               { return l.stream }
func (*memoryLog) Term() uint64                            { return 1 }
func (*memoryLog) Gone() bool                              { return false }
func (*memoryLog) Leads() bool                             { return true }
func (*memoryLog) Removes() bool                           { return true }
func (l *memoryLog) Skipped() offsets.Skipped              { return nil }
func (l *memoryLog) HasGaps() bool                         { return l.gaps }
func (*memoryLog) InStore(uint64) bool                     { return false }
func (*memoryLog) Erasures() uint64                        { return 0 }
func (l *memoryLog) Now() (time.Time, bool)                { return time.Unix(1e9, 0).Add(l.waited), true }
func (*memoryLog) StoredAt(_ uint64, stamp, _ int64) int64 { return stamp }
func (*memoryLog) OffsetAt(int64) (uint64, error)          { return 100, nil }
func (*memoryLog) AgedBelow(time.Duration) uint64          { return 0 }
func (*memoryLog) Free(_, _ uint64) error                  { return nil }
func (l *memoryLog) MoveStart(to uint64) error             { l.start = to; return nil }
func (l *memoryLog) Reader(uint64) Reader                  { return &memoryReader{log: l} }

func (*memoryLog) Consumers() []Consumer {
	return []Consumer{{Name: "c", Filters: []string{"a.*"}, Left: offsets.Set{{End: End}}}}
}

func (l *memoryLog) Bounds() (start, end uint64, bytes int64) {
	if l.onBounds != nil {
		l.onBounds()
	}
	end = uint64(len(l.subjects))
	return l.start, end, int64(end-l.start) << 20
}

func (l *memoryLog) FollowRemovals(tell func(offsets.Set)) func() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.watchers = append(l.watchers, tell)
	return func() {}
}

func (l *memoryLog) Consume(records offsets.Set) error { return l.Remove(records) }

func (l *memoryLog) Remove(records offsets.Set) error {
	for _, r := range records {
		clear(l.subjects[r.Start:r.End])
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, tell := range l.watchers {
		tell(records)
	}
	return nil
}

func (l *memoryLog) grow(random *rand.Rand, count int) {
	for range count {
		l.subjects = append(l.subjects, fmt.Sprintf("%c.%d", 'a'+random.IntN(2), random.IntN(30)))
	}
}

type memoryReader struct {
	log  *memoryLog
	next uint64
}

func (*memoryReader) Allow(int) {}

func (r *memoryReader) Seek(offset uint64) { r.next = offset }
func (*memoryReader) Leave()               {}
func (*memoryReader) Close()               {}

func (r *memoryReader) Next(visit func(*Record)) (uint64, error) {
	if err := r.log.before(r.next); err != nil {
		return r.next, err
	}
	r.log.reads.Add(1)
	if subject := r.log.subjects[r.next]; subject != "" {
		visit(&Record{Record: &wire.Record{Subject: []byte(subject), Value: make([]byte, r.next%50)}, Offset: r.next})
	}
	r.next++
	return r.next, nil
}

type settings struct {
	note   string
	limits wire.Retention
	per    uint32
}

var usualSettings = map[string]settings{
	"no limits":   {},
	"max_msgs":    {limits: wire.Retention{MaxRecords: 300}},
	"max_bytes":   {limits: wire.Retention{MaxBytes: 20_000}},
	"max_age":     {limits: wire.Retention{MaxAge: time.Hour}},
	"per subject": {per: 2},
	"work queue":  {note: `"retention":"workqueue"`},
	"interest":    {note: `"retention":"interest"`},
}

// open returns a Stream whose log has 1,000 records.
func (c settings) open(t *testing.T) (*Stream, *memoryLog) {
	l := &memoryLog{before: func(uint64) error { return nil }, stream: &catalog.Stream{Partitions: make([]catalog.Partition, 1),
		Retention: c.limits, KeepLatest: c.per, Notes: streamnotes.NATS.Set(nil, "{"+c.note+"}")}}
	l.grow(rand.New(rand.NewPCG(1, 1)), 1000)
	all := &Streams{Memory: &memory.New(1 << 30).Index}
	t.Cleanup(func() {
		if all.Close(); all.Memory.Used() != 0 {
			t.Errorf("the indexes still count %d bytes", all.Memory.Used())
		}
	})
	return all.Of(l), l
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// history publishes, removes and opens cursors ever further back. It returns what the cursors see.
func history(t *testing.T, c settings, seed, from uint64) (seen []string) {
	s, l := c.open(t)
	check(t, s.Cover(from))
	random := rand.New(rand.NewPCG(seed, 2))
	var cursors []*subjectindex.Cursor
	for round := range 12 {
		l.grow(random, random.IntN(60))
		next := uint64(max(0, len(l.subjects)-1-random.IntN(2<<round)))
		check(t, s.LookFrom(next, func(x *subjectindex.Index) {
			cursors = append(cursors, &subjectindex.Cursor{Next: next, Want: subjectindex.NewSelection("a.*")})
			x.Open(cursors[round])
			for _, c := range cursors {
				offset, left, _ := x.Take(c)
				seen = append(seen, fmt.Sprint(offset, left, c.Missed))
			}
		}))
		if random.IntN(6) == 0 {
			check(t, s.Remove(offsets.Of(next), l.Remove))
		}
	}
	check(t, s.Look(func(x *subjectindex.Index) { seen = append(seen, fmt.Sprint(x.Bytes, slices.Collect(x.In(0, End)))) }))
	return seen
}

// Consumers get the same records and counts from an index that begins at the end as from one of the whole stream.
func TestPartialIndexIsExact(t *testing.T) {
	all := maps.Clone(usualSettings)
	all["thinned"] = settings{per: 5, limits: wire.Retention{MaxRecords: 70}}
	all["tiny"] = settings{limits: wire.Retention{MaxRecords: 5}}
	for name, c := range all {
		for seed := range uint64(40) {
			if got, want := history(t, c, seed, End), history(t, c, seed, 0); !slices.Equal(got, want) {
				t.Fatalf("%s, seed %d:\n got %q\nwant %q", name, seed, got, want)
			}
		}
	}
}

// Users of the end read only the end, and do not wait for Tend or another user that reads the whole log.
func TestEndIsServedDuringBuild(t *testing.T) {
	for name, c := range usualSettings {
		t.Run(name, func(t *testing.T) {
			s, l := c.open(t)
			stuck, whole := make(chan error), make(chan error)
			l.before = func(offset uint64) error {
				if offset != 500 {
					return nil
				}
				stuck <- nil
				return <-stuck
			}
			go func() { whole <- s.Look(nil) }()
			<-stuck
			l.reads.Store(0)
			check(t, s.LookLast([]string{"a.*"}, nil))
			check(t, s.LookFrom(980, nil))
			check(t, s.ConsumersChange(End))
			check(t, s.Acknowledged("c", []uint64{990}, func() error { return nil }))
			if l.reads.Load() > 50 || s.Rules().Consumed() != (l.subjects[990] == "") {
				t.Errorf("%d records were read, and the acked one is %q", l.reads.Load(), l.subjects[990])
			}
			stuck <- io.ErrUnexpectedEOF
			if err := <-whole; !errors.Is(err, io.ErrUnexpectedEOF) {
				t.Fatalf("the build ends with %v", err)
			}
			l.before = func(uint64) error { return nil }
			l.reads.Store(0)
			if check(t, s.Look(nil)); l.reads.Load() != 500 {
				t.Errorf("after an error in the middle, the build reads %d records", l.reads.Load())
			}
		})
	}
}

// Many consumers, each further behind than the last, do not each read the log.
func TestRisingLagsShareReads(t *testing.T) {
	s, l := settings{}.open(t)
	for lag := range uint64(1001) {
		check(t, s.Cover(1000-lag))
	}
	if l.reads.Load() > 6000 {
		t.Errorf("%d records were read", l.reads.Load())
	}
}

// A description of a large stream reads nothing, and later ones come from the index.
func TestEstimate(t *testing.T) {
	for name, first := range map[string]uint64{"no limits": 0, "max_msgs": 700, "max_age": 100} {
		s, l := usualSettings[name].open(t)
		if e, err := s.Estimate(); e == nil || e.First > first || e.Records != 1000-first || e.End != 1000 || l.reads.Load() > 0 || !s.Due() {
			t.Errorf("%s: %+v after %d reads: %v", name, e, l.reads.Load(), err)
		}
		check(t, s.Tend(t.Context(), nil))
		if e, err := s.Estimate(); e != nil || err != nil {
			t.Errorf("%s, after Tend: %+v, %v", name, e, err)
		}
	}
}

// The first offset of an estimate is never after the oldest record, and is exact once a reader has met the limit.
func TestEstimateSkipsNoRecord(t *testing.T) {
	for _, name := range []string{"max_bytes", "max_msgs"} {
		s, l := usualSettings[name].open(t)
		clear(l.subjects[900:950])
		before, err := s.Estimate()
		check(t, errors.Join(err, s.Cover(400)))
		after, err := s.Estimate()
		check(t, err)
		check(t, s.Look(func(x *subjectindex.Index) {
			if before.First > x.Oldest() || after.First != x.Oldest() {
				t.Errorf("%s: estimated %d and %d, want %d", name, before.First, after.First, x.Oldest())
			}
		}))
	}
}

// A long stream with gaps gets no estimate. One without gaps is indexed even if no client reads it.
func TestEstimateOfLongStream(t *testing.T) {
	for _, gaps := range []bool{false, true} {
		s, l := settings{}.open(t)
		l.subjects, l.gaps = make([]string, quickRecords+1), gaps
		if e, err := s.Estimate(); err != nil || (e == nil) != gaps || s.Due() == gaps {
			t.Errorf("gaps %t: %+v, due %t, %v", gaps, e, s.Due(), err)
		}
	}
}

// openTight returns a Stream with a subject for each record, and memory for about so many of them.
func openTight(t *testing.T, records int64) (*Stream, *memoryLog) {
	s, l := settings{}.open(t)
	for i := range l.subjects {
		l.subjects[i] = fmt.Sprint("a.", i)
	}
	others := s.budget.Open()
	others.Set(s.budget.Largest())
	others.Set(others.Held() + s.budget.Free() - records*(subjectindex.SubjectBytes+15))
	t.Cleanup(others.Close)
	return s, l
}

// A build that does not fit gives its memory back, and is not repeated at once.
func TestBuildWithoutMemory(t *testing.T) {
	s, l := openTight(t, 600)
	l.before = func(uint64) error { l.waited += time.Millisecond; return nil }
	check(t, s.Cover(900))
	used := s.budget.Used()
	_, err := s.Estimate()
	check(t, errors.Join(err, s.Tend(t.Context(), nil)))
	if e, _ := s.Estimate(); e == nil || s.Due() || s.budget.Used() != used {
		t.Errorf("%+v, due %t, %d bytes more", e, s.Due(), s.budget.Used()-used)
	}
	for i, wait := range []time.Duration{0, 0, time.Minute} { // Tend has not tried alone, which holds up other builds
		l.waited += wait
		l.reads.Store(0)
		if err := s.Cover(0); !isFull(err) || (l.reads.Load() > 0) != (i != 1) {
			t.Errorf("after %v: %d reads, %v", wait, l.reads.Load(), err)
		}
	}
	l.subjects = append(l.subjects, "b.1", "b.2")
	check(t, s.LookFrom(End, nil))
	check(t, s.Cover(500))
	l.waited += tooLargePause
	if _, err := s.Estimate(); err != nil || !s.Due() {
		t.Errorf("Tend does not try again: %v", err)
	}
}

// An index that fits alone is built, although it does not fit beside the old one or other builds.
func TestBuildFitsAlone(t *testing.T) {
	s, _ := openTight(t, 1200)
	check(t, s.Cover(600))
	done := make(chan error)
	for i := range uint64(4) {
		go func() { done <- s.Cover(100 * i) }()
	}
	check(t, errors.Join(<-done, <-done, <-done, <-done))
	if s.Index.Seen != 1000 || s.memory.Held() != s.Index.Size() {
		t.Errorf("%d records take %d bytes, and count %d", s.Index.Seen, s.Index.Size(), s.memory.Held())
	}
}

// Whenever the last record of a subject goes, the caller finds it or the one before.
func TestLookLastDuringRemoval(t *testing.T) {
	for step := range 30 {
		s, l := settings{}.open(t)
		l.subjects[10], l.subjects[999] = "rare", "rare"
		l.onBounds = func() {
			if step--; step == -1 {
				check(t, l.Remove(offsets.Of(999)))
			}
		}
		found := false
		check(t, s.LookLast([]string{"rare"}, func(x *subjectindex.Index) { found = x.ByName["rare"] != 0 }))
		if !found {
			t.Fatalf("the index begins at %d, and has no match", s.Index.From)
		}
	}
}

// A consumer does without the index only if it gets the record at each offset.
func TestNeeds(t *testing.T) {
	for name, c := range usualSettings {
		s, l := c.open(t)
		l.stream.Subjects = []string{"a.*", "b.*"}
		for _, filters := range [][]string{nil, {"*.*"}, l.stream.Subjects} {
			if got := s.Needs(5, filters); (got == End) != (name == "no limits" || name == "max_age") {
				t.Errorf("%s, filters %q: %d", name, filters, got)
			}
		}
		filtered := s.Needs(5, []string{"a.*"})
		if l.gaps = true; filtered != 5 || s.Needs(5, nil) != 5 {
			t.Errorf("%s: %d with a filter, %d with gaps", name, filtered, s.Needs(5, nil))
		}
	}
}

// An index stays during a build, with a consumer and with requests. Without them it gives its memory back.
func TestUnusedIndexEnds(t *testing.T) {
	other, l := settings{}.open(t)
	all := &Streams{Memory: other.budget}
	defer all.Close()
	s := all.Of(l)
	sweep := func(when string, count int32, ends bool) {
		for range count {
			all.Sweep()
		}
		if s.Stale() != ends || (all.Memory.Used() == 0) != ends {
			t.Fatalf("%s: stale %t, %d bytes", when, s.Stale(), all.Memory.Used())
		}
	}
	l.before = func(offset uint64) error {
		if offset == 500 {
			sweep("during a build", 2*idleSweeps, false)
		}
		return nil
	}
	check(t, s.Look(func(x *subjectindex.Index) { x.Open(new(subjectindex.Cursor)) }))
	sweep("with a consumer", 2*idleSweeps, false)
	clear(s.Index.Cursors)
	all.Of(l)
	sweep("after a request", idleSweeps, false)
	sweep("without a user", 1, true)
	check(t, all.Of(l).LookFrom(900, nil))
}
