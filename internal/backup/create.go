package backup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/backup/archive"
	"github.com/tidewire/tidewire/internal/backup/keycopy"
	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/internal/network/link"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// This file creates a backup. Each partition has a job, which first picks the chunks of earlier backups that are still
// valid (reuse), and then reads the remaining records up to the partition's mark (read). The mark is the end offset
// that the partition had when the backup began. The package comment has the layout of the result.

// ChunkBytes is the approximate size limit of a chunk, which is one object with records of a partition.
const ChunkBytes = 32 << 20

const (
	// If a partition ends with mergeAtChunks or more chunks below smallChunk bytes, the next backup does not reuse them.
	// It reads their records again, which merges them into larger chunks.
	mergeAtChunks = 16
	smallChunk    = 4 << 20
	// compactedReuseAge limits the age of a backup whose chunks are reused for a compacted stream. The cluster keeps a
	// tombstone for a day. If a backup missed it, the older chunk would bring the key back.
	compactedReuseAge = 12 * time.Hour
	// readTimeout is how long a partition may deliver no records before the backup fails.
	readTimeout = 2 * time.Minute
	// lagPause is the time between two reads from a replica that does not have the records yet.
	lagPause = 50 * time.Millisecond
)

// Source is the cluster that is backed up.
type Source interface {
	// FetchRuns reads records as client.Client.FetchRuns does.
	FetchRuns(ctx context.Context, stream string, partition uint32, from uint64) (*client.Runs, error)
}

// Creation says what to back up.
type Creation struct {
	Source Source
	// These fields go into the manifest. The caller sets Start and End of each partition to the offsets that the
	// cluster had acknowledged when the backup began. End is called the partition's mark.
	Cluster, Version string
	Began            time.Time
	Streams          []Stream
	Rules            []Rule
	Quotas           []Quota
	Revocations      []Revocation

	// Marks returns the current offsets of the partitions, by the ID of their stream. The backup needs them for streams
	// that remove acked records (Stream.Consumed); see readConsumed. It returns nil if no such stream has removed a
	// record since the last marks. If Marks is nil, the marks never change for these streams.
	Marks func(context.Context) (map[uint64][]Partition, error)
	// Compacted returns the IDs of the streams that are compacted now. nil: no stream becomes compacted meanwhile.
	Compacted func(context.Context) ([]uint64, error)

	// Sources returns a page of the sources of a partition, as SaveSources of the admin API does. nil: there are none.
	Sources func(context.Context, *adminv1.SaveSourcesRequest) (*adminv1.SaveSourcesResponse, error)
	// SourcesSaved is called when the backup has the sources up to the first marks. It may be nil.
	SourcesSaved func()

	Full     bool // use no records of earlier backups
	Parallel int  // partitions that are read at a time; default 4, each with about twice ChunkBytes of memory
	Rate     int  // bytes a second that are read at most; 0: no limit
	// Note is called with what the user should know, such as a stream that was deleted meanwhile. It may be called by
	// several goroutines.
	Note func(string)
	// Progress counts the records. It may be nil.
	Progress *Progress
}

// Progress counts records. Total is 0 until it is known.
type Progress struct{ Done, Total, Bytes atomic.Int64 }

// Result says what a backup has cost.
type Result struct {
	*Manifest
	NewRecords uint64 // records that were read, and not used from an earlier backup
	NewBytes   int64
}

