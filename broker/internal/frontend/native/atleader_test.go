package native_test

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
)

// A subscription with AtLeader reads each partition at its leader, also after a transfer and after the leader has stopped. It delivers each
// record once and in order meanwhile.
func TestSubscribeAtLeader(t *testing.T) {
	for _, partitions := range []uint32{1, 3} {
		t.Run(fmt.Sprint("partitions=", partitions), func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), 4*Patience)
			defer cancel()
			nodes := StartCluster(t, 3)
			st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "s", Partitions: partitions})
			c, err := client.Connect(ctx, nodes[0].Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			sub, err := c.Subscribe(ctx, "s", client.FromFirst(), client.AtLeader())
			if err != nil {
				t.Fatal(err)
			}
			next, stop := iter.Pull2(sub.All(ctx))
			defer stop()
			sent := 0
			atLeaders := func() bool {
				sent++
				ack, err := c.Publish(ctx, client.Message{Subject: "s", Key: []byte(strconv.Itoa(sent))})
				if err != nil {
					t.Fatal(err)
				}
				if rec, err, _ := next(); err != nil || rec.Partition != ack.Partition || rec.Offset != ack.Offset {
					t.Fatalf("got offset %d of partition %d, %v; want %v", rec.Offset, rec.Partition, err, ack)
				}
				for number := range partitions {
					key, led := replica.Key{Stream: st.ID, Number: number}, false
					for _, n := range nodes {
						p := n.Replicas.Partitions.All()[key]
						leads, read := p != nil && p.Raft.IsLeader(), n.Server.Subscribed(key)
						if led = led || leads && read; partitions == 1 && read && !leads {
							return false
						}
					}
					if !led {
						return false
					}
				}
				return true
			}
			Eventually(t, "it reads at the first leaders", atLeaders)

			old := LeaderOf(t, nodes, st)
			other := nodes[(slices.Index(nodes, old)+1)%3]
			Eventually(t, "another node leads", func() bool {
				_, err := old.Placer.Transfer(ctx, api.TransferRequest{Stream: st, To: other.Identity.Node})
				return err == nil && LeaderOf(t, nodes, st) == other
			})
			Eventually(t, "it reads at the leaders after a transfer", func() bool { return atLeaders() && LeaderOf(t, nodes, st) == other })

			StopNode(t, other)
			nodes = slices.DeleteFunc(slices.Clone(nodes), func(n *node.Node) bool { return n == other })
			Eventually(t, "it reads at the leaders after a stop", atLeaders)
		})
	}
}
