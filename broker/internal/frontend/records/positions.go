package records

import (
	"context"
	"errors"
	"iter"
	"time"

	"google.golang.org/protobuf/proto"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// shortestReport is the shortest interval at which a client can ask for positions.
const shortestReport = 100 * time.Millisecond

var errReportDue = errors.New("it is time to send the positions")

// withPositionReports returns an iterator over the records of a subscription that also adds the subscription's
// positions to f: once at the start, and then at an interval. It adds them between two records, when all records before
// the positions are already in f.
func (s *Service) withPositionReports(
	sub *client.Subscription, interval time.Duration, f *feed,
) func(context.Context) iter.Seq2[client.Record, error] {
	next := make(map[partitionKey]uint64) // for each partition, the offset up to which f.validTimes holds
	readUntilReportDue := func(ctx context.Context, yield func(client.Record, error) bool) (due bool) {
		ctx, cancel := context.WithTimeoutCause(ctx, interval, errReportDue)
		defer cancel()
		for rec, err := range sub.All(ctx) {
			if err == nil {
				id := rec.StreamID()
				next[partitionKey{stream: id, partition: rec.Partition}] = rec.Offset + 1
				f.validTimes[id] = s.ValidTime(id, f.validTimes[id], rec.Stored())
			}
			due = errors.Is(err, errReportDue)
			if due || !yield(rec, err) {
				break
			}
		}
		return due
	}
	return func(ctx context.Context) iter.Seq2[client.Record, error] {
		return func(yield func(client.Record, error) bool) {
			for due := true; due; due = readUntilReportDue(ctx, yield) {
				out := new(logv1.ConsumeStreamResponse)
				for _, p := range sub.Positions() {
					at := partitionKey{stream: p.StreamID, partition: p.Partition}
					if k := f.checks.of(at); k != nil { // an unconfirmed position is reported as the client has saved it
						out.Positions = append(out.Positions, proto.CloneOf(k.saved))
						continue
					}
					// The subscription has passed records that do not match, and their times are unknown.
					if next[at] != p.Offset || f.validTimes[p.StreamID] == nil {
						next[at] = p.Offset
						f.validTimes[p.StreamID] = s.ValidTime(p.StreamID, f.validTimes[p.StreamID], time.Now())
					}
					out.Positions = append(out.Positions, &logv1.Position{
						Stream:           p.Stream,
						StreamId:         p.StreamID,
						Partition:        p.Partition,
						Offset:           p.Offset,
						ValidTime:        f.validTimes[p.StreamID],
						StreamCreateTime: s.CreateTime(p.StreamID),
					})
				}
				f.report(out)
			}
		}
	}
}

// reportDeleted adds a problem to f for each stream in positions that was deleted while the client was away. It returns
// the positions without those of streams that cannot be undeleted any more.
func reportDeleted(state *catalog.State, positions []*logv1.Position, f *feed) (kept []*logv1.Position) {
	reported := make(map[uint64]bool)
	for _, p := range positions {
		st := state.Streams[p.StreamId]
		purged := st == nil && p.StreamId > 0 && p.StreamId < state.NextStream // this node may not know a newer stream yet
		deleted := st != nil && st.Deleted != 0 && (p.Stream == "" || p.Stream == st.Name)
		if (purged || deleted) && !reported[p.StreamId] {
			reported[p.StreamId] = true
			f.addDeletedNotice(p.Stream)
		}
		if !purged {
			kept = append(kept, p)
		}
	}
	return kept
}