// Create makes a backup. After an error there is no new backup, but the next call reuses the chunks that this one
// has stored.
func (c *Creation) Create(ctx context.Context, store objects.Store) (*Result, error) {
	if c.Parallel == 0 {
		c.Parallel = 4
	}
	if c.Progress == nil {
		c.Progress = new(Progress)
	}
	if c.Note == nil {
		c.Note = func(string) {}
	}
	shared := &creator{
		Creation: c,
		store:    store,
		started:  time.Now().Round(0),
		limit:    rate.NewLimiter(rate.Inf, archive.MaxBlockBytes),
	}
	if c.Rate > 0 {
		shared.limit.SetLimit(rate.Limit(c.Rate))
	}
	if err := shared.findPrevious(ctx); err != nil {
		return nil, err
	}
	var jobs []*job
	for i := range c.Streams {
		for n := range c.Streams[i].Partitions {
			jobs = append(jobs, &job{
				creator: shared,
				stream:  &c.Streams[i],
				number:  n,
				part:    &c.Streams[i].Partitions[n],
			})
		}
	}
	if err := each(ctx, 4*c.Parallel, jobs, (*job).saveSources); err != nil {
		return nil, err
	}
	if c.SourcesSaved != nil {
		c.SourcesSaved()
	}
	if err := each(ctx, 4*c.Parallel, jobs, (*job).reuse); err != nil {
		return nil, err
	}
	for _, j := range jobs {
		j.beginProgress()
	}
	if err := shared.readConsumed(ctx, jobs); err != nil {
		return nil, err
	}
	if err := shared.readAll(ctx, slices.Clone(jobs)); err != nil {
		return nil, err
	}
	if err := shared.saveLaterSources(ctx, jobs); err != nil {
		return nil, err
	}
	if err := c.checkNotCompacted(ctx); err != nil {
		return nil, err
	}
	m := &Manifest{
		Format:      manifestFormat,
		Cluster:     c.Cluster,
		Version:     c.Version,
		Began:       c.Began.UTC(),
		Ended:       time.Now().UTC(),
		Rules:       c.Rules,
		Quotas:      c.Quotas,
		Revocations: c.Revocations,
	}
	for i := range c.Streams {
		if _, gone := shared.deleted.Load(c.Streams[i].ID); !gone {
			m.Streams = append(m.Streams, c.Streams[i])
		}
	}
	// Use the lowest format that can express this backup, so that older versions can still restore it if possible.
	if slices.ContainsFunc(m.Streams, func(st Stream) bool { return len(st.Consumers()) > 0 }) {
		m.Format = consumerFormat
	}
	if slices.ContainsFunc(m.parts(), func(p part) bool { return p.chunk.Large }) {
		m.Format = largeFormat
	}
	// The manifest makes the backup exist. So first check that the repository still has all chunks, also the reused
	// ones.
	const quick = true
	faults, err := m.Verify(ctx, store, quick, nil)
	if err != nil {
		return nil, err
	}
	if len(faults) > 0 {
		return nil, fmt.Errorf("the repository has lost a part while the backup ran: %w", &faults[0])
	}
	if err := m.write(ctx, store); err != nil {
		return nil, err
	}
	return &Result{Manifest: m, NewRecords: shared.records.Load(), NewBytes: shared.bytes.Load()}, nil
}

// readAll reads all partitions. A purge of a KV bucket can delete records of one partition before the backup has
// read them, and then leaves tombstones in the other partitions, after their marks. readAll therefore continues
// reading all partitions of such a bucket, up to their current ends.
func (c *creator) readAll(ctx context.Context, jobs []*job) error {
	for len(jobs) > 0 {
		if err := each(ctx, c.Parallel, jobs, (*job).readChecked); err != nil {
			return err
		}
		purged := make(map[*Stream]bool)
		for _, j := range jobs {
			if j.overtaken {
				purged[j.stream] = true
			}
			j.overtaken = false
			j.toEnd = true
		}
		// The next round has only the partitions of the purged buckets, and toEnd raises their marks.
		jobs = slices.DeleteFunc(jobs, func(j *job) bool { return !purged[j.stream] })
	}
	return nil
}

// each calls f for each item, parallel at a time, and returns the first error.
func each[T any](ctx context.Context, parallel int, items []T, f func(T, context.Context) error) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(parallel)
	for _, item := range items {
		if ctx.Err() != nil {
			break
		}
		g.Go(func() error { return f(item, ctx) })
	}
	return g.Wait()
}

// creator has the state that all jobs of one call of Create share.
type creator struct {
	*Creation
	store    objects.Store
	started  time.Time
	limit    *rate.Limiter              // enforces Rate
	previous map[uint64]*previousStream // by the ID of the stream
	deleted  sync.Map                   // ids of streams that were deleted meanwhile
	records  atomic.Uint64              // Result.NewRecords
	bytes    atomic.Int64               // Result.NewBytes
}

// previousStream is a stream in the last backup that has it.
type previousStream struct {
	stream *Stream
	began  time.Time
	id     string
}

