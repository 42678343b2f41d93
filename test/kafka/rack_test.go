package kafka

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

// TestOtherRack reads with librdkafka and client.rack, while the replica in that zone is well, partitioned and stopped.
// The simulator does the same with franz-go, and has a replica that is behind.
func TestOtherRack(t *testing.T) {
	t.Parallel()
	sw := harness.NewSwitch(t)
	c := startCluster(t, harness.ClusterConfig{Switch: sw, Place: func(i int, node *harness.Config) {
		node.Flags = append(node.Flags, "--kafka-rack-reads", "--node-zone", fmt.Sprint("zone-", i+1))
	}}, "")
	bypassSwitch(t, c)
	admin := kadm.NewClient(c.client)
	_, err := admin.CreateTopic(harness.Context(t), 1, 3, nil, "orders")
	must(t, err)
	topics, err := admin.ListTopics(harness.Context(t), "orders")
	must(t, err)
	leader := int(topics["orders"].Partitions[0].Leader)
	follower := leader%3 + 1

	reader := exec.CommandContext(t.Context(), "kcat", "-C", "-E", "-u", "-t", "orders", "-o", "beginning", "-J",
		"-b", strings.Join(c.seeds, ","), "-X", fmt.Sprint("client.rack=zone-", follower))
	out, err := reader.StdoutPipe()
	must(t, err)
	must(t, reader.Start())
	t.Cleanup(func() { _ = reader.Wait() })
	type got struct{ Offset, Broker int }
	var last atomic.Pointer[got]
	go func() {
		for lines, next := bufio.NewScanner(out), 0; lines.Scan(); next++ {
			r := new(got)
			if err := json.Unmarshal(lines.Bytes(), r); err != nil || r.Offset != next {
				t.Errorf("%s (%v), want offset %d", lines.Bytes(), err, next)
			}
			last.Store(r)
		}
	}()
	readsAt := func(broker int) {
		t.Helper()
		first := -1
		await(t, func() error {
			sent, err := c.client.ProduceSync(harness.Context(t), &kgo.Record{Topic: "orders", Value: []byte("x")}).First()
			must(t, err)
			if first < 0 {
				first = int(sent.Offset)
			}
			if r := last.Load(); r == nil || r.Offset < first || r.Broker != broker {
				return fmt.Errorf("the last record is %+v, want one from %d on, from broker %d", r, first, broker)
			}
			return nil
		})
	}
	readsAt(follower)
	sw.Isolate(c.nodes.Nodes[follower-1].Address())
	readsAt(leader)
	sw.Heal()
	readsAt(follower)
	c.nodes.Nodes[follower-1].Stop()
	readsAt(leader)
}
