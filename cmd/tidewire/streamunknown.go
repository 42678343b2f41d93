package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// unknown is how many partitions have no leader that answers. Nobody else knows where they end.
func unknown(st *client.Stream) (n int) {
	for _, p := range st.Partitions {
		if p.Leader == 0 {
			n++
		}
	}
	return n
}

func recordsOf(st *client.Stream) string { return asKnown(st, prose.Count(st.Records())) }
func bytesOf(st *client.Stream) string   { return asKnown(st, prose.Size(st.Bytes())) }

// asKnown is the sum of something over all partitions, as far as it is known.
func asKnown(st *client.Stream, sum string) string {
	switch n := unknown(st); n {
	case 0:
		return sum
	case len(st.Partitions):
		return "?"
	default:
		return fmt.Sprintf("%s (%s not known)", sum, prose.Plural(n, "partition"))
	}
}

// served is the function served, but fails if a partition that filter selects still has no leader when the time of ctx is over.
func (cn *connection) served(ctx context.Context, cl *client.Client, filter string) ([]client.Stream, error) {
	streams, err := served(ctx, func(ctx context.Context) ([]client.Stream, error) { return cl.StreamsMatching(ctx, filter) })
	if err != nil || !errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return streams, err
	}
	for i := range streams {
		st := &streams[i]
		for j := range st.Partitions {
			if p := &st.Partitions[j]; p.Leader == 0 {
				return nil, cn.whyNotServed(context.WithoutCancel(ctx), cl, st, p)
			}
		}
	}
	return streams, nil
}

// whyNotServed is errNotServed with the nodes that are down, if the admin API tells them.
func (cn *connection) whyNotServed(ctx context.Context, cl *client.Client, st *client.Stream, p *client.Partition) error {
	var down []string
	_ = cn.admin(ctx, "", func(ctx context.Context, s adminv1.StreamServiceClient) error {
		got, err := s.GetStream(ctx, &adminv1.GetStreamRequest{Id: st.ID})
		down = nil
		for _, at := range got.GetStream().GetPartitionStates() {
			for _, r := range at.Replicas {
				if at.Number == p.Number && !r.Reachable {
					down = append(down, strconv.FormatUint(r.Node, 10))
				}
			}
		}
		return err
	})
	switch len(down) {
	case 0:
		return cmp.Or(cl.Unreachable(), errNotServed(st, p))
	case 1:
		return fmt.Errorf("stream %s, partition %d has no leader, because node %s is down: start it", st.Name, p.Number, down[0])
	}
	return fmt.Errorf("stream %s, partition %d has no leader, because nodes %s are down: start them", st.Name, p.Number, strings.Join(down, " and "))
}
