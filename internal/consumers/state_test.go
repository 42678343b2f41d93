//go:build !race

package consumers

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/tidewire/tidewire/proto/wire"
)

var queueConfig = wire.ConsumerConfig{Kind: wire.KindQueue, Filters: []string{"jobs.>"}, AckWait: 30 * time.Second, MaxDeliveries: 3,
	Backoff: []time.Duration{time.Second, time.Minute}, DeadLetter: "dead.jobs", Expire: time.Hour}

// naive remembers each record of one consumer by itself.
type naive struct {
	id, floor uint64
	done      map[uint64]bool
	failed    map[uint64]Failure
}

const mostOffsets = 60

func (n *naive) forget() { n.done, n.failed = map[uint64]bool{}, map[uint64]Failure{} }

func (n *naive) raise() {
	for n.done[n.floor] {
		delete(n.done, n.floor)
		n.floor++
	}
}

// The state is what applying each command to single records gives, and it survives a snapshot.
func TestStateIsThatOfSingleRecords(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var s State
		model, last := map[string]*naive{}, uint64(0)
		names := rapid.SampledFrom([]string{"billing", "workers"})
		offset := rapid.Uint64Range(0, mostOffsets)
		apply := func(c *Commands) {
			for _, entry := range c.Entries() {
				if err := s.Apply(entry); err != nil {
					t.Fatal(err)
				}
			}
		}
		t.Repeat(map[string]func(*rapid.T){
			"configure": func(t *rapid.T) {
				var c Commands
				name, at := names.Draw(t, "name"), offset.Draw(t, "offset")
				c.Configure(name, at, &queueConfig)
				apply(&c)
				if model[name] == nil {
					last++
					model[name] = &naive{id: last, floor: at}
					model[name].forget()
				}
			},
			"done": func(t *rapid.T) {
				n := model[names.Draw(t, "name")]
				if n == nil {
					t.Skip("no consumer")
				}
				r := Range{offset.Draw(t, "start"), offset.Draw(t, "end")}
				if r.Start >= r.End {
					t.Skip("an empty range")
				}
				var c Commands
				c.Done(n.id, r)
				apply(&c)
				for at := max(r.Start, n.floor); at < r.End; at++ {
					n.done[at] = true
					delete(n.failed, at)
				}
				n.raise()
			},
			"failed": func(t *rapid.T) {
				n := model[names.Draw(t, "name")]
				if n == nil {
					t.Skip("no consumer")
				}
				f := Failure{Offset: offset.Draw(t, "start"), Count: rapid.Uint64Range(1, 9).Draw(t, "count"), Deliveries: rapid.Uint32Range(1, 3).Draw(t, "deliveries"),
					Due: rapid.Int64Range(0, 1e12).Draw(t, "due"), Rejected: rapid.Bool().Draw(t, "rejected"), Reason: "it failed"}
				var c Commands
				c.Failed(n.id, &f)
				apply(&c)
				for at := f.Offset; at < f.end(); at++ {
					if at >= n.floor && !n.done[at] {
						one := f
						one.Offset, one.Count = at, 1
						n.failed[at] = one
					}
				}
			},
			"seek": func(t *rapid.T) {
				n := model[names.Draw(t, "name")]
				if n == nil {
					t.Skip("no consumer")
				}
				var c Commands
				at := offset.Draw(t, "offset")
				c.Seek(n.id, at)
				c.Done(n.id, Range{0, mostOffsets}) // a late command
				apply(&c)
				last++
				n.id, n.floor = last, at
				n.forget()
			},
			"remove": func(t *rapid.T) {
				name := names.Draw(t, "name")
				if model[name] == nil {
					t.Skip("no consumer")
				}
				var c Commands
				c.Remove(model[name].id)
				apply(&c)
				delete(model, name)
			},
			"restore": func(t *rapid.T) {
				b := s.Snapshot()
				s = State{}
				if err := s.Restore(b); err != nil {
					t.Fatal(err)
				}
				if !bytes.Equal(s.Snapshot(), b) {
					t.Fatal("a state does not encode to the same bytes")
				}
			},
			"": func(t *rapid.T) {
				if got := len(s.Consumers()); got != len(model) {
					t.Fatalf("%d consumers, want %d", got, len(model))
				}
				for name, n := range model {
					c := s.Consumer(name)
					if c.ID != n.id || c.Floor != n.floor || c.Done() != uint64(len(n.done)) {
						t.Fatalf("consumer %+v, want %+v", c, n)
					}
					failed := map[uint64]Failure{}
					for at := range uint64(mostOffsets + 10) {
						if at >= n.floor && (c.Next(at) != at) != n.done[at] {
							t.Fatalf("offset %d: done %t, want %t", at, !n.done[at], n.done[at])
						}
						if f := c.failure(at); f != nil {
							one := *f
							one.Offset, one.Count = at, 1
							failed[at] = one
						}
					}
					if !maps.Equal(failed, n.failed) {
						t.Fatalf("failed %v, want %v", failed, n.failed)
					}
				}
			},
		})
	})
}

