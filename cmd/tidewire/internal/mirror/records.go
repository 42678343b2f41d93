package mirror

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/tidewire/tidewire/internal/backup/inflight"
	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// This file copies the records of a round. A copier reads a partition in pages, and sends each page to the target in
// one or more calls of RestoreRecords. It does not wait for the answers: an inflight.Window limits the calls in flight.

// messageBytes is how many bytes of records go to the target in one call, unless one batch is larger.
const messageBytes = 1 << 20

const (
	// foreignReadsAtOnce is how many partitions of Kafka or NATS are read at a time.
	foreignReadsAtOnce = 4
	// readBytes is the memory for concurrent reads. Each counts with the stream's largest record size, and with at
	// least link.FirstPage.
	readBytes = 128 << 20
)

// readMemory enforces readBytes for all mirrors of the process together.
var readMemory = semaphore.NewWeighted(readBytes)

// pageMemory limits the memory for pages that have grown beyond link.FirstPage, for all mirrors of the process.
var pageMemory = semaphore.NewWeighted(4 * link.MaxWindow)

// windows has an *inflight.Window for each Cluster.Client. So the mirrors that share a connection share its window.
var windows sync.Map

// copyPartitions copies the partitions concurrently. Without check, it makes no call for those that have nothing new.
func (m *Mirror) copyPartitions(ctx context.Context, check bool) error {
	copying, ctx := errgroup.WithContext(ctx)
	if _, isTidewire := m.Source.(*tidewireSource); isTidewire {
		copying.SetLimit(readBytes / max(int(m.sourceStream.Settings.MaxRecordBytes), link.FirstPage))
	} else {
		copying.SetLimit(foreignReadsAtOnce)
	}
	for i := range m.sourceStream.Ranges {
		copying.Go(func() error { return m.copyPartition(ctx, i, check) })
	}
	return copying.Wait()
}

// copier copies one partition, in one round.
type copier struct {
	*Mirror
	number    int    // of the partition
	id        uint64 // of the stream at the target
	want      Range  // the offsets that the source had when the round began
	targetEnd uint64 // where the partition ends at the target, once the calls in flight have succeeded
	pipe      *inflight.Pipe
	pageBytes int // how much to read at once; it adapts to the speed of the source
}

// copyPartition copies a partition up to where the source ended when the round began. With check, it first makes sure
// where the target ends, and that the source continues from there.
func (m *Mirror) copyPartition(ctx context.Context, number int, check bool) error {
	m.targetMu.Lock()
	target := m.targetStream
	m.targetMu.Unlock()
	c := &copier{Mirror: m, number: number, id: target.Id, want: m.sourceStream.Ranges[number], pageBytes: link.FirstPage}
	m.update(func() { c.targetEnd = m.partitions[number].at })
	if check {
		if err := c.check(ctx); err != nil {
			return err
		}
	}
	if c.targetEnd > c.want.End {
		return fmt.Errorf("%w: partition %d ends at offset %d there, and at %d in the mirror",
			ErrDiverged, number, c.want.End, c.targetEnd)
	}
	start := uint64(0) // the new start offset for the target; 0 leaves it as it is
	if c.targetEnd == 0 {
		// The target is empty, so it begins at the source's first offset.
		start = c.want.Start
	}
	firstCopy := c.targetEnd == 0 && m.fresh
	// A gap before the first record is normal in a first copy, and in a stream that deletes acked records.
	reportGap := !m.sourceStream.Consumed && !firstCopy
	if reportGap {
		c.noteGap(c.want.Start)
	}
	if c.targetEnd == c.want.End {
		return nil
	}
	c.pipe = m.window().Open(ctx, m.restore, c.targetEnd)
	err := c.copyPage(ctx, start, reportGap)
	for err == nil && c.targetEnd < c.want.End {
		err = c.copyPage(ctx, 0, false) // only the first page sets the start, and looks for a gap
	}
	// An error of the pipe comes first, because err may claim that the target has all earlier records.
	return cmp.Or(c.pipe.Close(), err)
}

func (m *Mirror) window() *inflight.Window {
	w, _ := windows.LoadOrStore(m.Target.Client, new(inflight.Window))
	return w.(*inflight.Window)
}

