package kafka_test

import (
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/latest"
	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestEmptyKeyIsCompactedLikeAnyKey(t *testing.T) {
	n := loneNode(t)
	c := dialRaw(t, n)
	c.create("counts", 1, "cleanup.policy=compact")
	st := n.Catalog.State().Stream("counts")
	p := nodetest.ReplicaOn(t, n, st)
	compactsTo := func(want ...int64) {
		t.Helper()
		nodetest.Eventually(t, "the replaced records are removed", func() bool {
			_, _ = p.Raft.SettleBelow(p.Raft.HighWatermark(), true)
			n.Jobs.CompactOnce(p)
			return slices.Equal(c.offsets("counts"), want)
		})
	}
	nodetest.Publish(t, n, st, nodetest.Message{Subject: "counts", Value: "no key"})
	c.stores("counts", batchOf(keyed("counts", "other"), keyed("", "1"), keyed("", "2")), 1)
	compactsTo(0, 1, 3)
	c.holds("counts", 0, "no key other 2")

	c.stores("counts", batchOf(kmsg.Record{Key: []byte{}}), 4)
	runs, _, err := p.History(nil, "", latest.Page{Count: 1, MaxBytes: 1 << 20})
	if err != nil || len(runs) != 1 || !latest.Deletes(replica.FirstRecord(runs[0].Batches)) {
		t.Fatalf("the key is not deleted: %v, %v", runs, err)
	}

	if err := p.NoteExpiry(); err != nil {
		t.Fatal(err)
	}
	expiring := keyed("", "3")
	expiring.Headers = []kmsg.Header{{Key: wire.TTLHeader, Value: []byte("1")}}
	c.stores("counts", batchOf(expiring), 5)
	nodetest.Eventually(t, "the value is a tombstone of the empty key", func() bool {
		r := c.fetch("counts", 5)[0]
		return r.Value == nil && r.Key != nil
	})
}

// Backups and mirrors copy runs as readers get them.
func TestEmptyKeyIsRestored(t *testing.T) {
	from, to := loneNode(t), loneNode(t)
	source := nodetest.CreateOn(t, from, catalog.StreamSpec{Name: "counts", KeepLatest: 1})
	target := nodetest.CreateOn(t, to, catalog.StreamSpec{Name: "counts", KeepLatest: 1, Restoring: true})
	dialRaw(t, from).stores("counts", batchOf(keyed("", "1")), 0)
	reader := nodetest.ReplicaOn(t, from, source).Reader(0)
	defer reader.Close()
	chunk, err := reader.Next(1, replica.ChunkBytes)
	for run := range chunk.Runs {
		_, err = nodetest.Operator(to).Restore(t.Context(), api.Restore{Stream: target.ID, Runs: run.AppendTo(nil)})
	}
	if err != nil {
		t.Fatal(err)
	}
	runs, _, err := nodetest.ReplicaOn(t, to, target).History(nil, "", latest.Page{Count: 1, MaxBytes: 1 << 20})
	if err != nil || len(runs) != 1 || dialRaw(t, to).fetch("counts", 0)[0].Key == nil {
		t.Fatalf("the copy lacks the empty key: %v, %v", runs, err)
	}
}

func keyed(key, value string) kmsg.Record { return kmsg.Record{Key: []byte(key), Value: []byte(value)} }

func (c *rawClient) offsets(topic string) (all []int64) {
	for _, r := range c.fetch(topic, 0) {
		all = append(all, r.Offset)
	}
	return all
}
