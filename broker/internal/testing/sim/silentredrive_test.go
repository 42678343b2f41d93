//go:build sim

package sim

import (
	"context"
	"slices"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/client/go/admin"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// A partition that does not answer may have failed jobs. A call that names it must not report that it has none.
func TestRedriveNeedsThePartitionThatItNames(t *testing.T) {
	w := newCluster(t, 3)
	w.awaitNewestFormat()
	w.create(&adminv1.Stream{Name: "a", Partitions: 3, Replicas: 1})
	operator := admin.New(w.connect())
	defer operator.Close()
	w.ok(operator.CreateConsumer(w.ctx, admin.Consumer{Name: "mail", Queue: true, Filters: []string{"a"}}), "create")
	down, asked := w.leader("a"), w.machines[0]
	if asked == down {
		asked = w.machines[1]
	}
	down.kill()
	for number, p := range asked.node().Catalog.State().Stream("a").Partitions {
		partition, want := uint32(number), codes.OK
		if slices.Contains(p.Nodes, uint64(down.id)) {
			want = codes.Unavailable
		}
		w.ok(w.admin(asked, func(ctx context.Context, c *grpc.ClientConn) error {
			_, redrive := adminv1.NewConsumerServiceClient(c).RedriveConsumer(ctx,
				&adminv1.RedriveConsumerRequest{Consumer: "mail", Stream: "a", Partition: &partition})
			_, discard := adminv1.NewQueueServiceClient(c).DiscardFailedJobs(ctx,
				&adminv1.DiscardFailedJobsRequest{Consumer: "mail", Stream: "a", Partition: &partition})
			if status.Code(redrive) != want || status.Code(discard) != want {
				t.Errorf("partition %d: the redrive gets %v, and the discard %v, want %v", number, redrive, discard, want)
			}
			return nil
		}), "admin")
	}
}