// The state remembers losses and the holder. Only a loss needs the newer version of the snapshot.
func TestLossesAndHolder(t *testing.T) {
	var s State
	for i, step := range []struct {
		add  func(*Commands)
		want string
	}{
		{func(c *Commands) { c.Configure("billing", 0, &queueConfig) }, `1 0 {0 0} ""`},
		{func(c *Commands) { c.Grant(1, "a"); c.Done(1, Range{0, 5}) }, `1 0 {0 0} "a"`},
		{func(c *Commands) { c.Done(1, Range{8, 20}); c.Lost(1, Range{8, 20}, 12) }, `2 12 {8 20} "a"`},
		{func(c *Commands) { c.Grant(1, "b"); c.Lost(1, Range{20, 30}, 10) }, `2 22 {8 30} "b"`},
		{func(c *Commands) { c.Told(1, 20) }, `2 22 {20 30} "b"`},
		{func(c *Commands) { c.Seek(1, 40) }, `2 22 {0 0} ""`},
	} {
		var c Commands
		step.add(&c)
		if err := errors.Join(s.Apply(c.Entries()[0]), s.Restore(s.Snapshot())); err != nil {
			t.Fatal(err)
		}
		one := s.Consumer("billing")
		if got := fmt.Sprintf("%d %d %v %q", s.Snapshot()[0], one.Lost, one.Untold, one.Holder()); got != step.want {
			t.Errorf("step %d: %s, want %s", i, got, step.want)
		}
	}
}

// A partition that never had a consumer keeps its fence too.
func TestFenceSurvivesSnapshot(t *testing.T) {
	var s, restored State
	var c Commands
	c.Fence(300)
	if err := errors.Join(s.Apply(c.Entries()[0]), restored.Restore(s.Snapshot())); err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprintf("%x %x %d", c.Entries()[0], s.Snapshot(), restored.Fence()); got != "010fac02 08000000ac02 300" {
		t.Errorf("the command, the snapshot and the fence: %s", got)
	}
	if err := restored.Restore(nil); err != nil || restored.Fence() != 0 {
		t.Errorf("an empty snapshot leaves the fence %d, %v", restored.Fence(), err)
	}
}

func FuzzState(f *testing.F) {
	var s State
	var c Commands
	c.Configure("workers", 5, &queueConfig)
	c.Configure("billing", 7, &wire.ConsumerConfig{Kind: wire.KindPositions, Filters: []string{"a", "b.*"}})
	c.Done(1, Range{8, 20})
	c.Failed(1, &Failure{Offset: 5, Count: 2, Deliveries: 1, Due: 1000, Reason: "no"})
	if err := s.Apply(c.Entries()[0]); err != nil {
		f.Fatal(err)
	}
	c.Lost(1, Range{5, 8}, 2)
	c.Told(1, 6)
	c.Grant(2, "a")
	var lossy State
	if err := lossy.Apply(c.Entries()[0]); err != nil {
		f.Fatal(err)
	}
	f.Add([]byte{1}, lossy.Snapshot())
	c.ConfigureNoted("door", 1, &queueConfig, "note")
	c.Failed(3, &Failure{Offset: 2, Count: 1, Deliveries: 1, Number: 7})
	c.Mark(3, "mark")
	var noted State
	if err := noted.Apply(c.Entries()[0]); err != nil {
		f.Fatal(err)
	}
	f.Add([]byte{1}, noted.Snapshot())
	c.Bind(&Bind{Definition: 7, Revision: 9, Name: "bound", Config: queueConfig})
	var bound State
	if err := bound.Apply(c.Entries()[0]); err != nil {
		f.Fatal(err)
	}
	f.Add(c.Entries()[0], bound.Snapshot())
	jobs := newJobs(f, 0, 0, 0, 0)
	jobs.out.Keep(1, Reason{Range: Range{0, 3}, Deliveries: 2, Text: "no"})
	jobs.out.Redrive(1, []Range{{1, 2}})
	jobs.out.Reopen(1, []Range{{7, 9}})
	jobs.out.Discard(1, []Range{{2, 3}})
	jobs.out.LoseFailed(1, Range{5, 6})
	entry := jobs.out.Entries()[0]
	jobs.apply()
	f.Add(entry, jobs.state.Snapshot())
	c.Commit("group", 300, "metadata")
	if err := noted.Apply(c.Entries()[0]); err != nil {
		f.Fatal(err)
	}
	f.Add([]byte{1}, noted.Snapshot())
	c.Pause("group", wire.PausedUntilResumed)
	if err := noted.Apply(c.Entries()[0]); err != nil {
		f.Fatal(err)
	}
	f.Add([]byte{1}, noted.Snapshot())
	c.Since("billing", 1000)
	if err := noted.Apply(c.Entries()[0]); err != nil {
		f.Fatal(err)
	}
	f.Add([]byte{1}, noted.Snapshot())
	c.Fence(300)
	if err := noted.Apply(c.Entries()[0]); err != nil {
		f.Fatal(err)
	}
	f.Add([]byte{1}, noted.Snapshot())
	c.Seek(2, 9)
	c.Remove(1)
	f.Add(c.Entries()[0], s.Snapshot())
	f.Add([]byte{2}, []byte{2})
	f.Fuzz(func(t *testing.T, commands, snapshot []byte) {
		var s State
		if err := s.Restore(snapshot); err == nil {
			if b := s.Snapshot(); !bytes.Equal(b, snapshot) {
				t.Fatalf("%x encodes again to %x", snapshot, b)
			}
		} else if !errors.Is(err, ErrFormat) {
			t.Fatal(err)
		}
		if err := s.Apply(commands); err != nil && !errors.Is(err, ErrFormat) {
			t.Fatal(err)
		}
		if err := new(State).Restore(s.Snapshot()); err != nil {
			t.Fatalf("after commands: %v", err)
		}
	})
}

