package logapi

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/frontend/inside"
	"github.com/tidewire/tidewire/broker/internal/frontend/records"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/record/offsets"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// Limits of a search.
const (
	maxFound       = 100 // records in one answer
	maxPartitions  = 64  // that one search reads
	searchParallel = 8   // partitions that one search reads at a time
	maxSearches    = 4   // that run at a time; the others wait
	previewBytes   = 256 // of a key or a value, unless the search asks for whole records
	leadBytes      = 32  // of a preview, before the text that the search has found
	largeInWindow  = 2   // large records that a backward search reads before it tries a smaller window
)

// PieceBytes is how much of a value a search for a whole record returns. Only a large record has more.
const PieceBytes = wire.MaxBatch

// Search asks for a page of the records of one stream.
type Search struct {
	Stream    string  `json:"stream"`    // empty: the stream that captures Filter, which must then be a subject
	Partition *uint32 `json:"partition"` // nil: all
	Filter    string  `json:"filter"`    // for subjects; the caller needs the right to read only these. Empty: all
	Key       []byte  `json:"key"`       // empty: any
	Text      []byte  `json:"text"`      // that the value contains; empty: any
	// Parts are valid filters that the search reads in place of Filter. The caller needs the right to read each.
	Parts []string `json:"-"`
	// Newest searches only the newest record of each key, in a stream that keeps these, under all subjects that the
	// caller may read. It needs the name of the stream as Filter, and a forward search without Time.
	Newest bool `json:"-"`
	// Wants selects among the records that fit the other fields. Several goroutines call it. Nil: all.
	Wants func(*client.Record) bool `json:"-"`
	// Headers names the headers that a preview keeps.
	Headers []string `json:"-"`
	// Backward searches from the newest record to the oldest, and otherwise from the oldest to the newest.
	Backward bool `json:"backward"`
	// Time is the time of storing at which a forward search begins. Zero: it begins with the oldest record.
	Time time.Time `json:"time"`
	// At names the partitions to read, in place of Partition and Time. A forward search reads each from this offset on,
	// and a backward search below it.
	At    map[uint32]uint64 `json:"at"`
	Limit int               `json:"limit"` // records, 1 to maxFound
	// Whole asks for one record with its key and headers, and PieceBytes of its value from ValueStart on.
	Whole      bool   `json:"whole"`
	ValueStart uint32 `json:"valueStart"`
	// PastLosses continues after lost records, and lists them in Found.Losses. Otherwise they end the search with an
	// error.
	PastLosses bool `json:"-"`
	// SearchTime is how long the search continues if it finds too few records. Even after that time, it reads once from
	// each partition, unless it has met large records.
	SearchTime time.Duration `json:"-"`
}

// Found is the answer to a Search.
type Found struct {
	// Hits has the records of each partition in the order of the search. Those of different partitions are merged by
	// their time of storing.
	Hits []Hit
	// Next is Search.At for the next page. It has only the partitions with offsets that the search has not passed.
	Next map[uint32]uint64
	// Losses has the lost records that the search has met. A later page can repeat them.
	Losses []Loss
}

// Loss is a range of records that no replica can read.
type Loss struct {
	Partition uint32 `json:"partition"`
	End       uint64 `json:"end"` // the first offset after them
	Message   string `json:"message"`

	from uint64 // the lowest offset at which the search has met it
}

// Hit is a record that a search has found. Unless the search asks for a whole record, it is a preview: it has only the
// headers in Search.Headers, and only previewBytes of each of them, of its key and of its value.
type Hit struct {
	*logv1.Record
	ValueBytes int // size of the whole value
	ValueStart int // where Value begins in the whole value. A preview begins shortly before Search.Text, or at 0
	KeyBytes   int // size of the whole key

	key string // the whole key, with Search.Newest
}

