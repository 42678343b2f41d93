package client

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// By default, a subscription begins with the records that are published after the call, even if the connection is lost
// before the first one arrives. An offset also keeps its meaning: it is for the partition that existed at the call.
func TestFromNextAndOffset(t *testing.T) {
	for _, tc := range []struct {
		opt        Start
		partitions int
		from       wire.From
		want       string
	}{
		{FromNext(), 2, wire.FromFirst, "[{7 0 10} {7 1 0}]"},
		{FromOffset(5), 1, wire.FromFirst, "[{7 0 5}]"},
		{FromOffset(5), 2, wire.FromOffset, "[]"}, // the node must refuse this
	} {
		n := newNetwork(t, "a:1")
		c := n.connect("a:1")
		p := n.accept("a:1")
		r := async(func() (*Subscription, error) { return c.Subscribe(t.Context(), "orders.>", tc.opt) })
		s := orders(tc.partitions)
		s.Partitions[0].HighWatermark = 10
		if m := p.metadata(s); m.Select != wire.SelectFilter || m.Name != "orders.>" || m.Create {
			t.Errorf("METADATA %+v", m)
		}
		for range 2 {
			_, m := p.subscribe()
			slices.SortFunc(m.Positions, func(a, b wire.Position) int { return int(a.Partition) - int(b.Partition) })
			if m.Start.From != tc.from || fmt.Sprint(m.Positions) != tc.want {
				t.Errorf("SUBSCRIBE %+v", m)
			}
			wait(t, r)
			r = closedChannel[result[*Subscription]]()
			p.hangUp()
			p = n.accept("a:1")
		}
		p.subscribe()
		c.Close()
	}
}

// If there is no stream yet, FromNext begins with the first record of the stream that is created later.
func TestFromNextWithoutStream(t *testing.T) {
	n := newNetwork(t, "a:1")
	c := n.connect("a:1")
	p := n.accept("a:1")
	r := async(func() (*Subscription, error) { return c.Subscribe(t.Context(), "orders.>", FromNext()) })
	p.fail(p.next(wire.OpMetadata).Corr, wire.Error{Code: wire.CodeUnknownStream, Bits: wire.ErrorEndsCorr, Message: "none"})
	if _, m := p.subscribe(); m.Start.From != wire.FromFirst || len(m.Positions) != 0 {
		t.Errorf("SUBSCRIBE %+v", m)
	}
	if got := wait(t, r); got.err != nil {
		t.Error(got.err)
	}
}

// Nobody knows where a partition without a leader ends, so the subscription waits for a leader.
func TestFromNextWithoutLeader(t *testing.T) {
	n := newNetwork(t, "a:1")
	c := n.connect("a:1")
	p := n.accept("a:1")
	r := async(func() (*Subscription, error) { return c.Subscribe(t.Context(), "orders.>", FromNext()) })
	s := orders(1)
	s.Partitions[0].Leader = 0
	p.metadata(s)
	s.Partitions[0] = wire.PartitionInfo{Leader: 1, HighWatermark: 10}
	p.metadata(s)
	if _, m := p.subscribe(); len(m.Positions) != 1 || m.Positions[0].Offset != 10 {
		t.Errorf("SUBSCRIBE %+v", m)
	}
	if got := wait(t, r); got.err != nil {
		t.Error(got.err)
	}
}

func TestFromNextWithSilentLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, "a:1", "b:1")
		c := n.connect("a:1")
		p := n.accept("a:1")
		r := async(func() (*Subscription, error) { return c.Subscribe(t.Context(), "orders.>", FromNext()) })
		s := orders(1)
		s.Partitions[0].Leader = 2
		p.metadata(s)
		n.accept("b:1").next(wire.OpMetadata)
		p.metadata(ordersEndingAt(10))
		p.wantSubscribe("[{7 0 10}]")
		if got := wait(t, r); got.err != nil {
			t.Error(got.err)
		}
	})
}

