package definitions

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

var (
	twoStreams = slices.Values([]Stream{{1, "a", []string{"a.>"}}, {2, "b", []string{"b.>"}}})
	streams    = Streams{Living: twoStreams, Complete: twoStreams}
)

func reading(filters ...string) *Consumer {
	return &Consumer{Config: wire.ConsumerConfig{Kind: wire.KindQueue, Filters: filters, Expire: time.Hour}}
}

func edits(all ...Edit) *Change { return &Change{Edits: all} }

// apply also passes the result through a snapshot, and checks that the table before stays as it is.
func apply(t testing.TB, table *Table, c *Change) *Table {
	t.Helper()
	before, _ := json.Marshal(table)
	next, err := table.Apply(c, streams)
	if after, _ := json.Marshal(table); err != nil || !bytes.Equal(before, after) {
		t.Fatalf("%v; the table was %s, and is %s", err, before, after)
	}
	data, _ := json.Marshal(next)
	restored := new(Table)
	if err := json.Unmarshal(data, restored); err != nil || restored.count != next.count || restored.bytes != next.bytes {
		t.Fatalf("%v; %d consumers with %d bytes return as %d with %d", err, next.count, next.bytes, restored.count, restored.bytes)
	}
	return restored
}

func TestStoredFormat(t *testing.T) {
	c := reading("a.x")
	c.Moves = []Move{{Kind: Seek, Offsets: map[uint64][]int64{1: {4, Unresolved}}, Start: wire.Start{From: wire.FromTime, Value: 9}}}
	got, _ := json.Marshal(apply(t, new(Table), edits(Edit{Name: "n", Put: []*Consumer{c}})))
	want := `{"last":1,"consumers":[{"id":1,"revision":1,"name":"n","config":{"Kind":2,"Filters":["a.x"],"AckWait":0,` +
		`"MaxDeliveries":0,"Backoff":null,"DeadLetter":"","Expire":3600000000000},` +
		`"moves":[{"revision":1,"kind":"seek","offsets":{"1":[4,-1]},"start":{"From":4,"Value":9}}]}]}`
	if string(got) != want {
		t.Errorf("%s, want %s", got, want)
	}
}

func TestChangesConflict(t *testing.T) {
	create := edits(new(Table).Edit("n", reading("a.x")))
	table := apply(t, new(Table), create)
	update, late := edits(table.Edit("n", table.Named("n")[0].Next())), &Change{Import: 1}
	table = apply(t, apply(t, table, update), late)
	for _, again := range []*Change{create, update, late} {
		if _, err := table.Apply(again, streams); !errors.Is(err, ErrConflict) {
			t.Errorf("%+v again: %v", again, err)
		}
	}
}

func TestOneConsumerOfANameReadsAStream(t *testing.T) {
	table := apply(t, new(Table), edits(new(Table).Edit("n", reading("a.x", "c.a"), reading("b.x", "c.b"))))
	_, err := table.Apply(edits(table.Edit("n", reading("a.y"))), streams)
	for _, err := range []error{err, table.Admits(Stream{3, "c", []string{"c.*"}})} {
		if !errors.Is(err, &wire.Error{Code: wire.CodeConsumerExists}) {
			t.Error(err)
		}
	}
	if err := table.Admits(Stream{3, "c", []string{"c.a"}}); err != nil {
		t.Error(err)
	}
}

// A member that was disconnected still knows an expiry, which the consumer has lost since.
func TestRemovedIsNotExpiredForAnOldMember(t *testing.T) {
	table := apply(t, new(Table), edits(new(Table).Edit("n", reading("a.x"))))
	next := table.Named("n")[0].Next()
	next.Config.Expire = 0
	table = apply(t, table, edits(table.Edit("n", next)))
	e := table.Edit("n")
	e.Delete = []uint64{next.ID}
	if table = apply(t, table, edits(e)); table.Expired("n", next.ID, time.Hour) {
		t.Error("the member would create the consumer again")
	}
}

// A member of the first consumer returns after the second one, which took its place, was removed.
func TestRemovalEndsTheMembersOfAnExpiredConsumer(t *testing.T) {
	table := apply(t, new(Table), edits(new(Table).Edit("n", reading("a"), reading("other"))))
	first, other := table.Named("n")[0].ID, table.Named("n")[1].ID
	end := func(id uint64, expires bool) {
		e := table.Edit("n")
		e.Delete = []uint64{id}
		table = apply(t, table, &Change{Edits: []Edit{e}, Expires: expires})
	}
	end(first, true)
	table = apply(t, table, edits(table.Edit("n", reading("a"))))
	end(table.Last, false)
	end(other, true)
	table = apply(t, table, edits(table.Edit("n", reading("a"))))
	third := table.Last
	end(third, true)
	for id, want := range map[uint64]bool{first: false, other: true, third: true} {
		if table.Expired("n", id, time.Hour) != want {
			t.Errorf("consumer %d: want expired %t", id, want)
		}
	}
}