// copyPage reads the next records, and sends them without waiting for the answers. start is the partition's new
// start offset, or 0. With checkGap, it tells the user if the source has removed records before these.
func (c *copier) copyPage(ctx context.Context, start uint64, checkGap bool) error {
	reserved := int64(min(max(int(c.sourceStream.Settings.MaxRecordBytes), link.FirstPage), readBytes))
	if err := readMemory.Acquire(ctx, reserved); err != nil {
		return err
	}
	defer readMemory.Release(reserved)
	// A larger page is used only if its memory is free at once.
	if page := int64(c.pageBytes); page > link.FirstPage && pageMemory.TryAcquire(page) {
		defer pageMemory.Release(page)
	} else {
		c.pageBytes = min(c.pageBytes, link.FirstPage)
	}
	runs, next, err := c.readPage(ctx)
	if err == nil && checkGap {
		err = c.checkGap(ctx, runs, next)
	}
	if err != nil {
		return err
	}
	if next <= c.targetEnd {
		return fmt.Errorf("partition %d does not get beyond offset %d", c.number, c.targetEnd)
	}
	return c.write(ctx, runs, next, start)
}

// readPage reads the next records, and adapts the page to the time that this took.
func (c *copier) readPage(ctx context.Context) (runs []wire.Run, next uint64, err error) {
	from := max(c.targetEnd, c.want.Start)
	asked := time.Now()
	if from >= c.want.End {
		return nil, c.want.End, nil
	}
	runs, next, err = c.Source.Read(link.WithPage(ctx, c.pageBytes), c.sourceStream, c.number, from, c.want.End)
	if unfit, is := errors.AsType[*unfitError](err); is && c.Oversize != nil {
		// No stream can store this record. Save it to c.Oversize, and continue after it.
		return nil, unfit.offset + 1, c.save(ctx, unfit)
	}
	size := 0
	for _, run := range runs {
		size += len(run.Batches)
	}
	c.pageBytes = max(1, link.Flight(size, time.Since(asked)))
	return runs, next, atSource(err)
}

// noteGap tells the user if the source starts after the end of the target.
func (c *copier) noteGap(start uint64) {
	if c.targetEnd < start {
		c.note(fmt.Sprint("gap ", c.number), "the source has removed offsets %d to %d of partition %d "+
			"before the mirror could copy them; later gaps of this kind are not reported", c.targetEnd, start-1, c.number)
	}
}

// checkGap calls noteGap if a read has skipped offsets that the source seemed to have. The NATS port of a Tidewire node
// may know only a lower bound of the start until it has served that read.
func (c *copier) checkGap(ctx context.Context, runs []wire.Run, next uint64) error {
	if len(runs) > 0 {
		next = runs[0].Base
	}
	if c.sourceStream.JetStream == nil || next <= max(c.targetEnd, c.want.Start) {
		return nil
	}
	now, err := c.Source.Describe(ctx)
	if err == nil {
		c.noteGap(min(now.Ranges[0].Start, next))
	}
	return atSource(err)
}

// check asks the target for its end offset, and compares its last batch with the source's, if both still have it.
func (c *copier) check(ctx context.Context) error {
	if err := c.fetchTargetEnd(ctx); err != nil {
		return err
	}
	if c.targetEnd > c.want.End { // another mirror may have copied more meanwhile
		now, err := c.Source.Describe(ctx)
		if err != nil {
			return atSource(err)
		}
		if now.Origin == c.sourceStream.Origin && c.number < len(now.Ranges) && now.Ranges[c.number].End >= c.targetEnd {
			c.want.End = c.targetEnd
		}
	}
	if c.targetEnd <= c.want.Start || c.targetEnd > c.want.End {
		// The source does not have the target's last offset, so there is nothing to compare.
		return nil
	}
	if c.sourceStream.topic != nil {
		return c.checkRecords(ctx)
	}
	theirs, _, err := c.readCopyable(ctx, c.sourceStream, c.targetEnd-1, c.targetEnd)
	if err != nil {
		return atSource(err)
	}
	ours, _, err := c.Target.read(ctx, c.Name, c.id, c.number, c.targetEnd-1, c.targetEnd)
	if err != nil {
		return atTarget(err)
	}
	theirMark := markOf(theirs, c.targetEnd-1)
	ourMark := markOf(ours, c.targetEnd-1)
	bothHaveIt := theirMark != (mark{}) && ourMark != (mark{})
	if bothHaveIt && theirMark != ourMark {
		return fmt.Errorf("%w: partition %d has another record at offset %d there", ErrDiverged, c.number, c.targetEnd-1)
	}
	return nil
}

