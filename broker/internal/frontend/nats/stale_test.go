package nats_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
)

// If the last message of a subject may be lost, the one before does not take its place.
func TestNATSLastMessageMayBeLost(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), ServeNATS, readsDisk)
	st := CreateOn(t, n, catalog.StreamSpec{Name: "orders"})
	Publish(t, n, st, Message{Subject: "orders.a", Value: "older"}, Message{Subject: "orders.a", Value: "newer"}, Message{Subject: "orders.b", Value: "later"})
	p := ReplicaOn(t, n, st)
	if err := p.Raft.Log().Roll(); err != nil {
		t.Fatal(err)
	}
	Harm(t, n, p, "newer")
	c := ConnectNATS(t, n, "", nil)
	c.Expect("PONG")
	publish := func(header string) string {
		head := "NATS/1.0\r\n" + header + "\r\n\r\n"
		c.Say(fmt.Sprintf("HPUB orders.a %s %d %d\r\n%sagain\r\n", c.Inbox, len(head), len(head)+5, head))
		_, text := c.Message()
		return text
	}
	last := func(subject string) string { return get(c, fmt.Sprintf(`{"last_by_subj":%q}`, subject)) }
	for _, step := range [][2]string{
		{last("orders.a"), "no good copy exists"},
		{last("orders.b"), "later"},
		{last("orders.*"), "later"},
		{publish("Nats-Expected-Last-Subject-Sequence: 1"), "no good copy exists"},
		{publish("Nats-Expected-Last-Sequence: 3"), `"seq":4`},
		{last("orders.a"), "again"},
	} {
		if !strings.Contains(step[0], step[1]) {
			t.Errorf("got %q, want %q", step[0], step[1])
		}
	}
}

// A consumer delivers no record that has gone since it read the record ahead.
func TestNATSConsumerDropsWhatItReadAhead(t *testing.T) {
	for _, test := range []struct {
		name  string
		keep  uint32
		erase bool
		want  string
	}{{"expired", 0, false, "order 2"}, {"expired key", 1, false, "DEL"}, {"erased", 0, true, "order 2"}} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			var ahead atomic.Int64
			n := StartNode(t, t.TempDir(), ServeNATS, func(c *env.Config) {
				c.Clock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
			})
			st := CreateOn(t, n, catalog.StreamSpec{Name: "orders", KeepLatest: test.keep})
			writer, err := client.Connect(t.Context(), n.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			defer writer.Close()
			for i, ttl := range []time.Duration{0, time.Hour, 0} {
				if _, err := writer.Publish(t.Context(), client.Message{Subject: fmt.Sprint("orders.", i), Value: fmt.Append(nil, "order ", i), TTL: ttl}); err != nil {
					t.Fatal(err)
				}
			}
			c := billing(t, n)
			c.NextOfBilling()
			if !test.erase {
				ahead.Add(int64(2 * time.Hour))
			} else if _, err := Operator(n).Erase(t.Context(), api.Erase{ID: "a", Stream: st.ID, Subject: "orders.1"}); err != nil {
				t.Fatal(err)
			} else {
				Erased(t, st.ID, n)
			}
			if got := c.NextOfBilling(); !strings.Contains(got, test.want) || strings.Contains(got, "order 1") {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}