func TestDeletedIsNeitherUnknownNorLost(t *testing.T) {
	table := apply(t, new(Table), edits(new(Table).Edit("n", reading("a.x"), reading("b.x"), reading("c"))))
	for id, expires := range []bool{true, false} {
		e := table.Edit("n")
		e.Delete = []uint64{uint64(id + 1)}
		if table = apply(t, table, &Change{Edits: []Edit{e}, Expires: expires}); table.Expired("n", e.Delete[0], time.Hour) != expires {
			t.Errorf("consumer %d: want expired %t", e.Delete[0], expires)
		}
	}
	for _, table := range []*Table{table, apply(t, table, &Change{Skip: 9})} {
		for id, want := range map[uint64]bool{0: false, 1: true, 2: true, 3: false, 9: false} {
			if table.Deleted("n", id) != want {
				t.Errorf("consumer %d after change %d: want deleted %t", id, table.Last, want)
			}
		}
	}
}

func TestMovesStayUntilFollowed(t *testing.T) {
	c := reading(">")
	c.Moves, c.Without = []Move{{Kind: Seek, Offsets: map[uint64][]int64{1: {4}, 2: {5}}}}, []uint64{2}
	table := apply(t, new(Table), &Change{Import: 1, Edits: []Edit{{Name: "m", Put: []*Consumer{reading("c")}}, {Name: "n", Put: []*Consumer{c}}}})
	table = apply(t, table, &Change{Followed: map[uint64]uint64{1: 1, 2: 2}})
	if got := fmt.Sprint(table.Named("n")[0].Moves[0].Offsets, table.Imported); got != "map[1:[4]] map[1:map[n:2]]" {
		t.Error(got)
	}
	table = table.Purged(1).Purged(2)
	if c := table.Named("n")[0]; len(c.Moves)+len(c.Without)+len(table.Imported) > 0 || c.Revision != 2 {
		t.Errorf("after the purge: %+v, %v", c, table.Imported)
	}
}

func TestLimits(t *testing.T) {
	for count, c := range map[int]*Consumer{MaxConsumers: reading("a.x"), 90: reading(slices.Repeat([]string{strings.Repeat("<", 255)}, 256)...)} {
		fill := &Change{Import: 1}
		for i := range count {
			fill.Edits = append(fill.Edits, Edit{Name: strconv.Itoa(i), Put: []*Consumer{c}})
		}
		table, err := new(Table).Apply(fill, streams)
		if err != nil {
			t.Fatal(err)
		}
		if data, _ := json.Marshal(table.Named("0")); len(data) > sizeOf(table.Named("0")) {
			t.Errorf("%d bytes count as %d", len(data), sizeOf(table.Named("0")))
		}
		_, err = table.Apply(edits(table.Edit("more", c)), streams)
		if limit := (&wire.Error{Code: wire.CodeLimit}); !errors.Is(err, limit) || !errors.Is(table.CheckRoom(), limit) {
			t.Errorf("one more than %d: %v", count, err)
		}
		next, err := table.Apply(edits(table.Edit("7", table.Named("7")[0].Next())), streams)
		if err != nil || !slices.Equal(next.ChangedSince(table), []string{"7"}) {
			t.Errorf("an update at the limit: %v", err)
		}
	}
}

func FuzzTable(f *testing.F) {
	f.Add([]byte(`{"last":1,"consumers":[{"id":1,"revision":1,"name":"n","moves":[{"offsets":{"1":[4]}}]}]}`),
		[]byte(`{"edits":[{"name":"n","seen":[1],"put":[{"config":{"Filters":["a.x"]}}]}],"import":1,"followed":{"1":1}}`))
	f.Fuzz(func(t *testing.T, snapshot, command []byte) {
		var table Table
		var c Change
		if json.Unmarshal(snapshot, &table) != nil || json.Unmarshal(command, &c) != nil {
			return
		}
		if _, err := table.Apply(&c, streams); err == nil {
			apply(t, &table, &c)
		}
	})
}
