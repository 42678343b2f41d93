package manage_test

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/logapi"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// intercept makes a call as the console does.
func intercept(t *testing.T, n *node.Node, method string, request any, call func(context.Context) error) error {
	c, other := net.Pipe()
	defer c.Close()
	defer other.Close()
	_, err := n.Manager.Admin.Intercept(t.Context(), c, "", method, request, func(ctx context.Context, _ any) (any, error) { return nil, call(ctx) })
	return err
}

func search(t *testing.T, n *node.Node, q logapi.Search) (found *logapi.Found, err error) {
	err = intercept(t, n, logv1.LogService_Consume_FullMethodName, &q, func(ctx context.Context) (err error) {
		found, err = n.Manager.LogAPI.Search(ctx, &q)
		return err
	})
	return found, err
}

// The pages of a search together have each record that fits once and in order, however early each page ends.
func TestSearch(t *testing.T) {
	t.Parallel()
	var ahead atomic.Int64 // of the node's clock
	n := StartNode(t, t.TempDir(), func(c *env.Config) {
		c.Clock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	})
	if _, err := Operator(n).CreateStream(t.Context(), catalog.StreamSpec{Name: "orders", Partitions: 3}, false); err != nil {
		t.Fatal(err)
	}
	c, err := client.Connect(t.Context(), n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	type stored struct {
		client.Message
		client.Ack
		late bool
	}
	var all []stored
	for _, late := range []bool{false, true} {
		if late {
			ahead.Store(int64(time.Hour))
		}
		for i := range 24 {
			m := client.Message{Subject: "orders.new", Key: fmt.Append(nil, "key", i%7), Value: make([]byte, 20<<10), Headers: []client.Header{{Name: "n"}}}
			if i%11 == 3 {
				m.Subject = "orders.rare"
			}
			if i%5 == 1 {
				copy(m.Value[10<<10:], "needle")
			}
			ack, err := c.Publish(t.Context(), m)
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, stored{m, ack, late})
		}
	}
	one := all[0].Partition
	hasNeedle := func(s stored) bool { return s.Value[10<<10] != 0 }
	for name, c := range map[string]struct {
		logapi.Search
		fits func(stored) bool
	}{
		"all":             {logapi.Search{}, func(stored) bool { return true }},
		"all, backward":   {logapi.Search{Backward: true}, func(stored) bool { return true }},
		"subject":         {logapi.Search{Filter: "*.rare"}, func(s stored) bool { return s.Subject == "orders.rare" }},
		"subject, back":   {logapi.Search{Filter: "*.rare", Backward: true}, func(s stored) bool { return s.Subject == "orders.rare" }},
		"key":             {logapi.Search{Key: []byte("key2")}, func(s stored) bool { return string(s.Key) == "key2" }},
		"key, backward":   {logapi.Search{Key: []byte("key2"), Backward: true}, func(s stored) bool { return string(s.Key) == "key2" }},
		"no such key":     {logapi.Search{Key: []byte("key"), Backward: true}, func(stored) bool { return false }},
		"text":            {logapi.Search{Text: []byte("needle")}, hasNeedle},
		"text, backward":  {logapi.Search{Text: []byte("needle"), Backward: true}, hasNeedle},
		"text and key":    {logapi.Search{Text: []byte("needle"), Key: []byte("key1")}, func(s stored) bool { return hasNeedle(s) && string(s.Key) == "key1" }},
		"no such text":    {logapi.Search{Text: []byte("Needle")}, func(stored) bool { return false }},
		"partition":       {logapi.Search{Partition: &one}, func(s stored) bool { return s.Partition == one }},
		"offset":          {logapi.Search{At: map[uint32]uint64{one: 4}}, func(s stored) bool { return s.Partition == one && s.Offset >= 4 }},
		"after the end":   {logapi.Search{At: map[uint32]uint64{one: 1 << 40}}, func(stored) bool { return false }},
		"time":            {logapi.Search{Time: time.Now().Add(time.Hour / 2)}, func(s stored) bool { return s.late }},
		"time in a while": {logapi.Search{Time: time.Now().Add(2 * time.Hour)}, func(stored) bool { return false }},
	} {
		var want [3][]uint64
		for _, s := range all {
			if c.fits(s) {
				want[s.Partition] = append(want[s.Partition], s.Offset)
			}
		}
		for _, patience := range []time.Duration{0, time.Hour} {
			q := c.Search
			q.Stream, q.Limit, q.SearchTime = "orders", 5, patience
			var got [3][]uint64
			var times []time.Time
			for more := true; more; more = len(q.At) > 0 {
				found, err := search(t, n, q)
				if err != nil || len(found.Hits) > q.Limit || patience > 0 && len(found.Hits) < q.Limit && len(found.Next) > 0 {
					t.Fatalf("%s: %v %v", name, found, err)
				}
				for _, h := range found.Hits {
					if len(h.Value) != 256 || h.ValueBytes != 20<<10 || h.Headers != nil || !bytes.Contains(h.Value, q.Text) {
						t.Fatalf("%s: a preview has %d of %d bytes, and %v", name, len(h.Value), h.ValueBytes, h.Headers)
					}
					got[h.Partition], times = append(got[h.Partition], h.Offset), append(times, h.StoredTime.AsTime())
				}
				q.At = found.Next
			}
			if q.Backward {
				slices.Reverse(times)
				for _, offsets := range got {
					slices.Reverse(offsets)
				}
			}
			if fmt.Sprint(got) != fmt.Sprint(want) || patience > 0 && !slices.IsSortedFunc(times, time.Time.Compare) {
				t.Errorf("%s, with the patience %s:\n got %v\nwant %v\nat %v", name, patience, got, want, times)
			}
		}
	}

	found, err := search(t, n, logapi.Search{Stream: "orders", At: map[uint32]uint64{one: 1}, Limit: 1, Whole: true})
	if err != nil || len(found.Hits) != 1 || found.Hits[0].Offset != 1 || len(found.Hits[0].Value) != 20<<10 || len(found.Hits[0].Headers) != 1 {
		t.Errorf("a whole record: %v", err)
	}
	many := make(map[uint32]uint64)
	for i := range uint32(65) {
		many[i] = 0
	}
	for says, c := range map[string]struct {
		logapi.Search
		code codes.Code
	}{
		"limit":         {logapi.Search{Stream: "orders", Limit: 101}, codes.InvalidArgument},
		"whole":         {logapi.Search{Stream: "orders", Limit: 2, Whole: true}, codes.InvalidArgument},
		"a..b":          {logapi.Search{Stream: "orders", Limit: 1, Filter: "a..b"}, codes.InvalidArgument},
		"at most 64":    {logapi.Search{Stream: "orders", Limit: 1, At: many}, codes.InvalidArgument},
		"there is no 3": {logapi.Search{Stream: "orders", Limit: 1, At: map[uint32]uint64{3: 0}}, codes.NotFound},
		"odrers":        {logapi.Search{Stream: "odrers", Limit: 1}, codes.NotFound},
	} {
		if _, err := search(t, n, c.Search); status.Code(err) != c.code || !strings.Contains(err.Error(), says) {
			t.Errorf("%s: %v", says, err)
		}
	}
}