// wantSubscribe waits for a SUBSCRIBE that begins at the first record, except in partitions with these positions.
func (p *peer) wantSubscribe(positions string) (corr uint32) {
	p.t.Helper()
	corr, m := p.subscribe()
	slices.SortFunc(m.Positions, func(a, b wire.Position) int { return int(a.Partition) - int(b.Partition) })
	if m.Start.From != wire.FromFirst || fmt.Sprint(m.Positions) != positions {
		p.t.Errorf("SUBSCRIBE %+v, want positions %s", m, positions)
	}
	return corr
}

// The client looks up a time only once. After a lost connection, the next
// record could be older by the clock of the node, and must not be skipped.
func TestFromTime(t *testing.T) {
	n := newNetwork(t, "a:1")
	c := n.connect("a:1")
	p := n.accept("a:1")
	since := time.UnixMilli(1_000_000)
	r := async(func() (*Subscription, error) { return c.Subscribe(t.Context(), "orders.>", FromTime(since)) })
	s := orders(2)
	s.Partitions[0].HighWatermark, s.Partitions[1].HighWatermark = 10, 5
	p.metadata(s)
	for range 2 {
		corr, m := p.fetch()
		if m.Start != (wire.Start{From: wire.FromTime, Value: 1_000_000}) || m.MaxWait != 0 {
			t.Errorf("FETCH %+v", m)
		}
		if m.Partition == 0 {
			p.send(recordsFrame(corr, 0, 7, 10, newBatch("7", "8", "9")))
		} else {
			p.send(recordsFrame(corr, 1, 5, 5)) // there is no record since that time
		}
	}
	p.wantSubscribe("[{7 0 7} {7 1 5}]")
	sub := wait(t, r).value
	if got := positionsOf(sub); got != "orders/0@7 orders/1@5 " {
		t.Errorf("positions %s", got)
	}
	p.hangUp()
	n.accept("a:1").wantSubscribe("[{7 0 7} {7 1 5}]")
}

// serveLog answers FETCH from partition 0 of a log that begins at start. When
// SUBSCRIBE arrives, it returns the positions of that. Batches have 100 records.
func (p *peer) serveLog(start uint64, subjects []string) (positions string) {
	p.t.Helper()
	for {
		f := wait(p.t, p.in)
		if f.Op == wire.OpMetadata { // the client chooses the node
			p.send(topologyOf().AppendTo(nil, f.Corr, 0))
			continue
		}
		if f.Op == wire.OpSub {
			var m wire.Subscribe
			if err := m.DecodeVersion(f.Body, f.Version); err != nil {
				p.t.Fatal(err)
			}
			p.send(wire.AppendEmpty(nil, wire.OpOK, f.Corr))
			return fmt.Sprint(m.Positions)
		}
		var m wire.Fetch
		if err := m.DecodeVersion(f.Body, f.Version); err != nil || m.Start.From != wire.FromOffset || m.Start.Value >= uint64(len(subjects)) {
			p.t.Fatalf("%s %+v: %v", f.Op, m, err)
		}
		if m.Start.Value < start {
			p.fail(f.Corr, wire.Error{Code: wire.CodeOffsetRange, Bits: wire.ErrorEndsCorr, Value: start})
			continue
		}
		base := m.Start.Value / 100 * 100
		next := min(base+700, uint64(len(subjects)))
		var batches [][]byte
		for at := base; at < next; at += 100 {
			batches = append(batches, batchOf(subjects[at:min(at+100, next)]...))
		}
		p.send(recordsFrame(f.Corr, 0, base, next, batches...))
	}
}

