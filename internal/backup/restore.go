package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/tidewire/tidewire/internal/backup/archive"
	"github.com/tidewire/tidewire/internal/backup/inflight"
	"github.com/tidewire/tidewire/internal/backup/objects"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// This file restores the records of a stream from a backup. It reads the chunks of each partition in order, and sends
// their runs to the cluster. A run is a sequence of batches with consecutive offsets (wire.Run). An interrupted restore
// resumes at the end of each partition, after it has checked that the last record there is that of the backup.

// requestBytes is about how many bytes of records go to the cluster at a time.
const requestBytes = 1 << 20

// Target is the cluster that gets the records. It waits for as long as the cluster may need, and repeats calls whose
// outcome is unknown.
type Target interface {
	// Restore adds runs to a partition, as the call RestoreRecords of the admin API does, and returns where the
	// partition ends then.
	Restore(ctx context.Context, stream uint64, partition int, runs []byte, end, start uint64) (uint64, error)
	// Last returns the run with the partition's last record below the offset end, or nil if that record is gone.
	Last(ctx context.Context, stream string, partition int, end uint64) (*wire.Run, error)
}

// pipelinedTarget is a Target that takes any request of RestoreRecords, so several calls for a partition can be in
// flight.
type pipelinedTarget interface {
	RestoreRecords(context.Context, *adminv1.RestoreRecordsRequest) (*adminv1.RestoreRecordsResponse, error)
}

