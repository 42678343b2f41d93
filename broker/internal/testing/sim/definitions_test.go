//go:build sim

package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/admin"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// billing has the consumer "billing" on streams with one replica: a is on node 1, and b on node 3.
type billing struct {
	*world
	c     *client.Client
	admin *admin.Admin
	third *machine
}

func newBilling(w *world) *billing {
	for stream, node := range map[string]int{"a": 1, "b": 3} {
		if w.create(&adminv1.Stream{Name: stream, Replicas: 1}); w.leader(stream).id != node {
			w.placeOn(stream, uint64(node))
		}
	}
	b := &billing{world: w, c: w.connect(), third: w.machines[2]}
	b.admin = admin.New(b.c)
	return b
}

// soon bounds a call, so that one that hangs fails.
func (b *billing) soon() context.Context {
	ctx, cancel := context.WithTimeout(b.ctx, 30*time.Second)
	b.t.Cleanup(cancel)
	return ctx
}

func (b *billing) is(err, want error) {
	b.t.Helper()
	if !errors.Is(err, want) {
		b.t.Fatalf("error %v, want %v", err, want)
	}
}

// put publishes a record for each word: "a.x1" has the subject a.x.
func (b *billing) put(values string) {
	for v := range strings.FieldsSeq(values) {
		must(b.c.Publish(b.soon(), client.Message{Subject: v[:3], Value: []byte(v)}))
	}
	time.Sleep(5 * time.Millisecond)
}

func (b *billing) tryJoin(filters string, options ...client.ConsumerOption) (*client.Consumer, error) {
	all := strings.Fields(filters)
	return b.c.Consumer(b.soon(), "billing", all[0], append(options, client.MoreFilters(all[1:]...))...)
}

func (b *billing) join(filters string, options ...client.ConsumerOption) *client.Consumer {
	b.t.Helper()
	c, err := b.tryJoin(filters, options...)
	b.is(err, nil)
	return c
}

// gets checks all that the members get within ten seconds.
func (b *billing) gets(want string, members ...*client.Consumer) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, 10*time.Second)
	defer cancel()
	var got []string
	var all sync.WaitGroup
	for _, c := range members {
		all.Go(func() {
			err := c.Each(ctx, func(r client.Record) error { got = append(got, string(r.Value)); return nil })
			if !errors.Is(err, context.DeadlineExceeded) {
				got = append(got, fmt.Sprint(err))
			}
		})
	}
	all.Wait()
	if slices.Sort(got); strings.Join(got, " ") != want {
		b.t.Fatalf("got %q, want %q", got, want)
	}
}

// drains is gets for a member that joins and leaves.
func (b *billing) drains(filters, want string, options ...client.ConsumerOption) {
	b.t.Helper()
	c := b.join(filters, options...)
	b.gets(want, c)
	b.is(c.Close(), nil)
}

func (b *billing) lags(want uint64) {
	b.t.Helper()
	if lag, err := b.admin.ConsumerLag(b.soon(), "billing"); err != nil || lag.Records != want {
		b.t.Fatalf("lag %+v, %v; want %d", lag, err, want)
	}
}

func (b *billing) hasFilters(want ...string) {
	b.t.Helper()
	var got []string
	for _, c := range must(b.admin.ListConsumers(b.soon())) {
		got = append(got, strings.Join(c.Filters, " "))
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		b.t.Fatalf("the consumers have the filters %q, want %q", got, want)
	}
}

func (b *billing) update(filters string) error {
	return b.admin.UpdateConsumer(b.soon(), admin.Consumer{Name: "billing", Filters: strings.Fields(filters)})
}

func (b *billing) leaveB() {
	b.is(b.world.admin(b.third, func(ctx context.Context, c *grpc.ClientConn) error {
		_, err := adminv1.NewConsumerServiceClient(c).DeleteStreamConsumer(ctx, &adminv1.DeleteStreamConsumerRequest{Consumer: "billing", Stream: "b"})
		return err
	}), nil)
}

// whileDown calls change while stream b is down.
func (b *billing) whileDown(change func()) {
	b.third.cutPower()
	time.Sleep(5 * time.Second)
	change()
	b.heal()
	b.await("restart", time.Minute, b.settled)
}

