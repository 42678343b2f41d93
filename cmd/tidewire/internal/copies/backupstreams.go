package copies

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/streamops"
	"github.com/tidewire/tidewire/internal/backup"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// listForBackup returns all streams that the user may see, as a majority confirms them, and the names of those to back
// up. named has the values of --stream. The result names is empty for a backup of the entire cluster. If the user may
// see only some streams, it is as if the user had named these.
func listForBackup(
	ctx context.Context, cn *cli.Connection, named []string, note func(string),
) (all []*adminv1.Stream, names []string, err error) {
	var partial bool
	err = cn.Admin(ctx, "the streams cannot be listed",
		func(ctx context.Context, s adminv1.StreamServiceClient) (err error) {
			all, partial, err = cli.ListStreams(ctx, s, &adminv1.ListStreamsRequest{Confirmed: true})
			return err
		})
	if err != nil {
		return nil, nil, err
	}
	for _, name := range named {
		if !slices.ContainsFunc(all, func(st *adminv1.Stream) bool { return st.Name == name }) {
			return nil, nil, streamops.NoStream(ctx, cn, "there is no new backup", name, client.ErrUnknownStream)
		}
	}
	switch {
	case len(named) > 0 || !partial:
		return all, named, nil
	case len(all) == 0:
		return nil, nil, &client.Error{
			Code:    wire.CodeDenied,
			Message: "you may read none of the streams: an administrator can give the permission with `tidewire acl allow`",
		}
	}
	note("the cluster has more streams, which you may not read: the backup lacks them")
	for _, st := range all {
		names = append(names, st.Name)
	}
	return all, names, nil
}

// describeStreams describes the named streams for a backup, or all of them if names is empty. Each partition gets its
// mark: the high watermark at this time, up to which the backup copies it. A majority confirms each mark, because a
// node that lags, or a leader that has just been elected, may report too low an offset.
func describeStreams(
	ctx context.Context, cn *cli.Connection, cl *client.Client, all []*adminv1.Stream, names []string, note func(string),
) (out []backup.Stream, err error) {
	out = make([]backup.Stream, len(all))
	marking, ctx := errgroup.WithContext(ctx)
	marking.SetLimit(8)
	for i, st := range all {
		switch {
		case len(names) > 0 && !slices.Contains(names, st.Name): // not chosen
		case st.Restoring && st.Mirror == nil:
			note(fmt.Sprintf("stream %s is left out: it is being restored", st.Name))
		default:
			marking.Go(func() (err error) {
				out[i] = backup.Stream{
					ID:         st.Id,
					Name:       st.Name,
					Subjects:   st.Subjects,
					Former:     st.FormerSubjects,
					KeepLatest: st.KeepLatest,
					Consumed:   st.RemovesFinished != "",
				}
				out[i].Settings, err = protojson.Marshal(st)
				if err != nil {
					return err
				}
				out[i].Partitions, err = fetchMarks(ctx, cn, cl, st)
				if errors.Is(err, client.ErrUnknownStream) {
					note(fmt.Sprintf("stream %s was deleted while the backup ran: it is left out", st.Name))
					return nil
				}
				return err
			})
		}
	}
	err = marking.Wait()
	// The streams that were left out have no partitions.
	return slices.DeleteFunc(out, func(st backup.Stream) bool { return st.Partitions == nil }), err
}