// call sends a request to the target. A target that is no pipelinedTarget gets one request at a time: the response that
// call makes for it does not allow the pipe to send ahead.
func (r *Restoration) call(ctx context.Context, q *adminv1.RestoreRecordsRequest) (*adminv1.RestoreRecordsResponse, error) {
	if c, is := r.Target.(pipelinedTarget); is {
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

	ends []uint64 // of the restored partitions; set by Restore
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

// Restore copies the records of one stream, and returns their number. If the new stream already has some of them,
// Restore continues after these, and counts them too.
func (r *Restoration) Restore(ctx context.Context, store objects.Store) (records uint64, err error) {
	if r.Parallel == 0 {
		r.Parallel = 4
	}
	if r.Progress == nil {
		r.Progress = new(Progress)
	}
	jobs := make([]*partitionRestore, len(r.Stream.Partitions))
	window := &inflight.Window{Calls: r.Parallel}
	for n := range jobs {
		jobs[n] = &partitionRestore{
			Restoration: r,
			store:       store,
			window:      window,
			number:      n,
			saved:       &r.Stream.Partitions[n],
			prefix:      partitionPrefix(r.Manifest.Cluster, r.Stream.ID, n),
		}
	}
	err = each(ctx, r.Parallel, jobs, (*partitionRestore).run)
	r.ends = make([]uint64, len(jobs))
	for n, j := range jobs {
		r.ends[n] = j.targetEnd
		records += j.records
	}
	return records, err
}

// partitionRestore is the restoration of one partition.
type partitionRestore struct {
	*Restoration
	store  objects.Store
	window *inflight.Window // limits the calls in flight of all partitions
	pipe   *inflight.Pipe   // sends this partition's requests
	number int              // of the partition
	saved  *Partition       // the partition in the manifest
	prefix string           // of the names of its chunks

	targetEnd     uint64 // the end offset that the target's partition has after the calls in flight
	resumeChecked bool   // the records that the target had before are known to be those of the backup
	request       []byte // the encoded runs for the next request
	requestEnd    uint64 // the offset after the last batch for that request
	records       uint64 // restored so far, including those that the target had before
}

// run restores the partition. It asks the target for its end offset, sends the records from there on, and finally
// sets the start and end offsets.
func (r *partitionRestore) run(ctx context.Context) (err error) {
	r.targetEnd, err = r.setBounds(ctx, 0, 0) // changes nothing, and only returns the end
	if err != nil {
		return err
	}
	r.resumeChecked = r.targetEnd == 0
	r.pipe = r.window.Open(ctx, r.call, r.targetEnd)
	end, err := r.sendChunks(ctx)
	if err := cmp.Or(r.pipe.Close(), err); err != nil {
		return err
	}
	r.targetEnd = r.pipe.End()
	// The target has more records than this restore would give it, so they come from another backup or a later Until.
	if end < r.targetEnd {
		return fmt.Errorf("%w: partition %d of stream %s ends at offset %d, and in the backup at %d",
			ErrOtherRecords, r.number, r.Name, r.targetEnd, end)
	}
	r.targetEnd, err = r.setBounds(ctx, min(r.saved.Start, end), end)
	return err
}

// sendChunks sends the records from r.targetEnd on, and returns where the partition is to end.
func (r *partitionRestore) sendChunks(ctx context.Context) (end uint64, err error) {
	until := uint64(math.MaxInt64) // Unix ms
	if !r.Until.IsZero() {
		until = uint64(max(r.Until.UnixMilli(), 0))
	}
	for i := range r.saved.Chunks {
		c := &r.saved.Chunks[i]
		// The chunk with the target's last record has to be read once, for checkResume.
		alreadyRestored := c.End < r.targetEnd || (c.End == r.targetEnd && r.resumeChecked)
		if alreadyRestored {
			r.count(c.Records)
			continue
		}
		// An incomplete chunk has reached Until. The partition then ends after the last record that was sent.
		if complete, err := r.sendChunk(ctx, c, until); err != nil || !complete {
			return r.targetEnd, err
		}
	}
	return r.saved.End, nil
}

func (r *partitionRestore) count(records uint64) {
	r.records += records
	r.Progress.Done.Add(int64(records))
}

// setBounds sends a request without records, which raises the start and end offsets of the target's partition. It
// returns the end offset.
func (r *partitionRestore) setBounds(ctx context.Context, start, end uint64) (uint64, error) {
	return r.Target.Restore(ctx, r.ID, r.number, nil, end, start)
}

// sendChunk reads a chunk, verifies it, and sends its records from r.targetEnd on. It stops at the first run whose
// time is not before until, in Unix ms; complete is then false.
func (r *partitionRestore) sendChunk(ctx context.Context, c *Chunk, until uint64) (complete bool, err error) {
	p := part{stream: r.Stream.Name, partition: r.number, prefix: r.prefix, chunk: c}
	b, err := p.read(ctx, r.store)
	if err != nil {
		return false, err
	}
	a, err := archive.Open(bytes.NewReader(b), int64(len(b)))
	if err != nil {
		return false, p.fault(err.Error())
	}
	for run, err := range a.Runs(0) { // add only counts the runs that the target has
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

// add appends the batches of a run that the target lacks to the next request. It flushes whenever a request is full,
// so a large run is split.
func (r *partitionRestore) add(ctx context.Context, run *wire.Run) error {
	piece := *run // collects the batches of run that go into the next request
	piece.Batches = nil
	end := run.Base
	for rest := run.Batches; len(rest) > 0; {
		b, err := wire.ParseBatch(rest)
		if err != nil {
			return err
		}
		base := end
		end += uint64(b.Span)
		// This batch reaches the target's end. Compare the target's last record before adding any after it.
		if end >= r.targetEnd && !r.resumeChecked {
			if err := r.checkResume(ctx, run); err != nil {
				return err
			}
		}
		// Batches that the target already has are only counted.
		if end > r.targetEnd {
			if err := r.addBatch(&piece, &b, base); err != nil {
				return err
			}
		}
		r.count(uint64(b.Count))
		rest = rest[len(b.Bytes):]
	}
	r.addPiece(&piece)
	return nil
}

// addBatch appends b, whose first offset is base, to piece. If b does not fit into the request, it first sends the
// request with the batches that piece has so far.
func (r *partitionRestore) addBatch(piece *wire.Run, b *wire.Batch, base uint64) (err error) {
	collected := len(r.request) + len(piece.Batches)
	// An empty request takes the batch in any case, because a single batch can exceed requestBytes.
	if collected > 0 && collected+len(b.Bytes) > requestBytes {
		r.addPiece(piece)
		if err := r.flush(); err != nil {
			return err
		}
		piece.Batches = nil
	}
	if len(piece.Batches) == 0 {
		piece.Base = base
	}
	r.requestEnd = base + uint64(b.Span)
	if r.Rename == nil {
		piece.Batches = append(piece.Batches, b.Bytes...)
		return nil
	}
	piece.Batches, err = wire.AppendRenamed(piece.Batches, b, r.Rename)
	if err != nil {
		return fmt.Errorf("the record at offset %d cannot get the new subject: %w", base, err)
	}
	return nil
}

// addPiece appends piece to the next request, unless it is empty.
func (r *partitionRestore) addPiece(piece *wire.Run) {
	if len(piece.Batches) > 0 {
		r.request = piece.AppendTo(r.request)
	}
}

// flush sends the runs that are collected.
func (r *partitionRestore) flush() error {
	if len(r.request) == 0 {
		return nil
	}
	size := int64(len(r.request))
	q := &adminv1.RestoreRecordsRequest{Id: r.ID, Partition: uint32(r.number), Runs: r.request}
	err := r.pipe.Send(q, r.requestEnd, func(uint64) { r.Progress.Bytes.Add(size) })
	r.targetEnd = r.pipe.End()
	r.request = make([]byte, 0, size) // the pipe owns the old buffer
	return err
}

// checkResume returns ErrOtherRecords if the last record that the target had before differs from that of the backup.
// run is the first run of the backup that ends at r.targetEnd or later.
func (r *partitionRestore) checkResume(ctx context.Context, run *wire.Run) error {
	r.resumeChecked = true
	last, err := r.Target.Last(ctx, r.Name, r.number, r.targetEnd)
	if err != nil || last == nil {
		return err
	}
	inTarget, targetBase := batchAt(last, r.targetEnd-1)
	inBackup, backupBase := batchAt(run, r.targetEnd-1)
	if inTarget == nil || inBackup == nil { // the record is gone in one of them
		return nil
	}
	sameBatch := inTarget.Sequence == inBackup.Sequence &&
		inTarget.BaseTime == inBackup.BaseTime && inTarget.Span == inBackup.Span
	if targetBase != backupBase || last.Time != run.Time || !sameBatch {
		return fmt.Errorf("%w: partition %d of stream %s differs at offset %d",
			ErrOtherRecords, r.number, r.Name, r.targetEnd-1)
	}
	return nil
}

// batchAt returns the batch of a run that contains the offset at, and its first offset. It returns nil if there is none.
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
