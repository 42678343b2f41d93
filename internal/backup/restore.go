package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/internal/backup/archive"
	"github.com/tidewire/tidewire/internal/backup/inflight"
	"github.com/tidewire/tidewire/internal/backup/objects"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// messageBytes is about how many bytes of records go to the cluster at a time.
const messageBytes = 1 << 20

// Target is the cluster that gets the records. It waits for as long as the cluster may need, and repeats calls whose
// outcome is unknown.
type Target interface {
	// Restore adds runs to a partition, as the call RestoreRecords of the admin API does, and returns where the
	// partition ends then.
	Restore(ctx context.Context, stream uint64, partition int, runs []byte, end, start uint64) (uint64, error)
	// Last returns the run with the last record below an offset of the partition, or nil if that record is gone.
	Last(ctx context.Context, stream string, partition int, end uint64) (*wire.Run, error)
}

// caller is a Target that takes any request of RestoreRecords, so several calls for a partition can be in flight.
type caller interface {
	RestoreRecords(context.Context, *adminv1.RestoreRecordsRequest) (*adminv1.RestoreRecordsResponse, error)
}

// call sends a request to the target. If that does not implement caller, its answers allow no window, so the pipe
// sends no request ahead.
func (r *Restoration) call(ctx context.Context, q *adminv1.RestoreRecordsRequest) (*adminv1.RestoreRecordsResponse, error) {
	if c, is := r.Target.(caller); is {
		return c.RestoreRecords(ctx, q)
	}
	end, err := r.Target.Restore(ctx, q.Id, int(q.Partition), q.Runs, q.EndOffset, q.StartOffset)
	return &adminv1.RestoreRecordsResponse{EndOffset: end}, err
}

// Restoration says which stream to restore, and where to.
type Restoration struct {
	Manifest *Manifest
	Stream   *Stream // of the manifest
	Target   Target
	ID       uint64 // of the new stream, which has as many partitions and is being restored
	Name     string // of the new stream
	// Rename gives the records other subjects. nil: they keep theirs.
	Rename func(subject []byte) string
	// Until leaves out the records that the broker received at this time or later. Zero: none.
	Until    time.Time
	Parallel int       // partitions at a time; default 4
	Progress *Progress // counts records; may be nil
}

// ErrOtherRecords means that a stream that is being restored has records that are not those of the backup.
var ErrOtherRecords = errors.New("the stream has other records than the backup")

// Lineage returns a digest of what was removed from a stream of the backup, or lost. A restore may resume from another
// backup only if that is the same. Otherwise it would keep erased records, or leave gaps that nobody reports.
func (m *Manifest) Lineage(st *Stream) string {
	b := fmt.Appendln(nil, m.Cluster, st.ID, st.Created, st.Removals)
	for _, p := range st.Partitions {
		b = fmt.Appendln(b, p.Removals, p.Lost)
		if st.KeepLatest > 0 { // compaction removes records without a count
			b = fmt.Appendln(b, p.End)
		}
	}
	sum := sha256.Sum256(b)
	return sumOf(sum[:])
}

// Restore copies the records of one stream. If the stream has some of them, it continues there. The result
// includes those.
func (r *Restoration) Restore(ctx context.Context, store objects.Store) (records uint64, err error) {
	if r.Parallel == 0 {
		r.Parallel = 4
	}
	if r.Progress == nil {
		r.Progress = new(Progress)
	}
	jobs := make([]*restoring, len(r.Stream.Partitions))
	window := &inflight.Window{Calls: r.Parallel}
	for n := range jobs {
		jobs[n] = &restoring{Restoration: r, store: store, window: window, number: n, part: &r.Stream.Partitions[n],
			prefix: partitionPrefix(r.Manifest.Cluster, r.Stream.ID, n)}
	}
	err = each(ctx, r.Parallel, jobs, (*restoring).run)
	for _, j := range jobs {
		records += j.records
	}
	return records, err
}

// restoring is the restoration of one partition.
type restoring struct {
	*Restoration
	store   objects.Store
	window  *inflight.Window
	pipe    *inflight.Pipe
	number  int
	part    *Partition
	prefix  string
	at      uint64 // where the partition ends after the calls in flight
	checked bool   // the records that were there before are those of the backup
	message []byte
	reach   uint64 // the offset after the last batch that add has taken
	records uint64
}

// run restores the partition. It asks the target for its end offset, sends the records from there on, and finally
// sets the start and end offsets.
func (r *restoring) run(ctx context.Context) (err error) {
	r.at, err = r.send(ctx, nil, 0, 0)
	if err != nil {
		return err
	}
	r.checked = r.at == 0
	r.pipe = r.window.Open(ctx, r.call, r.at)
	end, err := r.chunks(ctx)
	if err := cmp.Or(r.pipe.Close(), err); err != nil {
		return err
	}
	r.at = r.pipe.End()
	if end < r.at {
		return fmt.Errorf("%w: partition %d of stream %s ends at offset %d, and in the backup at %d",
			ErrOtherRecords, r.number, r.Name, r.at, end)
	}
	r.at, err = r.send(ctx, nil, end, min(r.part.Start, end))
	return err
}

