//go:build sim || faults

package consume_test

import (
	"errors"
	"fmt"
	"iter"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// agingBucket is a bucket on three nodes whose clocks a test can advance.
type agingBucket struct {
	t     *testing.T
	nodes []*node.Node
	st    *catalog.Stream
	c     *client.Client
	ahead atomic.Int64
}

func newAgingBucket(t *testing.T) *agingBucket {
	b := &agingBucket{t: t}
	b.nodes = StartCluster(t, 3, func(c *env.Config) {
		c.SegmentBytes = 64 << 10
		c.Clock = func() time.Time { return time.Now().Add(time.Duration(b.ahead.Load())) }
		c.ClockSettle = time.Second
	})
	b.st = CreateOn(t, b.nodes[0], catalog.StreamSpec{Name: "users", KeepLatest: 1})
	var err error
	b.c, err = client.Connect(t.Context(), b.nodes[0].Address+","+b.nodes[1].Address+","+b.nodes[2].Address)
	b.must(err)
	t.Cleanup(func() { b.c.Close() })
	b.put("first")
	b.put("gone")
	return b
}

func (b *agingBucket) must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

func (b *agingBucket) put(key string) {
	b.t.Helper()
	_, err := b.c.KV("users").Put(Short(b.t), key, []byte(strings.Repeat("v", 20<<10)))
	b.must(err)
}

// dropTombstone deletes the key "gone" at offset 12, and has all replicas drop that tombstone. The last key is "last".
func (b *agingBucket) dropTombstone() {
	for i := range 10 {
		b.put(fmt.Sprint("stays-", i))
	}
	for i := range 40 { // compaction rewrites a segment if half of its records can go
		b.must(b.c.KV("users").Delete(Short(b.t), "gone"+strings.Repeat("-", i)))
	}
	for range 20 {
		b.put("filler")
	}
	b.ahead.Add(int64(25 * time.Hour))
	b.put("last")
	for _, n := range b.nodes {
		p := ReplicaOn(b.t, n, b.st)
		Eventually(b.t, "the tombstone is dropped", func() bool {
			n.Jobs.CompactOnce(p)
			return p.DropsTombstones()
		})
	}
}

// noticesUntil counts the errors about tombstones until a key arrives.
func (b *agingBucket) noticesUntil(key string, keys iter.Seq2[string, error]) (notices int) {
	b.t.Helper()
	for got, err := range keys {
		if e, ok := errors.AsType[*client.Error](err); ok && errors.Is(err, client.ErrOffsetRange) && e.Detail == wire.DetailTombstonesGone {
			notices++
			continue
		}
		if b.must(err); got == key {
			break
		}
	}
	return notices
}

func keysOf(records iter.Seq2[client.Record, error]) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for r, err := range records {
			if !yield(string(r.Key), err) {
				return
			}
		}
	}
}

// member reads as a member of a group or a queue, until it has processed a key.
func (b *agingBucket) member(kind wire.ConsumerKind, name, until string) (notices int) {
	b.t.Helper()
	ctx := Short(b.t)
	if kind == wire.KindPositions {
		group, err := b.c.Consumer(ctx, name, "users", client.FromFirst())
		b.must(err)
		notices = b.noticesUntil(until, keysOf(group.All(ctx)))
		b.must(errors.Join(group.CommitAll(ctx), group.Close()))
		return notices
	}
	queue, err := b.c.Queue(ctx, name, "users", client.FromFirst())
	b.must(err)
	notices = b.noticesUntil(until, func(yield func(string, error) bool) {
		for d, err := range queue.All(ctx) {
			if err == nil {
				d.Ack()
			}
			if !yield(string(d.Key), err) {
				return
			}
		}
	})
	b.must(errors.Join(queue.Flush(ctx), queue.Close()))
	return notices
}