// checkedOffsets is how many offsets checkRecords compares. The last ones of a partition may be those of transaction
// markers and aborted records.
const checkedOffsets = 64

// checkRecords compares the last records that both sides have. Kafka's compaction changes batches, so their marks would
// differ.
func (c *copier) checkRecords(ctx context.Context) error {
	last := offsets.Set{{Start: max(c.want.Start, c.targetEnd-min(c.targetEnd, checkedOffsets)), End: c.targetEnd}}
	sumOf := func(r *wire.Record) [sha256.Size]byte {
		// Overflow as franz-go does (see millisOf), since the target may hold such times.
		ms := time.Unix(0, r.Time*1e6).UnixMilli()
		return sha256.Sum256(append(fmt.Appendf(nil, "%d %q", ms, r.Key), r.Value...))
	}
	ours := make(map[uint64][sha256.Size]byte)
	if err := eachRecord(last, c.targetReader(ctx), func(offset uint64, r *wire.Record) error {
		ours[offset] = sumOf(r)
		return nil
	}); err != nil {
		return err
	}
	return eachRecord(last, c.sourceReader(ctx, c.sourceStream), func(offset uint64, r *wire.Record) error {
		if sum, has := ours[offset]; has && sum != sumOf(r) {
			return fmt.Errorf("%w: partition %d has another record at offset %d there", ErrDiverged, c.number, offset)
		}
		return nil
	})
}

// mark identifies a batch by the fields that stay the same if records are removed from it.
type mark struct {
	base, sequence uint64
	span           uint32
	time           int64
}

// markOf returns the mark of the batch that has an offset; zero if there is none, or all its records are removed.
func markOf(runs []wire.Run, offset uint64) (found mark) {
	_ = eachBatch(runs, func(one *wire.Run, b *wire.Batch) error { // the batches before a damaged one are enough
		if one.Base <= offset && offset < one.Base+uint64(b.Span) && b.Count > 0 {
			found = mark{base: one.Base, sequence: b.Sequence, span: b.Span, time: b.BaseTime}
		}
		return nil
	})
	return found
}

// eachBatch calls f for each batch of runs, until it fails. one is a run with only that batch.
func eachBatch(runs []wire.Run, f func(one *wire.Run, b *wire.Batch) error) error {
	for _, run := range runs {
		one := run
		for rest := run.Batches; len(rest) > 0; {
			b, err := wire.ParseBatch(rest)
			if err != nil {
				return atSource(err)
			}
			one.Batches = b.Bytes
			rest = rest[len(b.Bytes):]
			if err := f(&one, &b); err != nil {
				return err
			}
			one.Base += uint64(b.Span)
		}
	}
	return nil
}

// write sends the batches of runs that the target lacks, up to next.
func (c *copier) write(ctx context.Context, runs []wire.Run, next, start uint64) error {
	var message []byte
	var records, lastTime, messageEnd uint64 // the record count, the last time and the end offset of message
	flush := func(end uint64) error {
		if c.targetEnd+records != end { // a gap, which may hide a tombstone; see checkKeys
			c.keys.agree.Store(false)
		}
		request := &adminv1.RestoreRecordsRequest{
			Id:          c.id,
			Partition:   uint32(c.number),
			Runs:        message,
			EndOffset:   end,
			StartOffset: start,
		}
		count := records
		last := time.UnixMilli(int64(lastTime))
		err := c.pipe.Send(request, end, func(at uint64) { c.noteStored(at, count, last) })
		c.targetEnd = c.pipe.End()
		message = nil
		records = 0
		start = 0
		return err
	}
	err := eachBatch(runs, func(one *wire.Run, b *wire.Batch) error {
		end := one.Base + uint64(b.Span)
		if end <= c.targetEnd || one.Base >= next {
			// The target has this batch already, or the batch lies beyond the page.
			return nil
		}
		if len(message) > 0 && len(message)+len(b.Bytes) > messageBytes {
			if err := flush(messageEnd); err != nil {
				return err
			}
			message = make([]byte, 0, messageBytes)
		}
		message = one.AppendTo(message)
		records += uint64(b.Count)
		lastTime = one.Time
		messageEnd = end
		return c.admitAll(ctx, b)
	})
	if err != nil {
		return err
	}
	return flush(next)
}

