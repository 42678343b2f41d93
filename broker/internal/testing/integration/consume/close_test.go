package consume_test

import (
	"testing"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
)

// A worker that closes its queue and ends at once is not lost, so the deliveries that it has not answered do not count.
func TestClosedWorkerIsNotLost(t *testing.T) {
	t.Parallel()
	n, ctx := StartNode(t, t.TempDir()), t.Context()
	CreateOn(t, n, catalog.StreamSpec{Name: "jobs"})
	for worker := range 100 {
		c, err := client.Connect(ctx, n.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		if worker == 0 {
			if _, err := c.Publish(ctx, client.Message{Subject: "jobs", Value: []byte("mail")}); err != nil {
				t.Fatal(err)
			}
		}
		q, err := c.Queue(ctx, "workers", "jobs")
		if err != nil {
			t.Fatal(err)
		}
		for d, err := range q.All(ctx) {
			if err != nil || d.Deliveries != 1 {
				t.Errorf("worker %d gets delivery %d, %v", worker, d.Deliveries, err)
			}
			break
		}
		if err := c.Close(); err != nil || t.Failed() {
			t.Fatalf("worker %d closes: %v", worker, err)
		}
	}
}
