//go:build sim

package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/admin"
	"github.com/tidewire/tidewire/internal/auth"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// firstKey returns the key of the next record of a group, or the error, which is that of a context after limit.
func (w *world) firstKey(c *client.Consumer, limit time.Duration) (string, error) {
	ctx, cancel := context.WithTimeout(w.ctx, limit)
	defer cancel()
	for r, err := range c.All(ctx) {
		return string(r.Key), err
	}
	panic("All has ended without an error")
}

// consumerIDs returns the consumers with a name in the current catalog.
func (w *world) consumerIDs(name string) (ids []uint64) {
	catalog := w.machines[0].node().Catalog
	w.ok(catalog.Confirm(w.ctx), "confirm")
	for _, c := range catalog.State().Consumers.Named(name) {
		ids = append(ids, c.ID)
	}
	return ids
}

func TestJoinBeforeAnyStream(t *testing.T) {
	w := newCluster(t, 3)
	c := w.connect()
	w.ok(must(c.Consumer(w.ctx, "g", "a.>", client.FromNext())).Close(), "close")
	w.ok(must(c.Queue(w.ctx, "q", "a.>", client.FromNext(), client.DeadLetter("dead.a"))).Close(), "close")
	q := must(c.Queue(w.ctx, "q", "a.>", client.MaxDeliveries(7)))
	if w.ok(q.Close(), "close"); !strings.Contains(q.Changed(), "MaxDeliveries") {
		t.Errorf("the worker is told %q of its change", q.Changed())
	}
	w.create(&adminv1.Stream{Name: "a", Partitions: 3})
	w.publishRegions(c, "eu0")
	if key, err := w.firstKey(must(c.Consumer(w.ctx, "g", "a.>", client.FromNext())), time.Minute); key != "eu0" {
		t.Errorf("the group got %q, %v", key, err)
	}
	if jobs, err := must(c.Queue(w.ctx, "q", "a.>", client.FromNext())).Fetch(w.ctx, 1, time.Minute); len(jobs) != 1 {
		t.Errorf("the queue got %d jobs, %v", len(jobs), err)
	}
}

// The older instance must neither remove a filter, nor create a second consumer, which would block the stream.
func TestRollingDeployBeforeAnyStream(t *testing.T) {
	w := newCluster(t, 3)
	c := w.connect()
	w.ok(must(c.Consumer(w.ctx, "g", "a.eu")).Close(), "close")
	newer := must(c.Consumer(w.ctx, "g", "a.eu", client.MoreFilters("a.us")))
	older := must(w.connect().Consumer(w.ctx, "g", "a.eu"))
	w.create(&adminv1.Stream{Name: "a"})
	if _, err := w.firstKey(newer, 5*time.Second); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatal(err)
	}
	w.ok(older.Close(), "close")
	w.publishRegions(c, "us0")
	if key, err := w.firstKey(newer, time.Minute); key != "us0" {
		t.Errorf("got %q, %v", key, err)
	}
}

// A second member with the name has another filter, and stops before the stream exists.
func TestMistypedFilterBeforeAnyStream(t *testing.T) {
	for _, order := range []string{"a.ue a.eu", "a.eu a.ue", "a.> a.eu", "a.eu a.>"} {
		t.Run(order, func(t *testing.T) {
			w := newCluster(t, 3)
			c := w.connect()
			var running *client.Consumer
			for filter := range strings.FieldsSeq(order) {
				if member := must(c.Consumer(w.ctx, "g", filter, client.FromNext())); filter == "a.eu" {
					running = member
				} else {
					w.ok(member.Close(), "close")
				}
			}
			time.Sleep(6 * time.Second) // the running member declares its consumer once more
			w.create(&adminv1.Stream{Name: "a", Partitions: 6})
			w.publishRegions(c, "us0 eu0")
			if key, err := w.firstKey(running, time.Minute); key != "eu0" {
				t.Errorf("got %q, %v", key, err)
			}
		})
	}
}

// The stream comes before the running member can declare its consumer again, so the other one gets it.
func TestMemberOfACededStreamRemovesNoFilter(t *testing.T) {
	w := newCluster(t, 3)
	b := &billing{world: w, c: w.connect()}
	running := b.join("a.x")
	b.is(b.join("a.y").Close(), nil)
	w.create(&adminv1.Stream{Name: "a"})
	b.put("a.x1 a.y1")
	_, err := w.firstKey(running, time.Minute)
	b.is(err, client.ErrConsumerExists)
	b.drains("a.y", "a.y1")
}