// findPrevious finds each stream in the last backup that has it. Backups can have different streams, so it looks at
// several, but only at the newest few.
func (c *creator) findPrevious(ctx context.Context) error {
	c.previous = map[uint64]*previousStream{}
	if c.Full {
		return nil
	}
	ids, err := IDs(ctx, c.store)
	if err != nil {
		return err
	}
	slices.Reverse(ids)
	const maxBackups = 8
	for _, id := range ids[:min(len(ids), maxBackups)] {
		m, err := Load(ctx, c.store, id)
		if errors.Is(err, ErrDamaged) || errors.Is(err, ErrNoBackup) {
			c.Note(fmt.Sprintf("backup %s is not used: %v", id, err))
			continue
		}
		if err != nil {
			return err
		}
		if m.Cluster != c.Cluster {
			continue
		}
		missing := false
		for i := range c.Streams {
			want := c.Streams[i].ID
			if c.previous[want] != nil {
				continue
			}
			if at := slices.IndexFunc(m.Streams, func(s Stream) bool { return s.ID == want }); at >= 0 {
				c.previous[want] = &previousStream{stream: &m.Streams[at], began: m.Began, id: m.ID}
			} else {
				missing = true
			}
		}
		// Older backups are needed only for the streams that the newer ones lack.
		if !missing {
			break
		}
	}
	return nil
}

// job is the backup of one partition.
type job struct {
	*creator
	jobProgress
	stream *Stream
	number int        // of the partition
	part   *Partition // the partition's entry in the new manifest; its End is the mark
	prefix string     // of the names of its chunks
	from   uint64     // the first offset to read

	sourcesEnd uint64 // the mark when the sources were saved

	overtaken bool // a compacted partition has lost its oldest records before the job could read them
	toEnd     bool // the next read first raises the mark to the current end of the partition
}

// where names the partition in messages.
func (j *job) where() string { return fmt.Sprintf("stream %s, partition %d", j.stream.Name, j.number) }

// reuse puts the chunks of earlier backups that are still valid into j.part, and sets j.from to the offset after them.
func (j *job) reuse(ctx context.Context) error {
	p := j.part
	j.from = p.Start
	j.prefix = partitionPrefix(j.Cluster, j.stream.ID, j.number)
	if p.Start >= p.End || j.Full {
		return nil
	}
	before := j.previous[j.stream.ID]
	// The chunks of a compacted stream are safe to reuse only while the cluster keeps the later tombstones.
	if j.stream.KeepLatest > 0 && (before == nil || j.Began.Sub(before.began) > compactedReuseAge) {
		return nil
	}
	// Reuse nothing if records were removed or erased since, because the older chunks would bring them back.
	var removalsBefore uint64
	if before != nil {
		removalsBefore = before.stream.Removals
	}
	if removalsBefore != j.stream.Removals {
		return nil
	}
	var previous Partition
	if before != nil && j.number < len(before.stream.Partitions) {
		previous = before.stream.Partitions[j.number]
	}
	// A restored stream may have its old ID, but other records at the same offsets. The time of its creation differs.
	restoredSince := before != nil && before.stream.Created != j.stream.Created
	if previous.Removals != p.Removals || restoredSince {
		return nil
	}
	p.Lost = slices.Clone(previous.Lost)
	// Drop the chunks that lie below the partition's present start.
	chunks := slices.DeleteFunc(slices.Clone(previous.Chunks), func(c Chunk) bool { return c.End <= p.Start })
	sizes, err := sizesOf(ctx, j.store, j.prefix)
	if err != nil {
		return err
	}
	// The job reads from the end of the reused chunks on, so it can reuse only those before the first bad one.
	if n := slices.IndexFunc(chunks, func(c Chunk) bool { return sizes[c.name(j.prefix)] != c.Bytes }); n >= 0 {
		j.Note(fmt.Sprintf("%s: %s of an earlier backup is missing or was changed: the records are read again",
			j.where(), chunks[n].name(j.prefix)))
		chunks = chunks[:n]
	} else if j.stream.KeepLatest == 0 && j.stream.Removals == 0 && p.Removals == 0 {
		// A chunk that no manifest lists does not say how many removals it reflects. It could bring removed records
		// back, so use such chunks only if the stream has never had a removal, and is not compacted.
		chunks, err = j.appendLeftovers(ctx, chunks, sizes, previous.End)
		if err != nil {
			return err
		}
	}
	chunks = slices.DeleteFunc(chunks, func(c Chunk) bool { return c.End > p.End })
	p.Lost = slices.DeleteFunc(p.Lost, func(r Range) bool { return r.End <= p.Start })
	if same, err := j.matchesCluster(ctx, chunks); err != nil || !same {
		p.Lost = nil
		return err
	}
	j.useChunks(withoutSmallTail(chunks))
	return j.reviewLosses(ctx)
}