// A key that changes while a search for the newest records runs is not missed.
func TestSearchFindsKeyThatChanges(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	CreateOn(t, n, catalog.StreamSpec{Name: "users", KeepLatest: 1})
	c, err := client.Connect(t.Context(), n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	put := func(key string) {
		if _, err := c.KV("users").Put(t.Context(), key, make([]byte, 100<<10)); err != nil { // more than the first fetch takes
			t.Error(err)
		}
	}
	put("first")
	put("second")
	found, err := search(t, n, logapi.Search{Stream: "users", Filter: "users", Newest: true, Limit: 10, SearchTime: time.Hour, Wants: func(r *client.Record) bool {
		if string(r.Key) == "first" {
			put("second")
		}
		return true
	}})
	if err != nil || len(found.Hits) != 2 || found.Hits[1].Offset != 2 || len(found.Next) > 0 {
		t.Error(found, err)
	}
}

// A backward search does not read a whole window of large records before it answers. Its pages still have each record.
func TestSearchAmongLargeRecords(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	CreateOn(t, n, catalog.StreamSpec{Name: "files", RecordLimit: wire.MaxRecord})
	c, err := client.Connect(t.Context(), n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	const large = wire.MaxBatch + 1
	for _, size := range []int{1, large, 1, large, large, large, 1} {
		if _, err := c.Publish(t.Context(), client.Message{Subject: "files", Value: make([]byte, size)}); err != nil {
			t.Fatal(err)
		}
	}
	var pages [][]uint64
	for q := (logapi.Search{Stream: "files", Backward: true, Limit: 50}); len(pages) == 0 || len(q.At) > 0; {
		found, err := search(t, n, q)
		if err != nil {
			t.Fatal(err)
		}
		var page []uint64
		for _, h := range found.Hits {
			page = append(page, h.Offset)
		}
		pages, q.At = append(pages, page), found.Next
	}
	if len(pages[0]) != 1 || !slices.Equal(slices.Concat(pages...), []uint64{6, 5, 4, 3, 2, 1, 0}) {
		t.Errorf("the pages are %v", pages)
	}
}

// A search that is out of time does not read a large record in each of many partitions.
func TestSearchLeavesPartitionsWithLargeRecordsToLaterPages(t *testing.T) {
	t.Parallel()
	const partitions = 10 // more than a search reads at a time
	n := StartNode(t, t.TempDir())
	CreateOn(t, n, catalog.StreamSpec{Name: "files", Partitions: partitions, RecordLimit: wire.MaxRecord})
	c, err := client.Connect(t.Context(), n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for i := range uint32(partitions) {
		if _, err := c.Publish(t.Context(), client.Message{Subject: "files", Placement: client.ToPartition(i), Value: make([]byte, wire.MaxBatch+1)}); err != nil {
			t.Fatal(err)
		}
	}
	for _, backward := range []bool{false, true} {
		hits, pages := 0, 0
		for q := (logapi.Search{Stream: "files", Backward: backward, Limit: 50}); pages == 0 || len(q.At) > 0; pages++ {
			found, err := search(t, n, q)
			if err != nil {
				t.Fatal(err)
			}
			hits, q.At = hits+len(found.Hits), found.Next
		}
		if hits != partitions || pages < 2 {
			t.Errorf("backward %v: %d hits in %d pages", backward, hits, pages)
		}
	}
}
