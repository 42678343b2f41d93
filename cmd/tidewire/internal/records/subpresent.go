package records

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// readPresent fetches and prints the matching records that exist now, or with --last the newest of them. Unless
// --no-follow is given, it then continues with new records.
func (v *sub) readPresent(
	ctx context.Context, cl *client.Client, filter string, start client.Start, write func([]byte, *client.Record) []byte,
) error {
	asking, cancel := v.Request(ctx)
	defer cancel()
	streams, from, err := v.planRead(ctx, asking, cl, filter, start)
	if _, isProblem := errors.AsType[*problem.Error](err); isProblem {
		return err
	}
	if err != nil {
		return &problem.Error{ID: explain.ReadingStopped, What: "cannot read " + filter, Err: err}
	}
	if (v.noFollow || v.until.end > 0) && len(streams) == 0 {
		return &problem.Error{
			ID:   explain.Wire(uint16(wire.CodeUnknownStream)),
			What: "cannot read " + filter,
			Err:  cli.Concerning(fmt.Errorf("no stream captures %s", filter), wire.About{Subject: filter}),
		}
	}
	// Compaction during the read matters only if the command ends with the current records; see fetchPartition.
	isCompacted := func(*client.Stream) bool { return false }
	if v.noFollow && !v.until.given() {
		isCompacted = func(st *client.Stream) bool { return mayBeCompacted(ctx, v.Connection, st) }
	}
	records := fetchStreams(ctx, cl, streams, filter, from, isCompacted, v.needsTombstones())
	if v.last > 0 {
		records = newest(records, int(v.last), v.shortened)
	}
	if v.noFollow {
		v.noteRestoring(ctx, streams)
		return v.read(ctx, filter, records, v.sink(write))
	}
	if v.onePartition() {
		st := &streams[0]
		p := streams[0].Partitions[0]
		if v.until.end > p.HighWatermark && !v.quiet {
			fmt.Fprintf(v.App.Err, "the next record of %s/%d gets offset %s; waiting for offset %s\n",
				st.Name, p.Number, prose.Count(p.HighWatermark), prose.Count(v.until.end-1))
		}
		defer v.WatchLeaders(cl.Unreachable)()
		pages := &pager{cl: cl, stream: st, partition: p.Number, filter: filter, tombstones: new(client.TombstoneCheck)}
		pages.seek(p.HighWatermark)
		return v.read(ctx, filter, concat(records, v.until.polled(ctx, pages)), v.sink(write))
	}
	var ends []client.Position // the subscription begins where the fetched records end
	for i := range streams {
		st := &streams[i]
		for _, p := range st.Partitions {
			ends = append(ends, client.Position{
				Stream:    st.Name,
				StreamID:  st.ID,
				Partition: p.Number,
				Offset:    p.HighWatermark,
			})
		}
	}
	return v.follow(ctx, cl, filter, client.FromPositions(ends), records, write)
}

// startFunc says where to begin reading in a partition.
type startFunc func(st *client.Stream, partition uint32) client.Start

// planRead finds the range that readPresent fetches from each partition. It begins as [from] says, and ends at the
// partition's HighWatermark in streams, which --until may have lowered. asking is ctx with the timeout of one request.
func (v *sub) planRead(
	ctx, asking context.Context, cl *client.Client, filter string, start client.Start,
) (streams []client.Stream, from startFunc, err error) {
	from = func(*client.Stream, uint32) client.Start { return start }
	streams, err = v.servedStreams(asking, cl, filter)
	if err != nil {
		return nil, nil, err
	}
	if v.last > 0 || v.from == "last" {
		from, err = startsOfLast(asking, cl, filter, int(max(v.last, 1)))
		if err != nil {
			return nil, nil, err
		}
		streams, err = v.servedStreams(asking, cl, filter) // again, so that the end offsets include those records
		if err != nil {
			return nil, nil, err
		}
	}
	if offset, parseErr := strconv.ParseUint(v.from, 10, 64); parseErr == nil {
		if err := checkOffset(streams, filter, offset); err != nil {
			return nil, nil, err
		}
		if len(streams) > 0 {
			p := &streams[0].Partitions[0]
			p.LogStart = min(p.LogStart, offset) // so a range that retention has deleted is reported as missing
		}
	}
	if v.until.end > 0 {
		what := fmt.Sprintf("cannot read %s until offset %s", filter, prose.Count(v.until.end-1))
		if err := checkOnePartition(streams, what, "--until a time"); err != nil {
			return nil, nil, err
		}
	}
	return streams, from, v.until.clip(ctx, v.Connection, cl, streams, filter)
}

