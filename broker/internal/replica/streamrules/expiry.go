package streamrules

import (
	"container/heap"
	"context"
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/broker/internal/replica/subjectindex"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// TTLHeader has the time to live of a message; see ParseTTL.
	TTLHeader = "Nats-TTL"
	// markerHeader identifies a delete marker: a record that the server publishes when the last record of a subject has
	// expired.
	markerHeader = "Nats-Marker-Reason"
)

// Never is the time to live of a message that asks not to expire.
const Never = time.Duration(math.MaxInt64)

// ParseTTL reads a number of seconds, a duration of at least a second such as 1h30m, or "never". 0: the message has no
// time to live of its own.
func ParseTTL(text string) (ttl time.Duration, ok bool) {
	if strings.EqualFold(text, "never") {
		return Never, true
	}
	if d, err := time.ParseDuration(text); err == nil {
		return d.Truncate(time.Second), d >= time.Second
	}
	seconds, err := strconv.ParseUint(text, 10, 63)
	return time.Duration(min(seconds, uint64(Never/time.Second))) * time.Second, err == nil || text == ""
}

// expiry tracks the records with a time to live.
type expiry struct {
	now       int64 // the clock at the last Look, Unix ms
	deadlines deadlines
	unmarked  map[string]struct{} // subjects whose last record has expired, and that have no delete marker yet
}

// deadline is when one record expires.
type deadline struct {
	ms     int64 // when it expires, in Unix ms, as expiresAt last computed it
	offset uint64
	stamp  int64 // the record's stored time, Unix ms
	ttl    int64 // ms

	tombstone bool // the record deletes a key
}

// deadlines is a heap, with the earliest first. It may have deadlines of records that are gone.
type deadlines []deadline

func (d deadlines) Len() int { return len(d) }
func (d deadlines) Less(i, j int) bool {
	if d[i].ms != d[j].ms {
		return d[i].ms < d[j].ms
	}
	return d[i].offset < d[j].offset
}
func (d deadlines) Swap(i, j int) { d[i], d[j] = d[j], d[i] }
func (d *deadlines) Push(x any)   { *d = append(*d, x.(deadline)) }
func (d *deadlines) Pop() (last any) {
	last = (*d)[len(*d)-1]
	*d = (*d)[:len(*d)-1]
	return last
}

func (e *expiry) size() int64 {
	return int64(40*len(e.deadlines) + subjectindex.SubjectBytes*len(e.unmarked))
}

// trackExpiry adds the deadline of a record that the index has just got, if the record has a time to live.
func (s *Stream) trackExpiry(r *Rules, rec *Record, subject *subjectindex.Subject, h *headers) {
	e := &s.expiry
	delete(e.unmarked, subject.Name)
	if h.marker {
		subject.Marker = rec.Offset + 1
	}
	if h.size == 0 { // it has no headers, and so no time to live
		return
	}
	var ttlMs int64
	// In a compacted stream, a record whose native time to live is over becomes a tombstone, and stays in the index.
	if r.stream.KeepLatest == 0 {
		ttlMs = rec.TTL()
	}
	if ttl, ok := ParseTTL(string(h.ttl)); ok && r.TTL && ttl > 0 && ttl != Never {
		// Raise the time to live to that of markers. A marker could otherwise outlast the newer record that follows it.
		// With one record for each subject, the newer record removes the marker anyway.
		if r.perSubject() != 1 {
			ttl = max(ttl, r.Markers.Truncate(time.Second))
		}
		if ttlMs == 0 || ttl.Milliseconds() < ttlMs {
			ttlMs = ttl.Milliseconds()
		}
	}
	if ttlMs == 0 {
		return
	}
	d := deadline{offset: rec.Offset, stamp: rec.Stored, ttl: ttlMs, tombstone: h.tombstone}
	d.ms = s.expiresAt(d)
	heap.Push(&e.deadlines, d)
	if uint64(len(e.deadlines)) > 2*s.Index.Seen+1024 { // most deadlines are of records that are gone
		e.deadlines = slices.DeleteFunc(e.deadlines, func(d deadline) bool { return s.Index.At(d.offset) == 0 })
		heap.Init(&e.deadlines)
	}
}

// expiresAt returns when a record expires, in Unix ms. The result changes if the record's stamp is in the future.
func (s *Stream) expiresAt(d deadline) int64 {
	return s.log.StoredAt(d.offset, d.stamp, s.expiry.now) + d.ttl
}