func TestChangesReachAPartitionThatWasDown(t *testing.T) {
	b := newBilling(newCluster(t, 3))
	b.put("a.x1 b.x1")
	b.whileDown(func() { b.drains("*.x", "", client.FromNext()) })
	b.put("a.x2 b.x2")
	b.lags(2)
	c := b.join("*.x", client.FromFirst())
	b.gets("a.x2 b.x2", c)

	b.whileDown(func() {
		b.is(b.admin.PauseConsumer(b.soon(), "billing"), nil)
		b.is(b.admin.SeekConsumer(b.soon(), "billing", admin.ToFirst()), nil)
		time.Sleep(time.Minute) // the sweep must keep the seek
	})
	b.gets("", c)
	b.lags(4)
	b.is(b.admin.ResumeConsumer(b.soon(), "billing"), nil)
	b.gets("a.x1 a.x2 b.x1 b.x2", c)
	b.until("the catalog has forgotten the moves", func() bool { return b.leadersCatalog().Consumers.Named("billing")[0].Moves == nil })

	b.whileDown(func() {
		b.is(b.admin.DeleteConsumer(b.soon(), "billing"), nil)
		b.is(b.admin.DeleteConsumer(b.soon(), "billing"), admin.ErrUnknownConsumer)
		b.is(c.Each(b.soon(), func(client.Record) error { return nil }), client.ErrFenced)
		b.drains("*.x", "a.x2", client.FromLastN(1))
	})
	b.drains("*.x", "b.x2")
}

// The member waits for its only stream, and then creates the consumer through a new one.
func TestStreamCreatedDuringAJoinKeepsItsStart(t *testing.T) {
	b := newBilling(newCluster(t, 3))
	b.put("b.x1")
	var c *client.Consumer
	b.whileDown(func() {
		time.AfterFunc(3*time.Second, func() { b.create(&adminv1.Stream{Name: "c", Replicas: 1}) })
		c = b.join("b.x c.x", client.FromNext())
	})
	b.put("b.x2 c.x2")
	b.gets("b.x2 c.x2", c)
}

func TestRollingDeployAddsAFilter(t *testing.T) {
	b := newBilling(newCluster(t, 3))
	b.put("a.x1 b.y1")
	old := b.join("a.x")
	b.gets("a.x1", old)
	next := b.join("a.x *.y")
	b.put("a.x2 a.y2")
	b.gets("a.x2 a.y2 b.y1", old, next)

	b.is(old.Close(), nil)
	old = b.join("a.x")
	b.is(b.update("a.x"), client.ErrConsumerExists)
	b.is(next.Close(), nil)
	b.put("a.y3 b.y3")
	b.gets("a.y3", old)
	_, err := b.tryJoin("a.z")
	b.is(err, client.ErrConsumerExists)

	// Without members, an old instance would skip the records of a.y.
	b.is(old.Close(), nil)
	_, err = b.tryJoin("a.x")
	b.is(err, client.ErrConsumerExists)
	b.hasFilters("*.y a.x")
	b.lags(1)
	b.drains("a.x *.y", "b.y3", client.FromNext())

	b.whileDown(func() {
		b.is(b.update("a.x"), nil)
		b.is(b.update("a.x *.y"), nil)
	})
	b.drains("a.x *.y", "b.y1 b.y3")
}

func TestJoinRemovesNoFilter(t *testing.T) {
	b := newBilling(newCluster(t, 3))
	b.drains("a.x b.x", "")
	b.put("a.x1 a.y1 b.x1")
	for _, filters := range []string{"a.y", "a.y b.x", "a.x b.y"} {
		_, err := b.tryJoin(filters)
		b.is(err, client.ErrConsumerExists)
	}
	b.hasFilters("a.x b.x")

	// The records of b.x wait in their stream, also while it is down, and while a member adds a filter.
	b.drains("a.x", "a.x1")
	b.whileDown(func() { b.drains("a.x a.y", "") })
	b.hasFilters("a.x a.y b.x")
	b.lags(1)
	b.drains("b.x", "b.x1", client.FromNext())

	// A wider filter takes the place of those that it covers.
	b.put("a.y2 b.x2")
	b.drains("a.*", "a.y2")
	b.hasFilters("a.* b.x")

	// Only a member that reads a stream brings it back.
	b.leaveB()
	b.drains("a.*", "")
	b.lags(0)
	b.drains("a.* b.x", "b.x1 b.x2")
}

func TestWorkerKeepsItsJobWhenAFilterIsAdded(t *testing.T) {
	b := newBilling(newCluster(t, 3))
	b.put("a.x1")
	q := must(b.c.Queue(b.soon(), "billing", "a.x"))
	held := must(q.Fetch(b.soon(), 1, time.Second))
	b.is(b.update("a.x a.y"), nil)
	b.put("a.y2")
	if got := must(q.Fetch(b.soon(), 2, 5*time.Second)); len(held) != 1 || len(got) != 1 || string(got[0].Value) != "a.y2" {
		t.Errorf("the worker holds %v, and gets %v", held, got)
	}
}