// needsTombstones reports whether to warn the user if compaction has removed tombstones from the range that is
// read. That matters only if the read continues an earlier one, which a look at the last records or at a single
// offset does not.
func (v *sub) needsTombstones() bool {
	oneOffset := v.until.end > 0 && v.from == strconv.FormatUint(v.until.end-1, 10)
	return v.last == 0 && v.from != "last" && !oneOffset
}

// mayBeCompacted reports whether a stream is compacted. If no node answers, it assumes so.
func mayBeCompacted(ctx context.Context, cn *cli.Connection, st *client.Stream) bool {
	got := cn.Stream(ctx, &adminv1.GetStreamRequest{Id: st.ID})
	return got == nil || got.KeepLatest > 0
}

// listWithLeaders calls list until every partition of its streams has a leader, or ctx ends. Leaders can be missing
// because nodes have just restarted.
func listWithLeaders(
	ctx context.Context, list func(context.Context) ([]client.Stream, error),
) (streams []client.Stream, err error) {
	for {
		next, err := list(ctx)
		if err != nil && streams != nil && ctx.Err() != nil {
			return streams, nil // the previous answer shows which partition has no leader
		}
		streams = next
		if err != nil || !slices.ContainsFunc(streams, lacksLeader) {
			return streams, err
		}
		if !backoff.Sleep(ctx, 100*time.Millisecond) {
			return streams, nil
		}
	}
}

// lacksLeader reports whether a partition of the stream has no leader.
func lacksLeader(st client.Stream) bool {
	return slices.ContainsFunc(st.Partitions, func(p client.Partition) bool { return p.Leader == 0 })
}

// startsOfLast finds where the last n records that filter matches begin in each partition.
func startsOfLast(
	ctx context.Context, cl *client.Client, filter string, n int,
) (startFunc, error) {
	s, err := cl.Subscribe(ctx, filter, client.FromLastN(n), client.Window(1)) // it finds them before it returns
	if err != nil {
		return nil, err
	}
	defer s.Close()
	type partition struct {
		stream uint64
		number uint32
	}
	begins := map[partition]uint64{}
	for _, p := range s.Positions() {
		begins[partition{stream: p.StreamID, number: p.Partition}] = p.Offset
	}
	return func(st *client.Stream, number uint32) client.Start {
		if offset, ok := begins[partition{st.ID, number}]; ok {
			return client.FromOffset(offset)
		}
		return client.FromFirst() // the partition is newer
	}, nil
}

// newest yields the last n of records, ordered by the time at which the broker stored them. The records of one
// partition keep their order. It holds up to 2n records in memory, and of each only what shortened returns.
func newest(
	records iter.Seq2[client.Record, error], n int, shortened func(client.Record) client.Record,
) iter.Seq2[client.Record, error] {
	type timedRecord struct {
		client.Record
		// at is the time for sorting. It never decreases within a partition, even if a clock was set back.
		at time.Time
	}
	return func(yield func(client.Record, error) bool) {
		var kept []timedRecord
		trim := func() {
			slices.SortStableFunc(kept, func(a, b timedRecord) int { return a.at.Compare(b.at) })
			kept = slices.Delete(kept, 0, max(0, len(kept)-n))
		}
		var last timedRecord
		for r, err := range records {
			if err != nil {
				if !yield(r, err) {
					return
				}
				continue
			}
			next := timedRecord{Record: shortened(r).Clone(), at: r.Stored()}
			if r.PartitionID() == last.PartitionID() && next.at.Before(last.at) {
				next.at = last.at
			}
			last = next
			kept = append(kept, next)
			if len(kept) >= 2*n {
				trim()
			}
		}
		trim()
		for _, r := range kept {
			if !yield(r.Record, nil) {
				return
			}
		}
	}
}