// chunks sends the records from r.at on, and returns where the partition is to end.
func (r *restoring) chunks(ctx context.Context) (end uint64, err error) {
	until := uint64(1<<63 - 1)
	if !r.Until.IsZero() {
		until = uint64(max(r.Until.UnixMilli(), 0))
	}
	for i := range r.part.Chunks {
		c := &r.part.Chunks[i]
		atTarget := c.End < r.at || (c.End == r.at && r.checked) // unless the last record still has to be compared
		if atTarget {
			r.count(c.Records)
			continue
		}
		if full, err := r.chunk(ctx, c, until); err != nil || !full {
			return r.at, err
		}
	}
	return r.part.End, nil
}

func (r *restoring) count(records uint64) {
	r.records += records
	r.Progress.Done.Add(int64(records))
}

func (r *restoring) send(ctx context.Context, runs []byte, end, start uint64) (uint64, error) {
	return r.Target.Restore(ctx, r.ID, r.number, runs, end, start)
}

// chunk copies a chunk from r.at on. It returns false if it has reached the time until.
func (r *restoring) chunk(ctx context.Context, c *Chunk, until uint64) (full bool, err error) {
	p := part{stream: r.Stream.Name, partition: r.number, prefix: r.prefix, chunk: c}
	b, err := objects.ReadAll(ctx, r.store, c.name(r.prefix), c.Bytes)
	if errors.Is(err, objects.ErrNotFound) {
		return false, p.fault("missing")
	}
	if err != nil {
		return false, err
	}
	if sum := sha256.Sum256(b); sumOf(sum[:]) != c.Sum {
		return false, p.fault("changed: its checksum is wrong")
	}
	a, err := archive.Open(bytes.NewReader(b), int64(len(b)))
	if err != nil {
		return false, p.fault(err.Error())
	}
	for run, err := range a.Runs(0) { // those that the partition has are only counted
		if err != nil {
			return false, p.fault(err.Error())
		}
		if run.Time >= until {
			return false, r.flush()
		}
		if err := r.add(ctx, &run); err != nil {
			return false, err
		}
	}
	return true, r.flush()
}

// add appends the batches of a run that the partition lacks to the next request. It flushes whenever a request is
// full, so a large run is split.
func (r *restoring) add(ctx context.Context, run *wire.Run) error {
	offset := run.Base
	part := *run
	part.Batches = nil
	for rest := run.Batches; len(rest) > 0; {
		b, err := wire.ParseBatch(rest)
		if err != nil {
			return err
		}
		offset += uint64(b.Span)
		if offset >= r.at && !r.checked {
			if err := r.check(ctx, run); err != nil {
				return err
			}
		}
		if offset > r.at {
			if size := len(r.message) + len(part.Batches) + len(b.Bytes); size > messageBytes && size > len(b.Bytes) {
				if len(part.Batches) > 0 {
					r.message = part.AppendTo(r.message)
				}
				if err := r.flush(); err != nil {
					return err
				}
				part.Batches = nil
			}
			if len(part.Batches) == 0 {
				part.Base = offset - uint64(b.Span)
			}
			r.reach = offset
			if r.Rename == nil {
				part.Batches = append(part.Batches, b.Bytes...)
			} else {
				part.Batches, err = wire.AppendRenamed(part.Batches, &b, r.Rename)
				if err != nil {
					return fmt.Errorf("the record at offset %d cannot get the new subject: %w", offset-uint64(b.Span), err)
				}
			}
		}
		r.count(uint64(b.Count))
		rest = rest[len(b.Bytes):]
	}
	if len(part.Batches) > 0 {
		r.message = part.AppendTo(r.message)
	}
	return nil
}

// flush sends the runs that are collected.
func (r *restoring) flush() error {
	if len(r.message) == 0 {
		return nil
	}
	size := int64(len(r.message))
	err := r.pipe.Send(&adminv1.RestoreRecordsRequest{Id: r.ID, Partition: uint32(r.number), Runs: r.message}, r.reach,
		func(uint64) { r.Progress.Bytes.Add(size) })
	r.at = r.pipe.End()
	r.message = make([]byte, 0, size)
	return err
}

// check compares the last record that the partition had before with the backup. run is the first one that ends at r.at
// or later.
func (r *restoring) check(ctx context.Context, run *wire.Run) error {
	r.checked = true
	last, err := r.Target.Last(ctx, r.Name, r.number, r.at)
	if err != nil || last == nil {
		return err
	}
	there, base := batchAt(last, r.at-1)
	here, want := batchAt(run, r.at-1)
	if there == nil || here == nil { // the record is gone in one of them
		return nil
	}
	sameBatch := there.Sequence == here.Sequence && there.BaseTime == here.BaseTime && there.Span == here.Span
	if base != want || last.Time != run.Time || !sameBatch {
		return fmt.Errorf("%w: partition %d of stream %s differs at offset %d", ErrOtherRecords, r.number, r.Name, r.at-1)
	}
	return nil
}

// batchAt returns the batch of a run that has an offset, and where it begins. It returns nil if there is none.
func batchAt(run *wire.Run, at uint64) (b *wire.Batch, base uint64) {
	base = run.Base
	for rest := run.Batches; len(rest) > 0 && base <= at; {
		b, err := wire.ParseBatch(rest)
		if err != nil {
			return nil, 0
		}
		if at < base+uint64(b.Span) {
			return &b, base
		}
		base += uint64(b.Span)
		rest = rest[len(b.Bytes):]
	}
	return nil, 0
}
