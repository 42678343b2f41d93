//go:build sim

package manage_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
)

func noProblemFor(t *testing.T, n *node.Node, d time.Duration) {
	t.Helper()
	for passed := time.Duration(0); passed < d; passed += time.Second {
		elapse(time.Second)
		for _, f := range Examined(t, n).Why(diagnose.Target{}).Findings {
			if f.Level == diagnose.LevelProblem {
				t.Fatalf("after %s: %s", passed, f.Text())
			}
		}
	}
}

func TestOnlyAMemberThatHangsIsStuck(t *testing.T) {
	for _, queue := range []bool{false, true} {
		t.Run(fmt.Sprint("queue=", queue), func(t *testing.T) {
			n := StartNode(t, t.TempDir())
			st := CreateOn(t, n, catalog.StreamSpec{Name: "orders", Partitions: 40})
			for p := range uint32(40) {
				Connect(t, n).Fill(infoOf(st), p, Values("orders.new", 20, "%d"))
			}
			c, err := client.Connect(t.Context(), n.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			var member interface {
				Pause()
				Resume()
			}
			if queue {
				member, err = c.Queue(t.Context(), "billing", "orders.>")
			} else {
				member, err = c.Consumer(t.Context(), "billing", "orders.>")
			}
			if err != nil {
				t.Fatal(err)
			}
			var hangs atomic.Bool
			var working sync.WaitGroup
			defer working.Wait()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			work := func() error {
				if time.Sleep(2 * time.Second); hangs.Load() {
					<-ctx.Done()
				}
				return nil
			}
			working.Go(func() {
				switch m := member.(type) {
				case *client.Queue:
					_ = m.Each(ctx, func(client.Delivery) error { return work() })
				case *client.Consumer:
					_ = m.Each(ctx, func(client.Record) error { return work() })
				}
			})
			noProblemFor(t, n, 3*time.Minute)
			member.Pause()
			noProblemFor(t, n, 70*time.Second)
			wantFinding(t, n, "consumer-paused", "by its application")
			member.Resume()
			noProblemFor(t, n, 40*time.Second)
			hangs.Store(true)
			elapse(45 * time.Second)
			wantFinding(t, n, "consumer-stuck", "billing is stuck")
		})
	}
}

func TestTemporaryConsumersExpireInSilence(t *testing.T) {
	n := StartNode(t, t.TempDir(), ServeNATS)
	st := CreateOn(t, n, catalog.StreamSpec{Name: "orders"})
	Connect(t, n).Fill(infoOf(st), 0, Values("orders.new", 5, "%d"))
	c := ConnectNATS(t, n, "", nil)
	c.Expect("PONG")
	for _, acks := range []string{"none", "explicit"} {
		c.Ask("$JS.API.CONSUMER.CREATE.orders."+acks,
			fmt.Sprintf(`{"config":{"name":%q,"ack_policy":%[1]q,"inactive_threshold":%d}}`, acks, 5*time.Minute), new(any))
		c.Say(fmt.Sprintf("PUB $JS.API.CONSUMER.MSG.NEXT.orders.%s %s 0\r\n\r\n", acks, c.Inbox))
		c.Message()
	}
	noProblemFor(t, n, 2*time.Minute)
	if all := Examined(t, n).Consumers; len(all) != 2 {
		t.Fatalf("the consumers are %v", all)
	}
}