// FromLastN counts only the records that the filter matches, however far they are from the end.
func TestFromLast(t *testing.T) {
	subjects := slices.Repeat([]string{"orders.many"}, 3010)
	for _, rare := range []int{5, 17, 1500, 2990} {
		subjects[rare] = "orders.rare"
	}
	for _, tc := range []struct {
		filter string
		opt    Start
		start  uint64
		want   uint64
	}{
		{"orders.rare", FromLast(), 0, 2990},
		{"orders.rare", FromLastN(2), 0, 1500},
		{"orders.rare", FromLastN(4), 0, 5},
		{"orders.rare", FromLastN(9), 0, 5},
		{"orders.rare", FromLastN(4), 1000, 1500}, // retention has removed more records than TOPOLOGY says
		{"orders.none", FromLast(), 0, 3010},
		{"orders.>", FromLast(), 0, 3009},
		{"orders.>", FromLastN(300), 0, 2710},
		{"orders.>", FromLastN(0), 0, 3010},
	} {
		t.Run(fmt.Sprintf("%s/%d/%d", tc.filter, tc.opt.at.Value, tc.start), func(t *testing.T) {
			n := newNetwork(t, "a:1")
			c := n.connect("a:1")
			p := n.accept("a:1")
			r := async(func() (*Subscription, error) { return c.Subscribe(t.Context(), tc.filter, tc.opt) })
			s := orders(1)
			s.Partitions[0].HighWatermark = uint64(len(subjects))
			p.metadata(s)
			if got, want := p.serveLog(tc.start, subjects), fmt.Sprintf("[{7 0 %d}]", tc.want); got != want {
				t.Errorf("begins at %s, want %s", got, want)
			}
			if got := wait(t, r); got.err != nil {
				t.Error(got.err)
			}
		})
	}
}

// Positions includes every partition from the start, even those without records.
func TestPositionsOfQuietPartitions(t *testing.T) {
	for _, tc := range []struct {
		opt       Start
		subscribe string
		positions string
	}{
		{FromFirst(), "[]", "orders/0@3 orders/1@0 "},
		{FromNext(), "[{7 0 10} {7 1 0}]", "orders/0@10 orders/1@0 "},
	} {
		n := newNetwork(t, "a:1")
		c := n.connect("a:1")
		p := n.accept("a:1")
		r := async(func() (*Subscription, error) { return c.Subscribe(t.Context(), "orders.>", tc.opt) })
		s := orders(2)
		s.Partitions[0].Start, s.Partitions[0].HighWatermark = 3, 10
		p.metadata(s)
		p.wantSubscribe(tc.subscribe)
		if got := positionsOf(wait(t, r).value); got != tc.positions {
			t.Errorf("positions %s, want %s", got, tc.positions)
		}
	}
}

// FromPositions can be combined with another From option, in any
// order. The other option is for partitions without a saved position.
func TestFromPositionsWithAnotherStart(t *testing.T) {
	saved := FromPositions([]Position{{Stream: "orders", StreamID: 7, Partition: 1, Offset: 4}})
	none := FromPositions(nil)
	for _, tc := range []struct {
		name string
		opts []SubscribeOption
		want string
	}{
		{"saved", []SubscribeOption{saved}, "[{7 1 4}]"},
		{"saved, next", []SubscribeOption{saved, FromNext()}, "[{7 0 10} {7 1 4}]"},
		{"next, saved", []SubscribeOption{FromNext(), saved}, "[{7 0 10} {7 1 4}]"},
		{"none", []SubscribeOption{none}, "[]"},
		{"none, next", []SubscribeOption{none, FromNext()}, "[{7 0 10} {7 1 20}]"},
		{"next, none", []SubscribeOption{FromNext(), none}, "[{7 0 10} {7 1 20}]"},
		{"next", []SubscribeOption{FromNext()}, "[{7 0 10} {7 1 20}]"},
		{"nothing", nil, "[{7 0 10} {7 1 20}]"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			n := newNetwork(t, "a:1")
			c := n.connect("a:1")
			p := n.accept("a:1")
			r := async(func() (*Subscription, error) { return c.Subscribe(t.Context(), "orders.>", tc.opts...) })
			s := orders(2)
			s.Partitions[0].HighWatermark, s.Partitions[1].HighWatermark = 10, 20
			p.metadata(s)
			p.wantSubscribe(tc.want)
			if got := wait(t, r); got.err != nil {
				t.Error(got.err)
			}
		})
	}
}

func closedChannel[T any]() <-chan T {
	ch := make(chan T)
	close(ch)
	return ch
}