// noteStored updates the progress after a call that has stored records, and has left the partition ending at offset
// at. last is the time of the last record.
func (c *copier) noteStored(at, records uint64, last time.Time) {
	c.update(func() {
		c.partitions[c.number].at = at
		c.progress.Known = true
		c.progress.Copied += records
		advances := last.After(c.progress.AsOf) && last.Before(time.Now())
		if records > 0 && len(c.partitions) == 1 && advances {
			c.progress.AsOf = last
		}
	})
}

// restore calls RestoreRecords.
func (m *Mirror) restore(ctx context.Context, r *adminv1.RestoreRecordsRequest) (*adminv1.RestoreRecordsResponse, error) {
	got, err := m.streams().RestoreRecords(ctx, r)
	return got, atTarget(err)
}

// fetchTargetEnd asks the target where the partition ends, and sets c.targetEnd.
func (c *copier) fetchTargetEnd(ctx context.Context) error { return c.sendStart(ctx, 0) }

// sendStart makes a call without records, which raises the partition's start offset to start unless that is 0. It sets
// c.targetEnd from the answer. No other call for the partition may be in flight.
func (c *copier) sendStart(ctx context.Context, start uint64) error {
	pipe := c.window().Open(ctx, c.restore, 0)
	request := &adminv1.RestoreRecordsRequest{Id: c.id, Partition: uint32(c.number), StartOffset: start}
	sendErr := pipe.Send(request, 0, func(at uint64) { c.noteStored(at, 0, time.Time{}) })
	closeErr := pipe.Close()
	if err := cmp.Or(sendErr, closeErr); err != nil {
		return err
	}
	c.targetEnd = pipe.End()
	return nil
}

// trim deletes the records of the target below the first ones of the source.
func (m *Mirror) trim(ctx context.Context) error {
	for number, r := range m.sourceStream.Ranges {
		if r.Start > m.partitions[number].trimmed {
			c := &copier{Mirror: m, number: number, id: m.targetStream.Id}
			if err := c.sendStart(ctx, r.Start); err != nil {
				return err
			}
			m.update(func() { m.partitions[number].trimmed = r.Start })
		}
	}
	return nil
}

// admitAll calls admit for the subjects of a batch. Only a Kafka source needs the records of a mixed batch to be
// read, because a cluster reports all its subjects.
func (c *copier) admitAll(ctx context.Context, b *wire.Batch) error {
	if !b.Mixed() || c.sourceStream.topic == nil {
		return c.admit(ctx, string(b.Subject))
	}
	raw, err := b.Raw(nil)
	it := b.Iterate(raw)
	for r := (wire.Record{}); err == nil && it.Next(&r); {
		err = c.admit(ctx, string(r.Subject))
	}
	return err
}

// admit makes the target accept records with a subject that the source's current subjects do not cover. A NATS
// server does not report its former subjects, and a Kafka record can name any subject in a header. The target
// stores only few filters, so admit adds all subjects with the same first token.
func (m *Mirror) admit(ctx context.Context, subject string) error {
	m.targetMu.Lock()
	defer m.targetMu.Unlock()
	if subject == "" || mayHave(m.targetStream, subject) {
		return nil
	}
	filter := subject
	if first, _, more := strings.Cut(subject, "."); more {
		filter = first + ".>"
	}
	m.note("former "+filter, "the source has records of %s, which the copy does not capture: "+
		"permissions on the entire stream must cover %s", prose.Printable(subject), prose.Printable(filter))
	return m.change(ctx, &adminv1.Stream{FormerSubjects: []string{filter}}, "former_subjects")
}

// mayHave reports whether a stream's current or former subjects cover a subject or filter.
func mayHave(st *adminv1.Stream, filter string) bool {
	covers := func(f string) bool { return wire.Covers(f, filter) }
	return slices.ContainsFunc(st.Subjects, covers) || slices.ContainsFunc(st.FormerSubjects, covers)
}
