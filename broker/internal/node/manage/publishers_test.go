//go:build !sim

package manage_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
)

func TestPublishersOfAllProtocols(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), ServeNATS, func(c *env.Config) { c.KafkaEnabled = true })
	st := CreateOn(t, n, catalog.StreamSpec{Name: "orders", Subjects: []string{"orders"}})
	ProduceTo(t, LogClient(t, n), "orders", "a")
	Publish(t, n, st, Values("orders", 1, "%d")...)
	Browse(t, n).Do("POST", "/v1/publish/orders", "{}")
	nats := ConnectNATS(t, n, "", nil)
	nats.Expect("PONG")
	nats.Ask("orders", "a", new(any))
	kafka, err := kgo.NewClient(kgo.SeedBrokers(n.Addr().String()))
	if err != nil {
		t.Fatal(err)
	}
	defer kafka.Close()
	if err := kafka.ProduceSync(Short(t), &kgo.Record{Topic: "orders", Value: []byte("a")}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	n.Clients.Sample(time.Now())
	var got []string
	for _, p := range n.Clients.Publishers.Of("orders") {
		got = append(got, p.Door)
	}
	if slices.Sort(got); strings.Join(got, " ") != "grpc http kafka native nats" {
		t.Error(got)
	}
}
