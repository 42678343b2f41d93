package consume_test

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// The dead letter of a record near the size limit has its origin, and the record can be published again when its own stream no longer has it.
func TestDeadLetterOfLargeRecord(t *testing.T) {
	large := []byte(strings.Repeat("0123456789", (wire.MaxBatch-100)/10))
	for name, m := range map[string]client.Message{
		"value":  {Subject: "jobs", Key: []byte("k"), Value: large, Headers: []client.Header{{Name: "own", Value: []byte("x")}}},
		"header": {Subject: "jobs", Key: []byte("k"), Value: []byte("v"), Headers: []client.Header{{Name: "own", Value: large}}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := StartNode(t, t.TempDir())
			jobs := CreateOn(t, n, catalog.StreamSpec{Name: "jobs"})
			CreateOn(t, n, catalog.StreamSpec{Name: "dead", Partitions: 4})
			ctx, c := goClient(t, n)
			if _, err := c.Publish(ctx, m); err != nil {
				t.Fatal(err)
			}
			q, err := c.Queue(ctx, "workers", "jobs", client.DeadLetter("dead.jobs"))
			if err != nil {
				t.Fatal(err)
			}
			dead, err := c.Subscribe(ctx, "dead.>", client.FromFirst())
			if err != nil {
				t.Fatal(err)
			}
			next := func() client.Delivery {
				t.Helper()
				got, err := q.Fetch(ctx, 1, Patience)
				if len(got) != 1 {
					t.Fatal(err)
				}
				return got[0]
			}
			next().Reject("cannot be read")
			for rec, err := range dead.All(ctx) {
				h := maps.Collect(rec.Headers())
				if origin := fmt.Sprintf("%s/%s %s", h["Tidewire-Stream"], h["Tidewire-Offset"], h["Tidewire-Reason"]); err != nil || origin != "jobs/0 cannot be read" {
					t.Fatalf("the origin is %q, %v", origin, err)
				}
				if !bytes.Equal(rec.Key, m.Key) {
					t.Errorf("part %s has the key %q, so an erasure of the record's key leaves it", h["Tidewire-Part"], rec.Key)
				}
				if string(h["Tidewire-Part"]) == "2/2" {
					break
				}
			}
			DeleteBelow(t, n, jobs.ID, 1)
			for _, want := range []int{1, 0} {
				did, err := n.Consumers.Redrive(ctx, api.Redrive{Consumer: "workers", Filters: []string{"jobs"}, DeadLetter: "dead.jobs", Count: 10})
				if err != nil || did.Published != want {
					t.Fatalf("%+v, %v; want %d published", did, err, want)
				}
			}
			d := next()
			if h := maps.Collect(d.Headers()); !bytes.Equal(d.Key, m.Key) || !bytes.Equal(d.Value, m.Value) || len(h) != 1 || !bytes.Equal(h["own"], m.Headers[0].Value) {
				t.Errorf("the record comes with key %q, %d bytes and %d headers", d.Key, len(d.Value), len(h))
			}
		})
	}
}

// originOf returns the stream, partition, offset and consumer that the headers of a dead letter name.
func originOf(letter *wire.Record) string {
	var origin []string
	for h := range letter.Headers {
		switch string(h.Name) {
		case "Tidewire-Stream", "Tidewire-Partition", "Tidewire-Offset", "Tidewire-Consumer":
			origin = append(origin, string(h.Value))
		}
	}
	return strings.Join(origin, "/")
}

// In a stream that keeps the newest record of each key, the parts of a dead letter have different keys. An erasure of the record's key finds all.
func TestErasureFindsAllPartsOfDeadLetter(t *testing.T) {
	large := []byte(strings.Repeat(Secret, (wire.MaxBatch-100)/len(Secret)))
	for name, m := range map[string]client.Message{
		"value":  {Subject: "jobs", Value: large},
		"header": {Subject: "jobs", Value: []byte("v"), Headers: []client.Header{{Name: "own", Value: large}}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := StartNode(t, t.TempDir())
			jobs := CreateOn(t, n, catalog.StreamSpec{Name: "jobs"})
			dead := CreateOn(t, n, catalog.StreamSpec{Name: "dead", KeepLatest: 1})
			ctx, c := goClient(t, n)
			q, err := c.Queue(ctx, "workers", "jobs", client.DeadLetter("dead.jobs"))
			if err != nil {
				t.Fatal(err)
			}
			for _, key := range []string{"alice", "bob"} {
				m.Key = []byte(key)
				if _, err := c.Publish(ctx, m); err != nil {
					t.Fatal(err)
				}
				got, err := q.Fetch(ctx, 1, Patience)
				if len(got) != 1 {
					t.Fatal(err)
				}
				got[0].Reject("cannot be read")
			}
			Eventually(t, "both dead letters", func() bool { return stateOf(n, jobs.ID, "workers").Floor == 2 })
			if _, err := (n.Jobs).Erase(ctx, api.Erase{ID: "e", Stream: dead.ID, Key: []byte("alice")}); err != nil {
				t.Fatal(err)
			}
			Erased(t, dead.ID, n)
			var left []string
			for offset := range uint64(4) {
				rec, err := ReplicaOn(t, n, dead).Record(offset, 0)
				if err != nil {
					t.Fatal(err)
				}
				if rec != nil {
					left = append(left, originOf(rec))
				}
			}
			if want := []string{"jobs/0/1/workers", "jobs/0/1/workers"}; !slices.Equal(left, want) {
				t.Errorf("these parts are left: %v, want only those of bob: %v", left, want)
			}
		})
	}
}
