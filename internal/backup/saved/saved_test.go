package saved

import (
	"bytes"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

func queue() *Consumer {
	return &Consumer{Name: "jobs.w", Note: `w {"config":{"filter_subject":"jobs.a"}}`,
		Config: wire.ConsumerConfig{Kind: wire.KindQueue, Filters: []string{"jobs.a"}, MaxDeliveries: 3, DeadLetter: "dead"},
		Floor:  5, Done: []consumers.Range{{Start: 7, End: 10}}, Lost: 2, Untold: consumers.Range{Start: 1, End: 3}, Mark: "m",
		Failures: []consumers.Failure{{Offset: 5, Count: 2, Deliveries: 2, Due: 99, Reason: "no", Number: 4}}}
}

func TestRoundTrip(t *testing.T) {
	group := &Consumer{Name: "g", Config: wire.ConsumerConfig{Kind: wire.KindPositions}, Committed: true,
		Floor: 3, Lost: 1, Metadata: "\xff"}
	for _, want := range []*Consumer{queue(), group} {
		if got, err := Decode(want.Encode()); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v; want %+v", got, err, want)
		}
	}
}

func TestExtends(t *testing.T) {
	group := func() *Consumer {
		return &Consumer{Name: "g", Config: wire.ConsumerConfig{Kind: wire.KindPositions}, Committed: true, Floor: 3, Metadata: "m"}
	}
	for name, c := range map[string]struct {
		of      func() *Consumer
		change  func(*Consumer)
		extends bool
	}{
		"the same":      {queue, func(*Consumer) {}, true},
		"a new floor":   {queue, func(c *Consumer) { c.Floor, c.Done, c.Failures = 12, nil, nil }, true},
		"a single ack":  {queue, func(c *Consumer) { c.Done = append(c.Done, consumers.Range{Start: 12, End: 13}) }, true},
		"another delay": {queue, func(c *Consumer) { c.Failures[0].Due++ }, true},
		"a new mark":    {queue, func(c *Consumer) { c.Mark = "n" }, true},
		"a seek back":   {queue, func(c *Consumer) { c.Floor = 4 }, false},
		"fewer acks":    {queue, func(c *Consumer) { c.Done = nil }, false},
		"no failures":   {queue, func(c *Consumer) { c.Failures = nil }, false},
		"new settings":  {queue, func(c *Consumer) { c.Config.MaxDeliveries++ }, false},
		"a pause":       {queue, func(c *Consumer) { c.PausedUntil = 1 }, false},
		"a commit":      {group, func(c *Consumer) { c.Floor, c.Group.Owner = 4, "o" }, true},
		"new metadata":  {group, func(c *Consumer) { c.Metadata = "" }, true},
		"a commit back": {group, func(c *Consumer) { c.Floor = 2 }, false},
	} {
		later := c.of()
		if c.change(later); later.Extends(c.of()) != c.extends {
			t.Errorf("%s: want %t", name, c.extends)
		}
		var commands consumers.Commands
		state := c.of().state()
		later.Follow(state.Consumer(later.Name), &commands)
		if apply(state, &commands, later.Name); state.Consumer(later.Name).Floor != max(later.Floor, c.of().Floor) {
			t.Errorf("%s: Follow leads to %+v", name, state.Consumer(later.Name))
		}
	}
}

func TestPieces(t *testing.T) {
	want := queue()
	for at := uint64(20); at < 60_000; at += 3 {
		want.Done = append(want.Done, consumers.Range{Start: at, End: at + 1})
		want.Failures = append(want.Failures, consumers.Failure{Offset: at + 1, Count: 1, Reason: strings.Repeat("x", wire.MaxReason)})
		want.Failed = append(want.Failed, consumers.Range{Start: at, End: at + 1})
	}
	for _, r := range want.Failed[:consumers.MaxReasons] {
		want.Reasons = append(want.Reasons, consumers.Reason{Range: r, Text: strings.Repeat("y", wire.MaxReason)})
	}
	state := (&Consumer{Name: want.Name, Config: want.Config, Note: want.Note, Floor: want.Floor}).state()
	for _, b := range want.Pieces() {
		piece, err := Decode(b)
		if err != nil || len(b) > wire.MaxBatch/2 {
			t.Fatal(len(b), err)
		}
		var commands consumers.Commands
		piece.Advance(state.Consumer(want.Name), &commands)
		for _, entry := range commands.Entries() {
			if err := state.Apply(entry); err != nil {
				t.Fatal(err)
			}
		}
	}
	if !bytes.Equal(state.Snapshot(), want.Encode()) {
		t.Error("the pieces add up to another consumer")
	}
}

func withFailedJobs() *Consumer {
	c := queue()
	c.Failed = []consumers.Range{{Start: 3, End: 5}, {Start: 8, End: 10}}
	c.Reasons = []consumers.Reason{
		{Range: consumers.Range{Start: 8, End: 10}, Deliveries: 3, Text: "timeout"},
		{Range: consumers.Range{Start: 4, End: 5}, Text: "no"},
	}
	return c
}

func TestFailedJobsAreSaved(t *testing.T) {
	want := withFailedJobs()
	if got, err := Decode(want.Encode()); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
	discarded := withFailedJobs()
	discarded.RemoveFailed(offsets.Of(4, 9))
	if !discarded.Extends(want) {
		t.Error("a mirror does not follow a discard")
	}
	cut := withFailedJobs()
	cut.Truncate(9)
	if got := fmt.Sprint(cut.Failed, cut.Reasons); got != "[{3 5} {8 9}] [{{8 9} 3 timeout} {{4 5} 0 no}]" {
		t.Errorf("after Truncate: %s", got)
	}
	rewound := withFailedJobs()
	rewound.Rewind(Progress{Floor: 6})
	if got := fmt.Sprint(rewound.Floor, rewound.Failed); got != "5 [{3 5}]" {
		t.Errorf("after Rewind: %s", got)
	}
}