// withoutSmallTail drops the small chunks at the end, if there are enough of them to merge.
func withoutSmallTail(chunks []Chunk) []Chunk {
	firstSmall := len(chunks)
	for firstSmall > 0 && chunks[firstSmall-1].Bytes < smallChunk {
		firstSmall--
	}
	if len(chunks)-firstSmall >= mergeAtChunks {
		return chunks[:firstSmall]
	}
	return chunks
}

// useChunks takes chunks of earlier backups, and has the job read what follows them.
func (j *job) useChunks(chunks []Chunk) {
	j.part.Chunks = chunks
	j.from = j.part.Start
	if n := len(chunks); n > 0 {
		j.from = max(j.from, chunks[n-1].End)
	}
}

// appendLeftovers appends the chunks that an interrupted backup has stored, as long as each begins where the previous
// one ends. sizes has all objects of the partition, and covered is the end offset in the last backup. It ignores the
// chunks that end at or below that: the last backup may have left them out because their records were erased.
func (j *job) appendLeftovers(ctx context.Context, chunks []Chunk, sizes map[string]int64, covered uint64) ([]Chunk, error) {
	end := j.part.Start
	if n := len(chunks); n > 0 {
		end = chunks[n-1].End
	}
	for _, object := range slices.Sorted(maps.Keys(sizes)) {
		name := strings.Split(strings.TrimPrefix(object, j.prefix), "-") // FIRST-END-SUM
		if len(name) != 3 {
			continue
		}
		first, err1 := strconv.ParseUint(name[0], 10, 64)
		chunkEnd, err2 := strconv.ParseUint(name[1], 10, 64)
		// A chunk fits if it begins where the previous one ends. The first chunk may also begin below the partition's
		// start, because retention may have raised the start since.
		continues := first == end
		containsStart := len(chunks) == 0 && first <= end && chunkEnd > end
		if err1 != nil || err2 != nil || chunkEnd <= covered || (!continues && !containsStart) {
			continue
		}
		a, err := archive.Open(&objectReader{ctx: ctx, store: j.store, name: object}, sizes[object])
		if errors.Is(err, archive.ErrCorrupt) || errors.Is(err, archive.ErrVersion) || errors.Is(err, objects.ErrNotFound) {
			continue
		}
		if err != nil {
			return nil, err
		}
		s := a.Summary()
		if s.First != first || s.End != chunkEnd {
			continue
		}
		chunks = append(chunks, chunkOf(&s, name[2]))
		end = chunkEnd
	}
	return chunks, nil
}

func chunkOf(s *archive.Summary, sum string) Chunk {
	return Chunk{
		First:     s.First,
		End:       s.End,
		Records:   s.Records,
		Bytes:     s.Bytes,
		FirstTime: s.FirstTime,
		LastTime:  s.LastTime,
		LastEpoch: s.LastEpoch,
		Sum:       sum,
		Large:     s.Large,
	}
}

// objectReader reads parts of an object.
type objectReader struct {
	ctx   context.Context
	store objects.Store
	name  string
}

func (r *objectReader) ReadAt(b []byte, at int64) (int, error) {
	o, err := r.store.Get(r.ctx, r.name, at, int64(len(b)))
	if err != nil {
		return 0, err
	}
	defer o.Close()
	return io.ReadFull(o, b)
}

// matchesCluster reports whether the cluster still has the last record of the chunks unchanged. If a node was
// restarted with an older copy of its data, other records can have the same offsets.
func (j *job) matchesCluster(ctx context.Context, chunks []Chunk) (bool, error) {
	for n := len(chunks) - 1; n >= 0; n-- {
		last := &chunks[n]
		// A chunk without records has nothing to compare, so try the one before it.
		if last.Records == 0 {
			continue
		}
		got, err := j.fetch(ctx, max(last.End-1, j.part.Start))
		if err != nil || got == nil {
			return false, ignoreGone(err)
		}
		var differ bool
		if len(got.Runs) > 0 && got.Runs[0].Base < last.End {
			differ = got.Runs[0].Epoch != last.LastEpoch || got.Runs[0].Time != last.LastTime
		} else { // the record was replaced or erased, or has expired
			differ, err = j.hasNewer(ctx, last)
			if err != nil {
				return false, ignoreGone(err)
			}
		}
		if differ {
			j.Note(fmt.Sprintf("%s: the records differ from those of the last backup: it is read in full", j.where()))
		}
		return !differ, nil
	}
	return true, nil
}

