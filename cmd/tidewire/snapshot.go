package main

import (
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/internal/problem"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// snapshot is the state of a cluster at one moment, from which why and top work.
type snapshot struct {
	now       time.Time // by the clock of the node that was asked
	from      string    // the address at which it was asked
	problems  []*adminv1.Problem
	nodes     []*nodeState
	streams   []*streamState
	deleted   []*adminv1.Stream
	consumers []*adminv1.Consumer

	named      map[string]*streamState
	unanswered bool // some partitions did not answer, so consumers may be missing
}

type nodeState struct {
	*adminv1.Member
	activity *adminv1.NodeActivity // nil: the node does not answer, or runs an older version
}

type streamState struct {
	*adminv1.Stream
	activity  *adminv1.StreamActivity
	consumers []*adminv1.Consumer
}

// newSnapshot joins the answers of the admin API. It leaves out a stream that was created or deleted between them.
func newSnapshot(c *adminv1.Cluster, activity *adminv1.GetActivityResponse, streams []*adminv1.Stream, consumers []*adminv1.Consumer) *snapshot {
	s := &snapshot{now: activity.Time.AsTime(), problems: c.ProblemDetails, consumers: consumers, named: make(map[string]*streamState)}
	for _, m := range c.Nodes {
		n := &nodeState{Member: m}
		if i := slices.IndexFunc(activity.Nodes, func(a *adminv1.NodeActivity) bool { return a.Node == m.Id }); i >= 0 {
			n.activity = activity.Nodes[i]
		}
		s.nodes = append(s.nodes, n)
	}
	active := make(map[string]*adminv1.StreamActivity)
	for _, a := range activity.Streams {
		active[a.Name] = a
	}
	for _, st := range streams {
		if st.DeleteTime != nil {
			s.deleted = append(s.deleted, st)
		} else if a := active[st.Name]; a != nil {
			s.named[st.Name] = &streamState{Stream: st, activity: a}
			s.streams = append(s.streams, s.named[st.Name])
		}
	}
	for _, c := range consumers {
		for _, st := range s.streamsOf(c) {
			st.consumers = append(st.consumers, c)
		}
	}
	return s
}

// streamsOf returns the streams that a consumer reads.
func (s *snapshot) streamsOf(c *adminv1.Consumer) (all []*streamState) {
	for _, name := range c.Streams {
		if st := s.named[name]; st != nil {
			all = append(all, st)
		}
	}
	return all
}

// nodesOf returns the nodes with replicas of a stream.
func (s *snapshot) nodesOf(st *streamState) []*nodeState {
	return slices.DeleteFunc(slices.Clone(s.nodes), func(n *nodeState) bool { return !slices.Contains(st.activity.Nodes, n.Id) })
}

// lag is the age of the oldest record that a consumer has not finished.
func (s *snapshot) lag(c *adminv1.Consumer) time.Duration {
	if c.Lag.GetOldest() == nil {
		return 0
	}
	return max(s.now.Sub(c.Lag.Oldest.AsTime()), 0)
}

// addresses returns the addresses of the nodes, those that answer first.
func (s *snapshot) addresses() (all []string) {
	for _, reachable := range []bool{true, false} {
		for _, n := range s.nodes {
			if n.Reachable == reachable {
				all = append(all, n.Address)
			}
		}
	}
	return all
}

// firstSnapshot takes a snapshot at one of the addresses that the user gave. Unlike other commands it asks the admin API first, because a
// node whose disk hangs refuses clients.
func (cn *connection) firstSnapshot(ctx context.Context) (*snapshot, error) {
	if err := cn.checkFlags(); err != nil {
		return nil, err
	}
	cn.remind()
	s, err := cn.snapshot(ctx, hostPorts(cn.address()))
	if err == nil {
		return s, nil
	}
	cl, unconnected := cn.connect(ctx) // says better what is wrong with a connection
	if unconnected == nil {
		_ = cl.Close()
	} else if p, ok := errors.AsType[*problem.Error](unconnected); ok && !errors.Is(p, errAdminPort) {
		if p.ID == explain.NotConnected && p.Todo == "" && unreached(p.Err) {
			p.Todo = "start the node, or correct the address. If the node is part of a cluster, ask another one with --server"
		}
		return nil, p
	}
	failed := adminProblem(explain.NodeRequest, "the state of the cluster is not known", err)
	if p, ok := errors.AsType[*problem.Error](failed); ok && status.Code(err) == codes.Unimplemented {
		p.Todo = "the node runs an older version: use `tidewire cluster status` and `tidewire consumer ls`, or ask another node with --server"
	}
	return nil, failed
}

// unreached reports whether nothing has answered at an address.
func unreached(err error) bool {
	id, _ := causeID(err)
	return id == explain.Refused || id == explain.Unreachable || id == explain.Timeout
}

// snapshot takes a snapshot at the first address that answers. The error is that of the first address.
func (cn *connection) snapshot(ctx context.Context, addresses []string) (s *snapshot, first error) {
	for i, address := range addresses {
		patience := cn.timeout
		if i+1 < len(addresses) {
			patience /= 5 // another node can answer instead of one that hangs
		}
		each, cancel := cn.request(ctx)
		late := time.AfterFunc(patience, cancel)
		err := cn.askAdminAt(each, []string{address}, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
			if err = cn.sameCluster(ctx, conn); err == nil {
				late.Stop()
				s, err = takeSnapshot(ctx, conn)
			}
			return err
		})
		if !late.Stop() && status.Code(err) == codes.Canceled {
			err = status.FromContextError(context.DeadlineExceeded).Err()
		}
		cancel()
		if err == nil {
			s.from = address
			return s, nil
		}
		if first == nil {
			first = err
		}
	}
	return nil, first
}

// activityBytes limits the answer about all streams, which has no pages.
const activityBytes = 256 << 20

// takeSnapshot makes its requests at the same time, because each of them waits for nodes that do not answer.
func takeSnapshot(ctx context.Context, conn *grpc.ClientConn) (*snapshot, error) {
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
		consumers, unanswered, err = listConsumers(ctx, adminv1.NewConsumerServiceClient(conn))
		return err
	})
	if err := g.Wait(); err != nil {
		return nil, err
	}
	s := newSnapshot(cluster.Cluster, activity, streams, consumers)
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
				st, sized = withPartitions(ctx, s, st), sized+1
			}
			all = append(all, st)
		}
		if token = page.NextPageToken; token == "" {
			return all, nil
		}
	}
}
