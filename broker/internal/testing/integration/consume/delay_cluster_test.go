//go:build sim || faults

package consume_test

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// A job waits for its delay, and so do the later ones of its key. Others pass it, and a new leader holds it back too.
func TestDelay(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "jobs"})
	leader := LeaderOf(t, nodes, st)
	nodes = slices.DeleteFunc(nodes, func(n *node.Node) bool { return n == leader })
	j := connectJobs(t, nodes[0])
	j.add("a", "a1", time.Hour)
	j.add("a", "a2", 0)
	j.add("b", "b1", 0)
	j.add("b", "b2", time.Hour) // the queue learns of its delay after b1 is done
	j.add("c", "c1", 50*time.Millisecond)
	j.add("c", "c2", -time.Hour)
	j.join()
	j.next("b1").Ack()
	d := j.next("c1")
	if waited := time.Since(d.Stored()); waited < 50*time.Millisecond || d.Deliveries != 1 {
		t.Errorf("delivery %d after %s", d.Deliveries, waited)
	}
	d.Ack()
	j.next("c2").Ack()
	if err := j.queue.Flush(j.ctx); err != nil {
		t.Fatal(err)
	}
	got, err := adminv1.NewConsumerServiceClient(Administer(t, nodes[0]).Conn).GetConsumer(j.ctx, &adminv1.GetConsumerRequest{Consumer: "workers"})
	if c := got.GetConsumer(); err != nil || c.Delayed != 3 || c.Lag.Records != 0 || c.PartitionStates[0].Waiting != 0 || time.Until(c.NextDue.AsTime()) < 50*time.Minute {
		t.Errorf("the queue is %v, %v", c, err)
	}
	if all, err := j.Fetch(j.ctx, "jobs", 0); err != nil || len(all.Records) != 6 {
		t.Errorf("another reader gets %d records, and %v", len(all.Records), err)
	}
	StopNode(t, leader)
	j.add("", "last", 0)
	j.next("last")
}

// The node refuses a delay that it cannot keep. The records that were published at the same time are stored.
func TestDelayRefused(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 2)
	CreateOn(t, nodes[0], catalog.StreamSpec{Name: "jobs", Retention: wire.Retention{MaxAge: time.Hour}})
	j := connectJobs(t, nodes[0])
	header := func(value string) []client.Header {
		return []client.Header{{Name: wire.DelayHeader, Value: []byte(value)}}
	}
	cases := []struct {
		m    client.Message
		want string
	}{
		{client.Message{}, ""},
		{client.Message{Delay: time.Hour - time.Millisecond}, ""},
		{client.Message{Delay: time.Hour}, "retention would delete this record before it is due"},
		{client.Message{Delay: math.MaxInt64}, "retention would delete"},
		{client.Message{Headers: header("0")}, ""},
		{client.Message{Delay: time.Minute, TTL: time.Minute}, "would expire before it is due"},
		{client.Message{Delay: time.Minute, TTL: 2 * time.Minute, Compress: true}, ""},
		{client.Message{Headers: header("10m"), Compress: true}, "not a number of milliseconds"},
		{client.Message{Headers: header("")}, "not a number of milliseconds"},
		{client.Message{Headers: header("10m"), Delay: time.Minute}, ""},
	}
	for i, c := range cases {
		c.m.Subject = "jobs"
		if err := j.PublishAsync(j.ctx, c.m, func(_ client.Ack, err error) {
			if (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
				t.Errorf("message %d: %v, want %q", i, err, c.want)
			}
		}); err != nil {
			t.Fatal(err)
		}
	}
	if err := j.Flush(j.ctx); !errors.Is(err, client.ErrLimit) {
		t.Errorf("Flush: %v", err)
	}
}