// setClock notes the time of a Look. If the clock was set back, it calculates the deadlines again.
func (s *Stream) setClock(now int64) {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	e := &s.expiry
	back := now < e.now
	e.now = now
	if back {
		for i, d := range e.deadlines {
			e.deadlines[i].ms = s.expiresAt(d)
		}
		heap.Init(&e.deadlines)
	}
}

// expire drops the records whose time to live is over at a time in Unix ms.
func (s *Stream) expire(r *Rules, now int64) {
	for d := &s.expiry.deadlines; len(*d) > 0 && (*d)[0].ms <= now; {
		if ms := s.expiresAt((*d)[0]); ms > now { // its deadline has moved
			(*d)[0].ms = ms
			heap.Fix(d, 0)
		} else if due := heap.Pop(d).(deadline); s.Index.At(due.offset) != 0 {
			for _, at := range removedWith(s.Index, due.offset, due.tombstone) {
				s.needMarker(r, at)
				s.drop(at)
			}
		}
	}
}

// expireBelow drops the records below an offset, which are past the stream's maximum age, and notes which subjects need
// a delete marker. It does nothing if the stream has no markers.
func (s *Stream) expireBelow(r *Rules, firstUnexpired uint64) {
	if r.Markers == 0 {
		return
	}
	x := s.Index
	x.NoteDeleted(0, firstUnexpired)
	for at := range x.In(0, firstUnexpired) {
		s.needMarker(r, at)
		x.Hide(at)
		s.hasUnstoredDrops = true
	}
}

// needMarker notes that a subject needs a marker, if the record that expires is its last one, and no marker itself.
func (s *Stream) needMarker(r *Rules, offset uint64) {
	subject := &s.Index.Names[s.Index.At(offset)]
	if subject.Count > 1 || subject.Marker == offset+1 || !r.getsMarker(subject.Name) {
		return
	}
	if s.expiry.unmarked == nil {
		s.expiry.unmarked = make(map[string]struct{})
	}
	s.expiry.unmarked[subject.Name] = struct{}{}
}

// nextExpiry returns when a record expires next, as far as Tend has to act then; 0 if none does.
func (s *Stream) nextExpiry(r *Rules) (ms int64) {
	s.Mu.Lock()
	if len(s.expiry.deadlines) > 0 {
		ms = s.expiry.deadlines[0].ms
	}
	oldest := s.Index.Oldest()
	s.Mu.Unlock()
	if r.Markers > 0 && r.limits.MaxAge > 0 {
		_, _ = s.log.At(oldest, func(rec *Record) { // after an error, the next call of Tend is in time
			if aged := s.StoredAt(rec.Offset, rec.Stored) + r.limits.MaxAge.Milliseconds() + 1; ms == 0 || aged < ms {
				ms = aged
			}
		})
	}
	return ms
}

// maxMarkers is how many markers are being published at a time.
const maxMarkers = 256

// publishMarkers publishes some of the missing delete markers. It returns false if none is missing, or if it could
// store none.
//
// A marker replaces the older records of its subject. So it is stored only if no record has arrived since the index was
// up to date.
func (s *Stream) publishMarkers(ctx context.Context, publish Publish, r *Rules) (some bool, err error) {
	var all errgroup.Group
	var stored atomic.Bool
	err = s.Look(func(x *subjectindex.Index) {
		count := 0
		end := x.Next
		for subject := range s.expiry.unmarked {
			if !r.getsMarker(subject) {
				delete(s.expiry.unmarked, subject)
				continue
			}
			all.Go(func() error {
				done, err := s.publishMarker(ctx, publish, subject, r.Markers, end)
				stored.CompareAndSwap(false, done)
				return err
			})
			count++
			// Without compaction, any other record makes the next marker fail.
			if count == maxMarkers || r.stream.KeepLatest == 0 {
				break
			}
		}
	})
	err = errors.Join(err, all.Wait())
	return stored.Load(), err
}

func (s *Stream) publishMarker(
	ctx context.Context, publish Publish, subject string, ttl time.Duration, end uint64,
) (stored bool, err error) {
	var b wire.Builder
	b.Reset(nil, wire.MaxBatch)
	now, _ := s.log.Now()
	headers := []wire.Header{
		{Name: []byte(markerHeader), Value: []byte("MaxAge")},
		{Name: []byte(TTLHeader), Value: []byte(ttl.Truncate(time.Second).String())},
		{Name: []byte(RollupHeader), Value: []byte("sub")},
	}
	if err := b.Append(subject, nil, nil, headers, now.UnixMilli()); err != nil {
		return false, err
	}
	const compress = false
	return publish(ctx, b.Finish(0, compress), end)
}
