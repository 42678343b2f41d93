//go:build sim

package sim

import (
	"context"
	"slices"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// While two members are away, new records get the offsets that they have processed.
func TestMembersSkipNothingAfterARestore(t *testing.T) {
	w := newCluster(t, 1)
	w.create(&adminv1.Stream{Name: "a"})
	c := w.connect()
	q := must(c.Queue(w.ctx, "workers", "a.>"))
	restore := w.backUpFiles()
	group := must(c.Consumer(w.ctx, "live", "a.>", client.FromNext(), client.ExpireAfter(time.Hour)))
	read := func() (keys []string) {
		ctx, cancel := context.WithTimeout(w.ctx, 10*time.Second)
		defer cancel()
		_ = group.Each(ctx, func(r client.Record) error { keys = append(keys, string(r.Key)); return nil })
		return keys
	}
	publish := func(c *client.Client, keys string) {
		for range 2 {
			must(c.Publish(w.ctx, client.Message{Subject: "a.job"}))
		}
		w.publishRegions(c, keys)
	}
	publish(c, "")
	read()
	jobs := must(q.Fetch(w.ctx, 2, time.Minute))
	w.cutClients(20 * time.Second)
	for _, job := range jobs {
		job.Ack()
	}
	restore()
	publish(w.connect(), "eu1")
	if jobs = must(q.Fetch(w.ctx, 3, time.Minute)); len(jobs) != 3 {
		t.Errorf("the worker gets %d of 3 new jobs", len(jobs))
	}
	if keys := read(); !slices.Equal(keys, []string{"", "", "eu1"}) {
		t.Errorf("the group gets the keys %q, want all 3 new records", keys)
	}
}