// ignoreGone returns nil for an error which says that records were deleted or are damaged.
func ignoreGone(err error) error {
	if e, ok := errors.AsType[*client.Error](err); ok && (e.Code == wire.CodeOffsetRange || e.Code == wire.CodeDataLoss) {
		return nil
	}
	return err
}

// hasNewer reports whether the cluster has a record below the end of a chunk that is newer than all records of the
// chunk. Times and epochs never fall in a log, so it does a binary search for the last record below that end.
func (j *job) hasNewer(ctx context.Context, c *Chunk) (bool, error) {
	// Invariant: no record below low is newer than the chunk, and [high, c.End) has no records.
	for low, high := j.part.Start, c.End; low < high; {
		middle := low + (high-low)/2
		found := false
		// Offsets can be without records, so read on from middle until one turns up.
		for at := middle; at < high && !found; {
			got, err := j.fetch(ctx, at)
			if err != nil || got == nil {
				return false, err
			}
			for _, run := range got.Runs {
				if run.Base >= high {
					break
				}
				if run.Time > c.LastTime || run.Epoch > c.LastEpoch {
					return true, nil
				}
				found = true
				low = got.Next
			}
			at = got.Next
		}
		if !found {
			high = middle
		}
	}
	return false, nil
}

// fetch reads records from an offset on. It waits for a replica that lags, and for the rate limit. It returns nil if
// the stream was deleted.
func (j *job) fetch(ctx context.Context, from uint64) (*client.Runs, error) {
	if _, gone := j.deleted.Load(j.stream.ID); gone {
		return nil, nil
	}
	reading, cancel := link.WithStallTimeout(ctx, readTimeout,
		fmt.Errorf("no node has given the records from offset %d on for %s", from, readTimeout))
	defer cancel()
	got, err := j.Source.FetchRuns(reading, j.stream.Name, uint32(j.number), from)
	for err == nil && got.Stream == j.stream.ID && got.Next <= from && from < j.part.End { // the replica lags
		select {
		case <-time.After(lagPause):
			got, err = j.Source.FetchRuns(reading, j.stream.Name, uint32(j.number), from)
		case <-reading.Done():
			err = reading.Err()
		}
	}
	// Reads go by name. An answer with another ID comes from a new stream of that name, so this one was deleted.
	recreated := err == nil && got.Stream != j.stream.ID
	if errors.Is(err, client.ErrUnknownStream) || recreated {
		_, alreadyNoted := j.deleted.Swap(j.stream.ID, true)
		if !alreadyNoted {
			j.Note(fmt.Sprintf("stream %s was deleted while the backup ran: it is left out", j.stream.Name))
		}
		return nil, nil
	}
	if err != nil {
		// Prefer the timeout's own message, unless the client's error already includes it.
		if cause := context.Cause(reading); cause != nil && !errors.Is(err, cause) {
			err = cause
		}
		return nil, fmt.Errorf("%s: %w", j.where(), err)
	}
	for size := sizeOf(got.Runs); size > 0 && err == nil; size -= j.limit.Burst() { // a large record may exceed the burst
		err = j.limit.WaitN(ctx, min(size, j.limit.Burst()))
	}
	return got, err
}

func sizeOf(runs []wire.Run) (bytes int) {
	for _, r := range runs {
		bytes += len(r.Batches)
	}
	return bytes
}