func TestRewindKeepsEarlierFailedJobs(t *testing.T) {
	c := withFailedJobs()
	c.Rewind(Progress{
		Floor:   12,
		Failed:  []consumers.Range{{Start: 1, End: 2}, {Start: 3, End: 4}, {Start: 5, End: 6}},
		Reasons: []consumers.Reason{{Range: consumers.Range{Start: 1, End: 2}, Text: "old"}},
	})
	if got := fmt.Sprint(c.Floor, c.Failed, c.Reasons); got != "5 [{1 2} {3 5}] [{{1 2} 0 old} {{4 5} 0 no}]" {
		t.Errorf("got %s", got)
	}
}

// The log can end after any entry of a copy.
func TestInterruptedCopyEndsNoFailedJob(t *testing.T) {
	want := &Consumer{Name: "w", Config: wire.ConsumerConfig{Kind: wire.KindQueue}, Floor: 100_000}
	for at := uint64(10); at < want.Floor; at += 2 {
		want.Failed = append(want.Failed, consumers.Range{Start: at, End: at + 1})
	}
	var create, follow consumers.Commands
	state := new(consumers.State)
	want.Create(&create)
	apply(state, &create, want.Name)
	want.Follow(state.Consumer(want.Name), &follow)
	if len(follow.Entries()) < 2 {
		t.Fatal("the commands fit into one entry")
	}
	for i, entry := range follow.Entries() {
		if ended := Of(state.Consumer(want.Name)).Ended().Without(want.Ended()); len(ended) > 0 {
			t.Fatalf("before entry %d, %d failed jobs have ended", i, ended.Count())
		}
		if err := state.Apply(entry); err != nil {
			t.Fatal(err)
		}
	}
	if !want.Same(*Of(state.Consumer(want.Name))) {
		t.Error("the copy is another consumer")
	}
}

// A restore can stop after any entry, and other partitions ask meanwhile which jobs have ended.
func TestInterruptedRestoreEndsNoFailedJob(t *testing.T) {
	for _, count := range []uint64{2, 3 * pieceRanges} {
		want := &Consumer{Name: "w", Config: wire.ConsumerConfig{Kind: wire.KindQueue}, Floor: 2 * count}
		want.Done = []consumers.Range{{Start: 2*count + 1, End: 4 * count}}
		for i := range count {
			want.Failed = append(want.Failed, consumers.Range{Start: 4*i + 1, End: 4*i + 2})
		}
		state := new(consumers.State)
		applyEach := func(commands *consumers.Commands) {
			for _, entry := range commands.Entries() {
				if err := state.Apply(entry); err != nil {
					t.Fatal(err)
				}
				if ended := Of(state.Consumer(want.Name)).Ended().Without(want.Ended()); len(ended) > 0 {
					t.Fatalf("%d of %d failed jobs have ended", ended.Count(), count)
				}
			}
		}
		for i, b := range want.Pieces() {
			piece, err := Decode(b)
			if err != nil {
				t.Fatal(err)
			}
			var create, advance consumers.Commands
			if i == 0 {
				piece.Create(&create)
				applyEach(&create)
			}
			piece.Advance(state.Consumer(want.Name), &advance)
			applyEach(&advance)
		}
		if !want.Same(*Of(state.Consumer(want.Name))) {
			t.Errorf("with %d failed jobs, the pieces add up to another consumer", count)
		}
	}
}

func TestRewindAcksNothing(t *testing.T) {
	for want, earlier := range map[string]Progress{
		"2 [{8 9}]": {Floor: 2, Done: []consumers.Range{{Start: 8, End: 9}}},
		"2 []":      {Floor: 2, Done: []consumers.Range{{Start: 8, End: 11}}},
		"5 []":      {Floor: 6},
	} {
		c := queue()
		if c.Rewind(earlier); fmt.Sprint(c.Floor, c.Done) != want {
			t.Errorf("%+v: got %+v, want %s", earlier, c.Progress, want)
		}
	}
}

func TestRenamedFiltersMatchTheSameRecords(t *testing.T) {
	subjects := []string{"a.b", "a.b.c", "a.b.d", "a.b.c.d"}
	for _, from := range []string{"a", "a.b", "OTHER"} {
		for _, to := range []string{"x", "x.y", "a.y"} {
			r := Renaming{from, to, subjects}
			for _, filter := range []string{">", "*.>", "a.>", "a.b", "a.b.>", "*.*", "*.b.c", "a.*.*", "*.*.*.d"} {
				for _, s := range subjects {
					matches := false
					for _, f := range r.filters([]string{filter}) {
						matches = matches || wire.Match(f, r.Subject(s))
					}
					if matches != wire.Match(filter, s) {
						t.Errorf("%+v: %s becomes %q, and %s becomes %s", r, filter, r.filters([]string{filter}), s, r.Subject(s))
					}
				}
			}
		}
	}
}

// No decoded consumer causes a panic, and none is ahead of the end after Truncate.
func FuzzDecode(f *testing.F) {
	for end := range uint64(11) {
		f.Add(queue().Encode(), end)
	}
	f.Fuzz(func(t *testing.T, b []byte, end uint64) {
		c, err := Decode(b)
		if err != nil {
			return
		}
		_ = c.Rename(Renaming{"jobs", "copy", []string{"jobs.>"}}) // the note may be anything
		c.Truncate(end)
		if c, err = Decode(c.Encode()); err != nil {
			t.Fatal(err)
		}
		if _, acked := consumers.Sum(c.Done); c.Floor+acked+c.Unacked() > end {
			t.Errorf("%+v is ahead of %d", c, end)
		}
	})
}