// With AsStored, as in `tidewire sub`, the member could not join the other consumer.
func TestStreamGoesToTheConsumerInUse(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		t.Run(fmt.Sprint("restart ", restarts), func(t *testing.T) {
			w := newCluster(t, 3)
			b := &billing{world: w, c: w.connect()}
			member := b.join("a.x", client.AsStored())
			if b.is(b.join("a.y").Close(), nil); restarts {
				b.is(member.Close(), nil)
				member = b.join("a.x", client.AsStored())
			} else {
				b.gets("", member)
			}
			w.create(&adminv1.Stream{Name: "a"})
			b.put("a.x1 a.y1")
			b.gets("a.x1", member)
		})
	}
}

func TestPauseBeforeAnyStream(t *testing.T) {
	w := newCluster(t, 3)
	b := &billing{world: w, c: w.connect()}
	b.is(b.join("a.x").Close(), nil)
	b.is(admin.New(b.c).PauseConsumer(b.soon(), "billing"), nil)
	member := b.join("a.>")
	w.create(&adminv1.Stream{Name: "a"})
	b.put("a.x1")
	b.gets("", member)
	b.is(admin.New(b.c).ResumeConsumer(b.soon(), "billing"), nil)
	b.gets("a.x1", member)
}

func TestReplacedFilterBeforeAnyStream(t *testing.T) {
	w := newCluster(t, 1)
	b := &billing{world: w, c: w.connect()}
	b.drains("a.x b.x", "", client.FromNext())
	b.drains("a.x c.x", "", client.FromNext())
	for _, name := range []string{"a", "b", "c"} {
		w.create(&adminv1.Stream{Name: name})
	}
	b.put("a.x1 b.x1 c.x1")
	b.drains("a.x c.x", "a.x1 c.x1", client.FromNext())
}

func TestWaitingMemberPostponesTheExpiry(t *testing.T) {
	w := newCluster(t, 3)
	member := must(w.connect().Consumer(w.ctx, "g", "a.>", client.ExpireAfter(8*time.Second)))
	before := w.consumerIDs("g")
	for _, m := range w.machines {
		m.restart()
		if _, err := w.firstKey(member, 30*time.Second); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatal(err)
		}
	}
	if after := w.consumerIDs("g"); len(before) != 1 || !slices.Equal(before, after) {
		t.Fatalf("the consumers were %d, and are %d", before, after)
	}
	w.ok(member.Close(), "close")
	w.until("the expiry", func() bool { return w.consumerIDs("g") == nil })
}

// The only node that is left cannot know whether the others have created a stream.
func TestNoStreamIsNoAnswerWithoutAMajority(t *testing.T) {
	w := newCluster(t, 3)
	c := w.connectOnlyTo(w.machines[2])
	w.machines[0].kill()
	w.machines[1].kill()
	for name, call := range map[string]func(context.Context) error{
		"StreamsMatching": func(ctx context.Context) error { _, err := c.StreamsMatching(ctx, "a.>"); return err },
		"Subscribe":       func(ctx context.Context) error { _, err := c.Subscribe(ctx, "a.>", client.FromNext()); return err },
		"Consumer":        func(ctx context.Context) error { _, err := c.Consumer(ctx, "g", "a.>"); return err },
	} {
		ctx, cancel := context.WithTimeout(w.ctx, 20*time.Second)
		if err := call(ctx); !errors.Is(err, client.ErrNotLeader) {
			t.Errorf("%s: got %v, want ErrNotLeader", name, err)
		}
		cancel()
	}
}

func TestRemovalEndsAWaitingMember(t *testing.T) {
	w := newCluster(t, 3)
	member := must(w.connect().Consumer(w.ctx, "g", "a.>", client.ExpireAfter(time.Hour)))
	n := w.machines[0].node()
	removal := &api.ConsumerChange{Name: "g", ID: w.consumerIDs("g")[0], Remove: true}
	must(n.Consumers.Definer.Change(w.ctx, removal, n.Engine.As(auth.Identity{}).Applicant()))
	if _, err := w.firstKey(member, time.Minute); !errors.Is(err, client.ErrFenced) || w.consumerIDs("g") != nil {
		t.Errorf("got %v, and the consumers are %d", err, w.consumerIDs("g"))
	}
}