// The leader of b serves its member with the old filter, because it hears nothing of the catalog.
func TestPartitionedLeaderSkipsNoRecordOfANewFilter(t *testing.T) {
	b := newBilling(newCluster(t, 3))
	b.put("b.x1")
	c := b.join("b.x")
	b.gets("b.x1", c)
	b.third.isolate()
	time.Sleep(5 * time.Second)
	b.is(b.update("b.x b.y"), nil)
	b.put("b.y2 b.x3")
	b.gets("b.x3", c)
	b.heal()
	b.await("reconnection", time.Minute, b.settled)
	b.gets("b.x3 b.y2", c)
}

// By its own clock, the leader of b follows the change a minute late.
func TestNewFilterRepeatsNothingWithClockSkew(t *testing.T) {
	b := newBilling(newCluster(t, 3))
	b.third.jump = time.Minute
	b.put("b.y1 b.x2")
	b.drains("b.x", "b.x2")
	update := admin.Consumer{Name: "billing", Filters: []string{"b.x", "b.y"}}
	b.is(admin.New(b.connectOnlyTo(b.machines[0])).UpdateConsumer(b.soon(), update), nil)
	b.put("b.y3")
	b.drains("b.x b.y", "b.y3")
}

func TestConsumerExpiresAsAWhole(t *testing.T) {
	b := newBilling(newCluster(t, 3))
	b.put("a.x1 b.x1")
	b.drains("a.x b.x", "a.x1 b.x1", client.ExpireAfter(40*time.Second))
	b.whileDown(func() { time.Sleep(time.Minute) })
	b.lags(0)

	both := b.join("a.x b.x")
	one := b.join("a.x")
	b.is(both.Close(), nil)
	time.Sleep(time.Minute)
	b.is(one.Close(), nil)
	time.Sleep(35 * time.Second)
	b.lags(0)
	time.Sleep(20 * time.Second)
	b.hasFilters()
	b.drains("a.x b.x", "a.x1 b.x1")
}

func TestConsumersWithOneName(t *testing.T) {
	b := newBilling(newCluster(t, 3))
	b.put("a.x1 b.x1")
	b.drains("a.x c.a", "a.x1")
	b.drains("b.x c.b", "b.x1")
	b.hasFilters("a.x c.a", "b.x c.b")
	b.is(b.admin.CreateOrUpdateStream(b.soon(), admin.Stream{Name: "c"}), client.ErrConsumerExists)
	_, err := b.tryJoin("a.y b.x")
	b.is(err, client.ErrConsumerExists)

	b.put("a.x2 b.x2")
	b.whileDown(func() { b.drains("*.x", "a.x2") })
	b.hasFilters("*.x c.a c.b")
	b.drains("*.x", "b.x2")

	b.leaveB()
	b.put("a.x3 b.x3")
	b.lags(1)
	b.drains("*.x", "a.x3 b.x1 b.x2 b.x3")
}

func TestConsumerOutlivesItsStream(t *testing.T) {
	b := newBilling(newCluster(t, 3))
	b.put("a.x1")
	b.drains("a.x", "a.x1")
	b.is(b.c.DeleteStream(b.soon(), "a", false), nil)
	b.drains("b.x", "")
	b.is(b.admin.PauseConsumer(b.soon(), "billing"), nil) // that of b
	if got := must(b.admin.ConsumerInfo(b.soon(), "billing")); !slices.Equal(got.Filters, []string{"b.x"}) || !got.Paused {
		t.Errorf("%+v", got)
	}
	b.hasFilters("a.x", "b.x")
	b.create(&adminv1.Stream{Name: "a"})
	b.c = b.connect()
	b.put("a.x2")
	b.lags(1)
	b.drains("a.x", "a.x2", client.FromNext())
}

func TestUndeletedStreamHasItsConsumer(t *testing.T) {
	b := newBilling(newCluster(t, 3))
	b.put("a.x1")
	b.drains("*.x", "a.x1")
	b.put("a.x2")
	whileDeleted := func(change func()) {
		id := b.leadersCatalog().Stream("a").ID
		b.is(b.c.DeleteStream(b.soon(), "a", false), nil)
		change()
		must(b.third.node().Catalog.UndeleteStream(b.soon(), id))
	}
	whileDeleted(b.leaveB)
	b.lags(1)
	whileDeleted(func() { b.is(b.admin.SeekConsumer(b.soon(), "billing", admin.ToFirst()), nil) })
	b.lags(2)
}
