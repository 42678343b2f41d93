package roster

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/tidewire/tidewire/internal/auth"
)

func add(r *Roster, protocol, user string) *Client {
	return r.Add(protocol, auth.Identity{Name: user}, user, func() {})
}

func TestRatesAndIdleTime(t *testing.T) {
	var r Roster
	c := add(&r, Native, "")
	at := func(seconds int) time.Time { return c.since.Add(time.Duration(seconds) * time.Second) }
	check := func(seconds int, want Traffic, idle time.Duration) {
		t.Helper()
		if got := c.describe(1, at(seconds), false); got.Published != want || got.Read != (Traffic{}) || got.Idle != idle {
			t.Errorf("after %d s: %+v, want %+v and idle for %s", seconds, got, want, idle)
		}
	}
	check(1, Traffic{}, time.Second)
	c.Published(100, 1000)
	check(1, Traffic{100, 1000, 20, 200}, 0) // over at least five seconds
	r.Sample(at(5))
	r.Sample(at(10))
	check(10, Traffic{100, 1000, 10, 100}, 5*time.Second)
	r.Sample(at(15))
	c.Read(0, 30) // a frame without records
	check(16, Traffic{100, 1000, 0, 0}, 11*time.Second)
}

func TestQueries(t *testing.T) {
	var r Roster
	a, b, c := add(&r, Native, "a"), add(&r, NATS, "b"), add(&r, GRPC, "c")
	a.Note(Use{Kind: Publish, Stream: "orders"})
	b.Note(Use{Kind: Subscribe, Subject: "*.new"})
	c.Note(Use{Kind: Subscribe, Subject: "returns.>"})
	for _, one := range []struct {
		Query
		want string
	}{
		{Query{}, "abc"},
		{Query{User: "b"}, "b"},
		{Query{User: "b", Door: GRPC}, ""},
		{Query{IDs: []string{"7-" + c.key, "8-" + a.key}}, "c"},
		{Query{Stream: "orders", Subjects: []string{"orders.>"}}, "ab"},
		{Query{After: "8"}, ""},
	} {
		one.Limit = 10
		var got []string
		for _, info := range r.Answer(7, &one.Query, time.Now()).Clients {
			got = append(got, info.Name)
		}
		if slices.Sort(got); strings.Join(got, "") != one.want {
			t.Errorf("%+v selects %q, want %q", one.Query, got, one.want)
		}
	}
}

func TestIDs(t *testing.T) {
	if node, ok := NodeOf(add(new(Roster), Native, "").describe(12, time.Now(), false).ID); node != 12 || !ok {
		t.Error(node, ok)
	}
	for _, id := range []string{"", "1", "1-", "-k7m3xq4abd", "01-k7m3xq4abd", "1-K7M3XQ4ABD", "1-k7m3 q4abd", "1-k7m3xq4abdd", "x-k7m3xq4abd"} {
		if _, ok := NodeOf(id); ok {
			t.Errorf("%q counts as an id", id)
		}
	}
}

func TestMemoryIsBounded(t *testing.T) {
	c := add(new(Roster), NATS, "x"+strings.Repeat("ü", 1000))
	c.Note(Use{Kind: Subscribe, Subject: strings.Repeat("x", maxUseBytes+1)})
	for i := range 1000 {
		c.Note(Use{Kind: Publish, Subject: fmt.Sprint(i / 2)})
	}
	got := c.describe(1, time.Now(), true)
	if len(got.Name) > maxNameBytes || !utf8.ValidString(got.Name) || len(got.Uses) != maxUses || got.Uses[1].Subject != "1" || !got.MoreUses {
		t.Errorf("%+v", got)
	}
}

// Several operators disconnect all clients at once, while the clients count. Each client is disconnected once, whatever the limit is.
func TestDisconnectsOnce(t *testing.T) {
	var r Roster
	var calls, counted atomic.Int64
	var all sync.WaitGroup
	for range 100 {
		c := r.Add(Native, auth.Identity{}, "", func() { calls.Add(1) })
		all.Go(func() { c.Published(1, 1); c.Note(Use{Kind: Fetch}); r.Sample(time.Now()) })
	}
	for range 4 {
		all.Go(func() { counted.Add(int64(r.Answer(1, &Query{Disconnect: true, Limit: 3}, time.Now()).Count)) })
	}
	if all.Wait(); calls.Load() != 100 || counted.Load() != 100 || len(r.all()) != 0 {
		t.Errorf("%d calls, %d counted, %d left", calls.Load(), counted.Load(), len(r.all()))
	}
}

func TestCountingAllocatesNothing(t *testing.T) {
	c := add(new(Roster), Native, "")
	if n := testing.AllocsPerRun(100, func() { c.Published(1, 1); c.Read(1, 1); c.Note(Use{Kind: Fetch, Stream: "a"}) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func BenchmarkCount(b *testing.B) {
	c := add(new(Roster), Native, "")
	b.ReportAllocs()
	for b.Loop() {
		c.Published(1, 100)
	}
}
