// Package impact says what a change of a stream deletes or endangers, before it is made. The command line and the
// console both warn with it.
package impact

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/fieldmaskpb"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Loss estimates how much new limits delete from a stream. Retention deletes whole segments, so it deletes at most this
// much.
type Loss struct {
	records, bytes uint64
	total          uint64   // all records in the partitions that answer
	totalAtMost    bool     // that total is only an upper limit
	parts          []string // a line for each partition that loses records or does not answer
	unknown        bool     // at least one partition does not answer
	queues         []string // a line for each queue that loses records before they are due
}

// Lowers reports whether next lowers a limit that mask names.
func Lowers(mask *fieldmaskpb.FieldMask, old, next *adminv1.Retention) bool {
	less := func(old, next uint64) bool { return next != 0 && (old == 0 || next < old) }
	for _, path := range mask.GetPaths() {
		switch path {
		case "retention.max_age":
			if less(uint64(old.GetMaxAge().AsDuration()), uint64(next.GetMaxAge().AsDuration())) {
				return true
			}
		case "retention.max_bytes":
			if less(old.GetMaxBytes(), next.GetMaxBytes()) {
				return true
			}
		case "retention.max_records":
			if less(old.GetMaxRecords(), next.GetMaxRecords()) {
				return true
			}
		}
	}
	return false
}

// Estimate estimates how much the limits in keep delete from a stream.
func Estimate(ctx context.Context, cl *client.Client, st *adminv1.Stream, keep *adminv1.Retention) (out Loss) {
	if st.KeepsWhenFull {
		keep = &adminv1.Retention{MaxAge: keep.MaxAge}
	}
	// The node that has described st may lag, so ask again. After an error, no partition is known.
	confirmed, _ := cl.Stream(ctx, st.Name)
	for i, described := range st.PartitionStates {
		p := &adminv1.Partition{
			Number:        described.Number,
			ArchivedBytes: described.ArchivedBytes,
			SkippedRanges: described.SkippedRanges,
		}
		if confirmed.ID == st.Id && i < len(confirmed.Partitions) {
			at := confirmed.Partitions[i]
			p.Leader = at.Leader
			p.StartOffset = at.LogStart
			p.HighWatermark = at.HighWatermark
			p.Bytes = at.Bytes
			p.SkippedOffsets = at.Skipped
		}
		young := p.StartOffset
		var err error
		if keep.MaxAge != nil && p.Leader != 0 {
			young, err = firstSince(ctx, cl, st.Name, p.Number, time.Now().Add(-keep.MaxAge.AsDuration()))
		}
		if err != nil || p.Leader == 0 {
			out.unknown = true
			out.parts = append(out.parts, fmt.Sprintf("partition %d: not known, because it does not answer", p.Number))
			continue
		}
		records, bytes := overLimits(p, keep, young)
		out.total += recordsOf(p)
		if !described.RecordsExact && recordsOf(p) > 0 {
			out.totalAtMost = true
		}
		out.records += records
		out.bytes += bytes
		if records > 0 {
			out.parts = append(out.parts, fmt.Sprintf("partition %d: about %s of %s (%s)", p.Number, prose.Count(records),
				prose.AtMost(!described.RecordsExact, prose.Plural(recordsOf(p), "record")), prose.Size(bytes)))
		}
	}
	return out
}

func recordsOf(p *adminv1.Partition) uint64 {
	return p.HighWatermark - p.StartOffset - p.SkippedOffsets
}

// firstSince returns the offset of the first record stored after since. If there is none, it returns the offset that
// the next record will get.
func firstSince(
	ctx context.Context, cl *client.Client, stream string, partition uint32, since time.Time,
) (uint64, error) {
	got, err := cl.Fetch(ctx, stream, partition, client.FromTime(since), client.MaxBytes(1))
	if err != nil {
		return 0, err
	}
	if len(got.Records) > 0 {
		return got.Records[0].Offset, nil
	}
	return got.Next, nil
}

// overLimits estimates how many records and bytes of p exceed the limits in keep. young is the offset of the first
// record within the age limit.
func overLimits(p *adminv1.Partition, keep *adminv1.Retention, young uint64) (records, bytes uint64) {
	held := recordsOf(p)
	total := p.Bytes + p.ArchivedBytes
	records = min(offsets.SkippedOf(p.SkippedRanges).Records(p.StartOffset, young), held)
	if keep.MaxRecords > 0 && held > keep.MaxRecords {
		records = max(records, held-keep.MaxRecords)
	}
	if keep.MaxBytes > 0 && total > keep.MaxBytes {
		records = max(records, uint64(float64(held)*float64(total-keep.MaxBytes)/float64(total)))
	}
	if held > 0 {
		bytes = uint64(float64(total) * float64(records) / float64(held))
	}
	return records, bytes
}

// AddQueues adds the delayed records of queues that keep would delete before they are due. list is ListConsumers of the
// admin API. Queues that the caller may not see are left out.
func (l *Loss) AddQueues(
	stream string, keep *adminv1.Retention,
	list func(*adminv1.ListConsumersRequest) (*adminv1.ListConsumersResponse, error),
) {
	r := &adminv1.ListConsumersRequest{Stream: stream, PageSize: 1000}
	more := keep.GetMaxAge().AsDuration() > 0
	for more {
		page, _ := list(r) // errors are ignored, because Estimate reports the partitions that do not answer
		for _, c := range page.GetConsumers() {
			if longest := c.LongestDelay.AsDuration(); longest >= keep.MaxAge.AsDuration() {
				l.queues = append(l.queues, fmt.Sprintf(
					"queue %s loses records before they are due: it has delays of up to %s",
					c.Name, prose.Duration(longest)))
			}
		}
		r.PageToken = page.GetNextPageToken()
		more = r.PageToken != ""
	}
}

// Nothing reports whether the limits certainly delete no record now, and no delayed record before it is due.
func (l *Loss) Nothing() bool { return l.records == 0 && !l.unknown && len(l.queues) == 0 }

// maxListedPartitions is how many partitions Text lists.
const maxListedPartitions = 10

// Text describes the loss, with one line for each partition.
func (l *Loss) Text(stream string) string {
	var b strings.Builder
	if l.records == 0 {
		fmt.Fprintf(&b, "the new limits may permanently delete records from stream %s\n", stream)
	} else {
		fmt.Fprintf(&b,
			"the new limits permanently delete about %s of %s (%s) from stream %s (an estimate: "+
				"retention deletes entire segments)\n",
			prose.Count(l.records), prose.AtMost(l.totalAtMost, prose.Plural(l.total, "record")), prose.Size(l.bytes),
			stream)
	}
	for _, part := range slices.Concat(l.queues, l.parts[:min(len(l.parts), maxListedPartitions)]) {
		fmt.Fprintf(&b, "  %s\n", part)
	}
	if more := len(l.parts) - maxListedPartitions; more > 0 {
		fmt.Fprintf(&b, "  and %s more\n", prose.Plural(more, "partition"))
	}
	return b.String()
}
