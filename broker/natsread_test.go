package broker

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cluster"
)

// A NATS consumer gets the record that it wants, wherever its reader was before.
func TestNATSConsumerSkipsNoRecord(t *testing.T) {
	const create = "$JS.API.CONSUMER.DURABLE.CREATE.orders.billing"
	config := func(filter string) string {
		return `{"stream_name":"orders","config":{"durable_name":"billing","ack_policy":"explicit","filter_subject":"` + filter + `"}}`
	}
	for _, before := range []string{"deleted records", "a read that ends at the record", "another filter"} {
		t.Run(before, func(t *testing.T) {
			t.Parallel()
			n := startNode(t, t.TempDir(), serveNATS)
			st := createOn(t, n, cluster.StreamSpec{Name: "orders"})
			c := connectNATS(t, n, "", nil)
			c.expect("PONG")
			c.ask(create, config("orders.new"), new(natsInfo))
			publish(t, n, st, message{"orders.new", "", "first"})
			if before == "another filter" {
				publish(t, n, st, message{"orders.new", "", "second"})
			}
			if got := c.nextOfBilling(); got != "first" {
				t.Fatalf("got %q", got)
			}
			switch before {
			case "deleted records":
				publish(t, n, st, message{"orders.old", "", "other"})
				deleteBelow(t, n, st.ID, 2)
				publish(t, n, st, message{"orders.new", "", "second"})
			case "a read that ends at the record":
				publish(t, n, st, message{"orders.old", "", strings.Repeat("x", chunkBytes)})
				publish(t, n, st, message{"orders.new", "", "second"})
			default:
				c.ask(create, config("orders.*"), new(natsInfo))
			}
			publish(t, n, st, message{"orders.new", "", "third"})
			if got := c.nextOfBilling(); !strings.HasSuffix(got, "second") {
				t.Errorf("got %q, want second", got)
			}
		})
	}
}