// Search finds records for the caller in ctx (calls.Caller). It reads with the caller's rights, as Consume does.
func (s *Service) Search(ctx context.Context, q *Search) (found *Found, err error) {
	if err := q.check(); err != nil {
		return nil, err
	}
	select {
	case s.searches <- struct{}{}:
		defer func() { <-s.searches }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	err = s.records.WithClient(ctx, inside.Workers, auth.Read, func(c *client.Client) (err error) {
		found, err = q.run(ctx, c)
		if err == nil && q.Newest && s.records.Scattered(q.Stream) {
			found.Hits, err = withoutReplaced(ctx, c.KV(q.Stream), found.Hits)
		}
		return err
	})
	return found, err
}

// withoutReplaced leaves out the hits whose keys have a newer record in another partition.
func withoutReplaced(ctx context.Context, kv *client.KV, hits []Hit) (left []Hit, err error) {
	for _, h := range hits {
		var all []client.KVEntry
		if h.key != "" {
			all, err = kv.History(ctx, h.key)
			if err != nil {
				return nil, err
			}
		}
		if len(all) == 0 || all[len(all)-1].Partition == h.Partition {
			left = append(left, h)
		}
	}
	return left, nil
}

// run scans the partitions in parallel, and merges their hits into one page.
func (q *Search) run(ctx context.Context, c *client.Client) (*Found, error) {
	st, err := q.stream(ctx, c)
	if err != nil {
		return nil, err
	}
	resolved := *q
	q = &resolved
	resolved.Stream = st.Name
	scans, err := q.plan(c, st.Partitions)
	if err != nil {
		return nil, err
	}
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(searchParallel)
	for _, sc := range scans {
		all.Go(func() error { return sc.run(ctx) })
	}
	if err := all.Wait(); err != nil {
		return nil, err
	}
	return q.merge(scans), nil
}

// check validates the search.
func (q *Search) check() error {
	if err := wire.ValidStreamName(q.Stream); err != nil && (q.Stream != "" || wire.ValidSubject(q.Filter) != nil) {
		return calls.InField("stream", err)
	}
	if q.Filter != "" {
		if err := wire.ValidFilter(q.Filter); err != nil {
			return calls.InField("filter", err)
		}
	}
	switch {
	case q.Limit < 1 || q.Limit > maxFound:
		return calls.BadField("limit", fmt.Sprintf("%d is not between 1 and %d", q.Limit, maxFound))
	case q.Whole && (q.Limit != 1 || len(q.At) != 1):
		return calls.BadField("whole", "needs the limit 1, and one partition with an offset")
	case q.Backward && !q.Time.IsZero():
		return calls.BadField("time", "is only for a forward search")
	}
	return nil
}

// stream returns the stream that the search reads. It does not use StreamOf, which needs the right to publish.
func (q *Search) stream(ctx context.Context, c *client.Client) (client.Stream, error) {
	if q.Stream != "" {
		return c.Stream(ctx, q.Stream)
	}
	all, err := c.StreamsMatching(ctx, q.Filter)
	if err != nil {
		return client.Stream{}, err
	}
	for _, st := range all {
		if slices.ContainsFunc(st.Subjects, func(filter string) bool { return wire.Match(filter, q.Filter) }) {
			return st, nil
		}
	}
	return client.Stream{}, &wire.Error{
		Code:    wire.CodeUnknownStream,
		Subject: q.Filter,
		Message: fmt.Sprintf("no stream captures the subject %q", q.Filter),
	}
}

// plan returns a scan for each partition that the search reads, ordered by partition.
func (q *Search) plan(c *client.Client, partitions []client.Partition) (scans []*scan, err error) {
	var numbers []uint32
	switch {
	case len(q.At) > 0:
		for number := range q.At {
			numbers = append(numbers, number)
		}
		slices.Sort(numbers)
	case q.Partition != nil:
		numbers = []uint32{*q.Partition}
	default:
		for _, p := range partitions {
			numbers = append(numbers, p.Number)
		}
	}
	if len(numbers) > maxPartitions {
		return nil, calls.BadField("partition",
			fmt.Sprintf("a search reads at most %d partitions, and not %d: choose one", maxPartitions, len(numbers)))
	}
	deadline := time.Now().Add(q.SearchTime)
	sawLarge := new(atomic.Bool)
	for _, number := range numbers {
		if int64(number) >= int64(len(partitions)) {
			return nil, &wire.Error{
				Code: wire.CodeUnknownPart,
				Message: fmt.Sprintf("stream %s has %d partitions, numbered from 0; there is no %d", q.Stream,
					len(partitions), number),
			}
		}
		p := partitions[number]
		if p.Leader == 0 { // its offsets are not known, so it would seem to be empty
			return nil, &wire.Error{
				Code: wire.CodeNotLeader,
				Bits: wire.ErrorRetriable,
				Message: fmt.Sprintf(
					"partition %d of stream %s has no leader right now: choose another partition, or try again later",
					number, q.Stream),
			}
		}
		sc := &scan{
			Search:   q,
			client:   c,
			deadline: deadline,
			sawLarge: sawLarge,
			number:   number,
			start:    p.LogStart,
			end:      p.HighWatermark,
		}
		if at, given := q.At[number]; given && q.Backward {
			sc.end = min(sc.end, at)
		} else if given {
			sc.start = max(sc.start, at)
		}
		scans = append(scans, sc)
	}
	return scans, nil
}

// merge makes one page from the hits of all partitions.
func (q *Search) merge(scans []*scan) *Found {
	out := &Found{Next: make(map[uint32]uint64)}
	for len(out.Hits) < q.Limit {
		var first *scan
		for _, sc := range scans {
			if len(sc.hits) > 0 && (first == nil || q.precedes(sc.hits[0], first.hits[0])) {
				first = sc
			}
		}
		if first == nil {
			break
		}
		out.Hits = append(out.Hits, first.hits[0])
		first.hits = first.hits[1:]
	}
	for _, sc := range scans {
		out.Losses = append(out.Losses, sc.losses...)
		switch {
		case len(sc.hits) > 0 && q.Backward:
			// Hits that did not fit are read again by the next page. A backward page reads below its offset, hence the
			// + 1.
			out.Next[sc.number] = sc.hits[0].Offset + 1
		case len(sc.hits) > 0:
			out.Next[sc.number] = sc.hits[0].Offset
		case sc.start >= sc.end:
			// The scan has passed all offsets, so the next page leaves this partition out.
		case q.Backward:
			out.Next[sc.number] = sc.end
		default:
			out.Next[sc.number] = sc.start
		}
	}
	return out
}

// precedes reports whether a comes before b in the order of the search.
func (q *Search) precedes(a, b Hit) bool {
	if q.Backward {
		a, b = b, a
	}
	return a.StoredTime.AsTime().Before(b.StoredTime.AsTime())
}

// scan searches one partition, in steps: one fetch in a forward search, and one window of offsets in a backward search.
type scan struct {
	*Search
	client       *client.Client
	deadline     time.Time    // the scan begins no step after this time, except the first
	sawLarge     *atomic.Bool // a scan of the search has made a step with a large record
	number       uint32
	start, end   uint64 // the offsets that the scan has not passed
	hits         []Hit  // in the order of the search
	losses       []Loss
	largeRecords int // how many large records the scan has read in its current window
}

// Sizes of the steps. The first fetch is small, as most searches have no filter and need few records.
const (
	firstFetchBytes = 64 << 10
	largestWindow   = 1 << 16 // offsets
)

func (sc *scan) run(ctx context.Context) error {
	if sc.Backward {
		return sc.backward(ctx)
	}
	return sc.forward(ctx)
}

func (sc *scan) pastDeadline() bool { return !time.Now().Before(sc.deadline) }

// skipsFirstStep reports whether the scan leaves even its first step to the next page. Reading a large record in each
// of many partitions would take too long.
func (sc *scan) skipsFirstStep() bool { return sc.pastDeadline() && sc.sawLarge.Load() }

// endStep notes the end of a step.
func (sc *scan) endStep() {
	if sc.largeRecords > 0 {
		sc.sawLarge.Store(true)
	}
}

// forward reads from the start, until it has enough hits or its time is over.
func (sc *scan) forward(ctx context.Context) error {
	if len(sc.At) == 0 && !sc.Time.IsZero() {
		got, err := sc.fetch(ctx, client.FromTime(sc.Time), 1)
		switch end, lost := sc.skipLoss(sc.start, err); {
		case lost:
			sc.start = end
		case err != nil:
			return err
		case len(got.Records) > 0:
			sc.start = got.Records[0].Offset
		default:
			sc.start = got.Next
		}
	}
	size := firstFetchBytes
	for sc.start < sc.end && len(sc.hits) < sc.Limit && !sc.skipsFirstStep() {
		records, next, err := sc.read(ctx, sc.start, sc.end, size)
		if err != nil {
			return err
		}
		if room := sc.Limit - len(sc.hits); len(records) > room {
			// The page is full. The scan stops at the first hit that does not fit, so that the next page finds it.
			next = records[room].Offset
			records = records[:room]
		}
		sc.hits = append(sc.hits, sc.hitsOf(records)...)
		sc.start = next
		sc.endStep()
		if sc.pastDeadline() {
			break
		}
		size = wire.MaxBatch
	}
	return nil
}

// backward reads from the end. A log can be read only forward, so it reads one window of offsets at a time, each before
// the previous one and larger. It must read each window to its end. Among large records that would take too long, so
// there a window has one offset.
func (sc *scan) backward(ctx context.Context) error {
	window := uint64(sc.Limit)
	first := true
windows:
	for sc.start < sc.end && len(sc.hits) < sc.Limit {
		begin := sc.end - min(window, sc.end-sc.start)
		room := sc.Limit - len(sc.hits)
		var newest []Hit // the last hits of this window, as many as the page has room for
		sc.largeRecords = 0
		for at := begin; at < sc.end; {
			if sc.largeRecords >= largeInWindow || (sc.largeRecords > 0 && sc.pastDeadline()) {
				// The window has too many large records to read to its end. Its hits are dropped, and the scan starts
				// again with one offset.
				window = 1
				continue windows
			}
			if (!first && sc.pastDeadline()) || sc.skipsFirstStep() {
				return nil // the next page reads this window again
			}
			records, next, err := sc.read(ctx, at, sc.end, wire.MaxBatch)
			if err != nil {
				return err
			}
			newest = append(newest, sc.hitsOf(records[max(0, len(records)-room):])...)
			newest = newest[max(0, len(newest)-room):]
			at = next
		}
		sc.end = begin
		if len(newest) == room {
			// The page is full, and older hits of this window may have been dropped. The next page continues below the
			// oldest hit that was kept.
			sc.end = newest[0].Offset
		}
		// After a recovery, a log has a huge range of offsets without records. Find its start instead of reading
		// through it.
		if len(newest) == 0 && window == largestWindow {
			sc.end = offsets.GapStart(sc.start, sc.end, largestWindow, func(from, to uint64) bool {
				records, next, err := sc.read(ctx, from, to, firstFetchBytes)
				return err == nil && len(records) == 0 && next >= to
			})
		}
		slices.Reverse(newest)
		sc.endStep()
		sc.hits = append(sc.hits, newest...)
		first = false
		if sc.largeRecords == 0 {
			window = min(4*window, largestWindow)
		}
	}
	return nil
}

// read fetches once, and returns the records in [from, to) that the search wants. next is above from.
func (sc *scan) read(ctx context.Context, from, to uint64, size int) (records []client.Record, next uint64, err error) {
	// ReadYourWrites keeps a replica that lags from answering before it has the whole range.
	got, err := sc.fetch(ctx, client.FromOffset(from), size, client.ReadYourWrites(client.Ack{Offset: to - 1}))
	if e, ok := errors.AsType[*client.Error](err); ok && e.Code == wire.CodeOffsetRange && e.Value > from {
		return nil, e.Value, nil // retention has deleted the records meanwhile
	}
	if end, lost := sc.skipLoss(from, err); lost {
		return nil, end, nil
	}
	if err != nil {
		return nil, 0, err
	}
	if got.Next <= from {
		return nil, 0, &wire.Error{
			Code:    wire.CodeNotLeader,
			Bits:    wire.ErrorRetriable,
			Message: fmt.Sprintf("no replica of partition %d that answers has offset %d: try again later", sc.number, from),
		}
	}
	if sc.Newest { // a key that has changed since the search began has its newest record after the former end
		sc.end = max(sc.end, got.HighWatermark)
		to = sc.end
	}
	records = got.Records[:0]
	for i := range got.Records {
		r := &got.Records[i]
		if len(r.Value) > wire.MaxBatch && r.Offset < to {
			sc.largeRecords++
		}
		if r.Offset < to && sc.matches(r) {
			records = append(records, *r)
		}
	}
	return records, got.Next, nil
}

// skipLoss reports whether a fetch at from has met a loss that the search passes. It notes the loss, and returns its
// end.
func (sc *scan) skipLoss(from uint64, err error) (end uint64, lost bool) {
	e, ok := errors.AsType[*client.Error](err)
	lost = ok && e.Code == wire.CodeDataLoss && !e.Retriable && e.Value > from
	if !lost || !sc.PastLosses {
		return 0, false
	}
	loss := Loss{Partition: sc.number, End: e.Value, Message: e.Message, from: from}
	if i := slices.IndexFunc(sc.losses, func(l Loss) bool { return l.End == loss.End }); i < 0 {
		sc.losses = append(sc.losses, loss)
	} else if from < sc.losses[i].from {
		// The scan has met the same loss at a lower offset. This message covers more of it.
		sc.losses[i] = loss
	}
	return loss.End, true
}

// matches reports whether a record has the key and the text that the search asks for, and passes Wants.
func (q *Search) matches(r *client.Record) bool {
	return (len(q.Key) == 0 || bytes.Equal(r.Key, q.Key)) && bytes.Contains(r.Value, q.Text) &&
		(q.Wants == nil || q.Wants(r))
}

// fetch fetches once for each of the search's filters, and merges the results.
func (sc *scan) fetch(
	ctx context.Context, from client.Start, size int, more ...client.FetchOption,
) (*client.Fetched, error) {
	if sc.Newest {
		more = append(more, client.NewestOfKeys(), client.WholeBucket())
	}
	filters := sc.Parts
	if len(filters) == 0 {
		filters = []string{sc.Filter}
	}
	var all *client.Fetched
	for _, filter := range filters {
		got, err := sc.client.Fetch(ctx, sc.Stream, sc.number,
			append(more, from, client.MaxBytes(size), client.Matching(filter))...)
		if err != nil {
			return nil, err
		}
		all = mergeFetched(all, got)
	}
	return all, nil
}

// mergeFetched merges two fetches from the same start, as far as both have read. a may be nil.
func mergeFetched(a, b *client.Fetched) *client.Fetched {
	if a == nil {
		return b
	}
	// Beyond the lower Next, only one filter was read. Those records are dropped, and the next fetch reads them again.
	a.Next = min(a.Next, b.Next)
	both := slices.DeleteFunc(slices.Concat(a.Records, b.Records), func(r client.Record) bool { return r.Offset >= a.Next })
	slices.SortFunc(both, func(x, y client.Record) int { return cmp.Compare(x.Offset, y.Offset) })
	a.Records = slices.CompactFunc(both, func(x, y client.Record) bool { return x.Offset == y.Offset })
	return a
}

// hitsOf converts records. A preview has copies of the bytes, so that it does not keep the memory of the whole fetch.
func (sc *scan) hitsOf(found []client.Record) []Hit {
	hits := make([]Hit, len(found))
	for i := range found {
		r := records.RecordOf(&found[i])
		hits[i] = Hit{Record: r, ValueBytes: len(r.Value), KeyBytes: len(r.Key)}
		if sc.Newest {
			hits[i].key = string(r.Key)
		}
		if sc.Whole {
			hits[i].ValueStart = int(min(int64(sc.ValueStart), int64(len(r.Value))))
			r.Value = r.Value[hits[i].ValueStart:]
			r.Value = r.Value[:min(len(r.Value), PieceBytes)]
			continue
		}
		hits[i].ValueStart = previewStart(r.Value, sc.Text)
		r.Key = preview(r.Key)
		r.Value = preview(r.Value[hits[i].ValueStart:])
		r.Headers = nil
		for _, name := range sc.Headers {
			if value, has := found[i].Header(name); has {
				r.Headers = append(r.Headers, &logv1.Header{Name: name, Value: preview(value)})
			}
		}
	}
	return hits
}

// previewStart returns where the preview of a value begins, so that it has the text: at 0, or shortly before the text.
// It splits no character of UTF-8.
func previewStart(value, text []byte) int {
	at := bytes.Index(value, text)
	if at+len(text) <= previewBytes {
		return 0
	}
	start := max(0, at-leadBytes)
	for start > 0 && start < at && !utf8.RuneStart(value[start]) {
		start++
	}
	return start
}

func preview(b []byte) []byte { return bytes.Clone(b[:min(len(b), previewBytes)]) }