// read reads the records from j.from up to the mark, and stores them.
//
// Meanwhile, a compacted stream may remove a record below the mark, because one above the mark has replaced it. The
// backup would then lack the key. So if records are missing from an answer, the mark moves to the partition's end
// at that time.
//
// check is nil, except for a KV bucket: see readChecked.
func (j *job) read(ctx context.Context, check *keycopy.Check) error {
	p := j.part
	at := j.from
	o := output{job: j}
	raiseMark := j.toEnd   // the next answer raises the mark, even if it has no gap
	page := link.FirstPage // how many bytes to ask for
	for at < p.End || raiseMark {
		asked := time.Now()
		got, err := j.fetch(link.WithPage(ctx, page), at)
		if e, ok := errors.AsType[*client.Error](err); ok && e.Value > at { // the records continue at e.Value
			missing := Range{First: at, End: min(e.Value, p.End)}
			switch e.Code {
			case wire.CodeOffsetRange: // retention or a purge has deleted them
				raiseMark = j.stream.KeepLatest > 0
				if raiseMark {
					// The partition's entry in the backup now starts after the deleted records. The values that the job
					// has read so far may have lost their tombstones with them, so readAll reads the whole bucket
					// further.
					p.Start = e.Value
					j.overtaken = true // see readAll
				} else {
					j.Note(fmt.Sprintf("%s: offsets %d to %d were deleted before the backup could read them: "+
						"the backup lacks them", j.where(), missing.First, missing.End-1))
				}
				at = e.Value
				continue
			case wire.CodeDataLoss: // the cluster has no good copy
				if at < p.End {
					j.addLoss(missing)
					if err := o.leaveOut(ctx, missing); err != nil {
						return err
					}
				}
				at = e.Value
				continue
			}
		}
		if err != nil || got == nil {
			return err
		}
		page = max(1, link.Flight(sizeOf(got.Runs), time.Since(asked))) // the time includes the wait for Rate
		// A gap may be a record that a newer one above the mark has replaced. Raise the mark to include that newer
		// record.
		if j.stream.KeepLatest > 0 && got.HighWatermark > p.End && (raiseMark || !gapless(got, at)) {
			p.End = got.HighWatermark
		}
		for i := range got.Runs {
			if err := o.add(ctx, &got.Runs[i], at); err != nil {
				return err
			}
		}
		if check != nil {
			if err := check.Copied(0, got.Runs, at, min(got.Next, p.End)); err != nil {
				return fmt.Errorf("%s: %w", j.where(), err)
			}
		}
		at = max(at, got.Next)
		raiseMark = false
		j.estimate(at)
	}
	j.from = p.End
	j.estimate(p.End)
	return o.flush(ctx, p.End)
}

// gapless reports whether an answer has a record at each offset from the one that was asked for.
func gapless(got *client.Runs, from uint64) bool {
	for _, run := range got.Runs {
		if run.Base > from {
			return false
		}
		from = run.Base
		for rest := run.Batches; len(rest) > 0; {
			b, err := wire.ParseBatch(rest)
			if err != nil || b.Count != b.Span {
				return false
			}
			from += uint64(b.Span)
			rest = rest[len(b.Bytes):]
		}
	}
	return from >= got.Next
}

// output collects the records of one chunk.
type output struct {
	*job
	buffer    bytes.Buffer
	w         *archive.Writer // writes to buffer; nil until the chunk has a record
	nextFirst uint64          // where the next chunk begins
}

// add adds those batches of a run that have offsets from the offset from up to the mark. It stores the chunk when
// that is full.
func (o *output) add(ctx context.Context, run *wire.Run, from uint64) error {
	wanted := *run
	offset := run.Base
	rest := run.Batches
	for len(rest) > 0 && offset < o.part.End {
		b, err := wire.ParseBatch(rest)
		if err != nil {
			return fmt.Errorf("%s, offset %d: %w", o.where(), offset, err)
		}
		rest = rest[len(b.Bytes):]
		offset += uint64(b.Span)
		// An answer can begin with batches that the job already has. Cut them off the front.
		if offset <= from {
			wanted.Base = offset
			wanted.Batches = rest
		} else {
			o.copied += uint64(b.Count)
		}
	}
	// Cut off the batches from the mark on, which the loop has left in rest.
	wanted.Batches = wanted.Batches[:len(wanted.Batches)-len(rest)]
	if len(wanted.Batches) == 0 {
		return nil
	}
	if o.w == nil {
		first := min(wanted.Base, max(o.nextFirst, o.from)) // the log may start in the middle of a batch
		o.buffer.Reset()
		o.w = archive.NewWriter(&o.buffer, first)
	}
	if err := o.w.Add(&wanted); err != nil {
		return fmt.Errorf("%s: %w", o.where(), err)
	}
	if o.w.Size() >= ChunkBytes {
		return o.flush(ctx, o.w.End())
	}
	return nil
}

// flush stores the chunk, which covers the offsets up to end.
func (o *output) flush(ctx context.Context, end uint64) error {
	if o.w == nil {
		return nil
	}
	s, err := o.w.Finish(end)
	if err != nil {
		return err
	}
	o.w = nil
	o.nextFirst = end
	sum := sha256.Sum256(o.buffer.Bytes())
	c := chunkOf(&s, sumOf(sum[:]))
	if err := o.store.Put(ctx, c.name(o.prefix), bytes.NewReader(o.buffer.Bytes()), s.Bytes); err != nil {
		return err
	}
	o.part.Chunks = append(o.part.Chunks, c)
	o.records.Add(c.Records)
	o.bytes.Add(c.Bytes)
	o.Progress.Bytes.Add(c.Bytes)
	return nil
}
