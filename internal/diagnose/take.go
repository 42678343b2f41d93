package diagnose

import (
	"context"
	"fmt"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// activityBytes limits the answer about all streams, which has no pages.
const activityBytes = 256 << 20

// Take makes its requests at the same time, because each of them waits for nodes that do not answer.
func Take(ctx context.Context, conn *grpc.ClientConn) (*Snapshot, error) {
	var (
		cluster    *adminv1.GetClusterResponse
		activity   *adminv1.GetActivityResponse
		streams    []*adminv1.Stream
		consumers  []*adminv1.Consumer
		unanswered []string
	)
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() (err error) {
		cluster, err = adminv1.NewClusterServiceClient(conn).GetCluster(ctx, &adminv1.GetClusterRequest{})
		return err
	})
	g.Go(func() (err error) {
		activity, err = adminv1.NewClusterServiceClient(conn).GetActivity(ctx, &adminv1.GetActivityRequest{}, grpc.MaxCallRecvMsgSize(activityBytes))
		return err
	})
	g.Go(func() (err error) {
		streams, err = listStreams(ctx, adminv1.NewStreamServiceClient(conn))
		return err
	})
	g.Go(func() (err error) {
		consumers, unanswered, err = ListConsumers(ctx, adminv1.NewConsumerServiceClient(conn))
		return err
	})
	if err := g.Wait(); err != nil {
		return nil, err
	}
	s := NewSnapshot(cluster.Cluster, activity, streams, consumers)
	s.unanswered = len(unanswered) > 0
	return s, nil
}

// listStreams returns all streams without their partitions, and the deleted ones with their size.
func listStreams(ctx context.Context, s adminv1.StreamServiceClient) (all []*adminv1.Stream, err error) {
	const mostSized = 10 // each takes a request
	sized := 0
	for token := ""; ; {
		page, err := s.ListStreams(ctx, &adminv1.ListStreamsRequest{PageSize: 1000, PageToken: token, ShowDeleted: true})
		if err != nil {
			return nil, err
		}
		for _, st := range page.Streams {
			if st.DeleteTime != nil && sized < mostSized {
				st, sized = WithPartitions(ctx, s, st), sized+1
			}
			all = append(all, st)
		}
		if token = page.NextPageToken; token == "" {
			return all, nil
		}
	}
}

// ListConsumers returns all consumers, and the names of the partitions that did not answer.
func ListConsumers(ctx context.Context, s adminv1.ConsumerServiceClient) (all []*adminv1.Consumer, unanswered []string, err error) {
	known := make(map[string]bool)
	for token := ""; ; {
		page, err := s.ListConsumers(ctx, &adminv1.ListConsumersRequest{PageSize: 1000, PageToken: token})
		if err != nil {
			return nil, nil, err
		}
		all = append(all, page.Consumers...)
		for _, u := range page.Unanswered {
			for _, partition := range u.Partitions {
				if name := fmt.Sprintf("%s/%d", u.Stream, partition); !known[name] {
					known[name], unanswered = true, append(unanswered, name)
				}
			}
		}
		if token = page.NextPageToken; token == "" {
			return all, unanswered, nil
		}
	}
}

// WithPartitions asks for the state of st's partitions, which answers to changes do not have.
func WithPartitions(ctx context.Context, s adminv1.StreamServiceClient, st *adminv1.Stream) *adminv1.Stream {
	got, err := s.GetStream(ctx, &adminv1.GetStreamRequest{Id: st.Id})
	if err != nil {
		return st // the change is made all the same
	}
	return got.Stream
}