// fetchStreams yields the current records of the streams, one partition after the other. It calls isCompacted at most
// once for each stream, and only if needed.
func fetchStreams(
	ctx context.Context, cl *client.Client, streams []client.Stream, filter string,
	from startFunc, isCompacted func(*client.Stream) bool, needsTombstones bool,
) iter.Seq2[client.Record, error] {
	return func(yield func(client.Record, error) bool) {
		for i := range streams {
			st := &streams[i]
			compacted := sync.OnceValue(func() bool { return isCompacted(st) })
			for j := range st.Partitions {
				p := &st.Partitions[j]
				if !fetchPartition(ctx, cl, st, p, filter, from(st, p.Number), compacted, needsTombstones, yield) {
					return
				}
			}
		}
	}
}

// errNotServed returns the error for a partition without a leader.
func errNotServed(st *client.Stream, p *client.Partition) error {
	return fmt.Errorf("stream %s, partition %d is not served at the moment: try again", st.Name, p.Number)
}

// fetchPartition yields the current records of one partition, and reports whether the caller should continue. It
// yields errors as a subscription does, with the offset after the missing records.
//
// In a compacted stream, a new record above the end may replace one below it during the read, which would then lack
// that key. So if records are missing from an answer of such a stream, the end moves to the partition's end at that
// time. A backup does the same.
func fetchPartition(
	ctx context.Context, cl *client.Client, st *client.Stream, p *client.Partition, filter string,
	at client.Start, compacted func() bool, needsTombstones bool, yield func(client.Record, error) bool,
) bool {
	if p.Leader == 0 {
		yield(client.Record{}, errNotServed(st, p))
		return false
	}
	pages := &pager{cl: cl, stream: st, partition: p.Number, filter: filter, at: at, next: p.LogStart}
	if needsTombstones {
		pages.tombstones = new(client.TombstoneCheck)
	}
	for end := p.HighWatermark; pages.next < end; {
		got, more := pages.fetch(ctx, yield)
		if !more {
			return false
		}
		if got == nil {
			continue
		}
		next := pages.next
		hasGaps := next+uint64(len(got.Records)) < got.Next
		if got.HighWatermark > end && hasGaps && compacted() {
			end = got.HighWatermark
		}
		for i := range got.Records {
			r := &got.Records[i]
			if r.Offset >= end {
				return true
			}
			if !yield(*r, nil) {
				return false
			}
		}
		if got.Next <= next && len(got.Records) == 0 {
			yield(client.Record{}, fmt.Errorf("stream %s, partition %d: "+
				"no replica that answers has offsets %d to %d: try again", st.Name, p.Number, next, end-1))
			return false
		}
		pages.seek(got.Next)
	}
	return true
}

// servedStreams lists the streams and partitions that filter and --partition select. It waits for their leaders,
// and fails if one is still missing at the deadline of ctx.
func (v *sub) servedStreams(ctx context.Context, cl *client.Client, filter string) ([]client.Stream, error) {
	streams, err := listWithLeaders(ctx, func(ctx context.Context) ([]client.Stream, error) {
		streams, err := cl.StreamsMatching(ctx, filter)
		if err != nil {
			return nil, err
		}
		return v.partition.narrow(streams, filter)
	})
	if err != nil || !errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return streams, err
	}
	for i := range streams {
		st := &streams[i]
		for j := range st.Partitions {
			if p := &st.Partitions[j]; p.Leader == 0 {
				return nil, whyNotServed(context.WithoutCancel(ctx), v.Connection, cl, st, p)
			}
		}
	}
	return streams, nil
}

// whyNotServed returns the error for a partition without a leader. It names the nodes that are down, if the admin
// API reports them.
func whyNotServed(ctx context.Context, cn *cli.Connection, cl *client.Client, st *client.Stream, p *client.Partition) error {
	var down []string
	for _, at := range cn.Stream(ctx, &adminv1.GetStreamRequest{Id: st.ID}).GetPartitionStates() {
		for _, r := range at.Replicas {
			if at.Number == p.Number && !r.Reachable {
				down = append(down, strconv.FormatUint(r.Node, 10))
			}
		}
	}
	switch len(down) {
	case 0:
		return cmp.Or(cl.Unreachable(), errNotServed(st, p))
	case 1:
		return fmt.Errorf("stream %s, partition %d has no leader, because node %s is down: start it",
			st.Name, p.Number, down[0])
	}
	return fmt.Errorf("stream %s, partition %d has no leader, because nodes %s are down: start them",
		st.Name, p.Number, strings.Join(down, " and "))
}