// marksRefresher returns the function for backup.Creation.Marks. streams is the result of describeStreams.
//
// A NATS work queue or interest stream (Consumed) removes acked records while the backup runs. The function fetches new
// marks for all streams if the removal count of such a stream has changed since its last call. Otherwise it returns
// nil.
func marksRefresher(
	cn *cli.Connection, cl *client.Client, all []*adminv1.Stream, names []string, streams []backup.Stream, note func(string),
) func(context.Context) (map[uint64][]backup.Partition, error) {
	consumed := slices.DeleteFunc(slices.Clone(streams), func(st backup.Stream) bool { return !st.Consumed })
	for i := range consumed {
		// Begin with the count that was saved with the consumers, because it is older than the first marks.
		consumed[i].Removals = consumed[i].Partitions[0].Removals
	}
	sameRemovals := func(a, b backup.Stream) bool { return a.Removals == b.Removals }
	return func(ctx context.Context) (map[uint64][]backup.Partition, error) {
		before := slices.Clone(consumed)
		err := fetchRemovalCounts(ctx, cn, consumed)
		if err != nil || slices.EqualFunc(before, consumed, sameRemovals) {
			return nil, err
		}
		now, err := describeStreams(ctx, cn, cl, all, names, note)
		marks := make(map[uint64][]backup.Partition)
		for _, st := range now {
			marks[st.ID] = st.Partitions
		}
		return marks, err
	}
}

// compactedLister returns the function for backup.Creation.Compacted, which lists the IDs of the compacted streams.
func compactedLister(cn *cli.Connection) func(context.Context) ([]uint64, error) {
	return func(ctx context.Context) (ids []uint64, err error) {
		all, _, err := listForBackup(ctx, cn, nil, func(string) {})
		for _, st := range all {
			if st.KeepLatest > 0 {
				ids = append(ids, st.Id)
			}
		}
		return ids, err
	}
}

// fetchMarks asks the leaders of a stream where its partitions start and end. It waits for elections. If the stream was
// deleted or recreated, the error is client.ErrUnknownStream.
func fetchMarks(
	ctx context.Context, cn *cli.Connection, cl *client.Client, want *adminv1.Stream,
) (marks []backup.Partition, err error) {
	began := time.Now()
	for {
		asking, cancel := cn.Request(ctx)
		st, err := cl.Stream(asking, want.Name)
		cancel()
		leaderless := slices.IndexFunc(st.Partitions, func(p client.Partition) bool { return p.Leader == 0 })
		recreated := st.ID > want.Id
		switch {
		case errors.Is(err, client.ErrUnknownStream), recreated:
			return nil, client.ErrUnknownStream
		case leaderless >= 0:
			err = fmt.Errorf("stream %s, partition %d has no leader: are most of its replicas running?", st.Name, leaderless)
			if why := cl.Unreachable(); why != nil {
				err = why
			}
		case err != nil: // try again
		case st.ID != want.Id || len(st.Partitions) < int(want.Partitions):
			err = fmt.Errorf("the node that answers does not know all partitions of stream %s yet", st.Name)
		default:
			// Leave out partitions that were added since: they have no record from before the backup began.
			for _, p := range st.Partitions[:want.Partitions] {
				marks = append(marks, backup.Partition{Start: p.LogStart, End: p.HighWatermark, Skipped: p.Skipped})
			}
			return marks, nil
		}
		if time.Since(began) > max(cn.Timeout, 10*time.Second) {
			return nil, err
		}
		if !backoff.Sleep(ctx, 200*time.Millisecond) {
			return nil, ctx.Err()
		}
	}
}

// fetchRemovalCounts sets the field Removals of each stream: a number that changes when NATS clients remove single
// records. It asks for several at once, because each call may wait for a replica that does not answer.
func fetchRemovalCounts(ctx context.Context, cn *cli.Connection, streams []backup.Stream) error {
	for some := range slices.Chunk(streams, 16) {
		if err := cn.Admin(ctx, "it is not known which streams have removed records",
			func(ctx context.Context, s adminv1.StreamServiceClient) error {
				var asking errgroup.Group
				for i := range some {
					asking.Go(func() error {
						got, err := s.ListErasures(ctx, &adminv1.ListErasuresRequest{Name: some[i].Name, RemovalsOnly: true})
						if status.Code(err) == codes.NotFound { // the backup leaves out a deleted stream
							return nil
						}
						some[i].Removals = got.GetRemovals()
						return err
					})
				}
				return asking.Wait()
			}); err != nil {
			return err
		}
	}
	return nil
}