func TestConsumerIsToldOfMissedTombstones(t *testing.T) {
	b := newAgingBucket(t)
	kinds := map[string]wire.ConsumerKind{"group": wire.KindPositions, "queue": wire.KindQueue}
	for name, kind := range kinds {
		b.member(kind, "old-"+name, "gone")
	}
	b.dropTombstone()
	for name, kind := range kinds {
		if got := b.member(kind, "old-"+name, "stays-1") + b.member(kind, "old-"+name, "stays-3"); got != 1 {
			t.Errorf("the %s with the deleted value is told %d times, want once", name, got)
		}
		if got := b.member(kind, "new-"+name, "stays-1") + b.member(kind, "new-"+name, "stays-3"); got != 0 {
			t.Errorf("a %s that reads from the start is told %d times", name, got)
		}
	}
	StopNode(t, LeaderOf(t, b.nodes, b.st))
	for name, kind := range kinds {
		if got := b.member(kind, "new-"+name, "last"); got != 0 {
			t.Errorf("a new leader tells the %s that reads from the start %d times", name, got)
		}
	}
}

func TestReaderIsToldOfMissedTombstones(t *testing.T) {
	b := newAgingBucket(t)
	b.dropTombstone()
	fetched := func(at client.Start) iter.Seq2[client.Record, error] {
		return func(yield func(client.Record, error) bool) {
			for check := new(client.TombstoneCheck); ; {
				page, err := b.c.Fetch(Short(t), "users", 0, at, client.MaxBytes(1), check)
				if err != nil {
					yield(client.Record{}, err)
					continue
				}
				for _, r := range page.Records {
					if !yield(r, nil) {
						return
					}
				}
				at = client.FromOffset(page.Next)
			}
		}
	}
	for offset, want := range map[uint64]int{0: 0, 2: 1, 52: 0} {
		sub, err := b.c.Subscribe(Short(t), "users", client.FromOffset(offset))
		b.must(err)
		if got := b.noticesUntil("last", keysOf(sub.All(Short(t)))); got != want {
			t.Errorf("a subscription from offset %d is told %d times, want %d", offset, got, want)
		}
		if got := b.noticesUntil("last", keysOf(fetched(client.FromOffset(offset)))); got != want {
			t.Errorf("fetches from offset %d are told %d times, want %d", offset, got, want)
		}
		b.must(sub.Close())
	}

	sub, err := b.c.Subscribe(Short(t), "users", client.FromFirst(), client.Window(1), client.AtLeader())
	b.must(err)
	defer sub.Close()
	notices := b.noticesUntil("first", keysOf(sub.All(Short(t))))
	StopNode(t, LeaderOf(t, b.nodes, b.st))
	if notices += b.noticesUntil("last", keysOf(sub.All(Short(t)))); notices != 0 {
		t.Errorf("a subscription from the start that changes its node is told %d times", notices)
	}
}

func TestPlacedConsumerIsToldOnlyOfTombstonesThatItHasMissed(t *testing.T) {
	b := newAgingBucket(t)
	b.member(wire.KindPositions, "behind", "gone")
	b.dropTombstone()
	b.member(wire.KindPositions, "replays", "last")
	api := Administer(t, b.nodes[0])
	api.SeekTo("behind", 1)
	api.SeekTo("replays", 1)
	for _, name := range []string{"new", "new-at-next-leader"} {
		group, err := b.c.Consumer(Short(t), name, "users", client.FromOffset(2), client.ManualCommit())
		b.must(err)
		b.must(group.Close())
	}
	for name, want := range map[string]int{"behind": 1, "replays": 0, "new": 0} {
		if got := b.member(wire.KindPositions, name, "last"); got != want {
			t.Errorf("the group %s is told %d times, want %d", name, got, want)
		}
	}
	StopNode(t, LeaderOf(t, b.nodes, b.st))
	if got := b.member(wire.KindPositions, "new-at-next-leader", "last"); got != 0 {
		t.Errorf("a new leader tells a group that begins after the drop %d times", got)
	}
}