func TestSinceSurvivesSeekAndSnapshot(t *testing.T) {
	var c Commands
	c.Configure("jobs", 0, &queueConfig)
	c.Since("jobs", 1000)
	c.Seek(1, 9)
	var s, restored State
	if err := errors.Join(s.Apply(c.Entries()[0]), restored.Restore(s.Snapshot())); err != nil || restored.Consumer("jobs").Since != 1000 {
		t.Errorf("%+v, %v", restored.Consumer("jobs"), err)
	}
}

func TestOwnersShareEqually(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		members := rapid.SliceOfNDistinct(rapid.StringN(1, 8, -1), 1, 12, rapid.ID[string]).Draw(t, "members")
		var partitions []wire.PartitionRef
		for i := range rapid.IntRange(0, 40).Draw(t, "partitions") {
			partitions = append(partitions, wire.PartitionRef{Stream: uint64(i % 3), Partition: uint32(i / 3)})
		}
		owners := Owners(members, partitions)
		has := make([]int, len(members))
		for _, m := range owners {
			has[m]++
		}
		if slices.Max(has)-slices.Min(has) > 1 {
			t.Fatalf("shares %v", has)
		}
		mixed := rapid.Permutation(members).Draw(t, "another order")
		for i, m := range Owners(mixed, partitions) {
			if mixed[m] != members[owners[i]] {
				t.Fatal("the order of the members matters")
			}
		}
	})
}

// Without a rule against it, a new member would move almost all partitions.
func TestFewPartitionsMove(t *testing.T) {
	var partitions []wire.PartitionRef
	for i := range 1000 {
		partitions = append(partitions, wire.PartitionRef{Stream: 7, Partition: uint32(i)})
	}
	var members []string
	for i := range 10 {
		members = append(members, fmt.Sprint("host-", i))
	}
	before, after, moved := Owners(members[:9], partitions), Owners(members, partitions), 0
	for i := range before {
		if before[i] != after[i] {
			moved++
		}
	}
	if moved > 200 { // 100 have to
		t.Errorf("%d of 1000 partitions move when the tenth member joins", moved)
	}
}

func TestLeft(t *testing.T) {
	c := &Consumer{Floor: 10, done: ranges{{12, 15}, {20, 30}}}
	for _, tc := range []struct {
		from, to uint64
		want     string
	}{
		{0, 40, "[{10 12} {15 20} {30 40}]"}, {13, 25, "[{15 20}]"}, {0, 10, "[]"}, {0, 5, "[]"}, {22, 28, "[]"}, {11, 16, "[{11 12} {15 16}]"}, {50, 60, "[{50 60}]"},
	} {
		if got := fmt.Sprint(c.Left(tc.from, tc.to)); got != tc.want {
			t.Errorf("of [%d, %d): %s, want %s", tc.from, tc.to, got, tc.want)
		}
	}
}
