package consume

import (
	"testing"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestDeposedLeaderDoesNotDoubleTheLag(t *testing.T) {
	state := func(partition uint32, high uint64) State {
		return State{StreamID: 1, Stream: &catalog.Stream{ID: 1}, Name: "n", Partition: partition, High: high}
	}
	got := (&answers{states: []State{state(0, 4), state(1, 7), state(0, 5), state(1, 6)}}).described()
	if len(got) != 2 || got[0].High != 5 || got[1].High != 7 {
		t.Errorf("%+v", got)
	}
}

func TestStatesMustFitTheCatalog(t *testing.T) {
	const read, unread, deleted = 1, 2, 3
	create := new(definitions.Table).Edit("n", &definitions.Consumer{Config: wire.ConsumerConfig{Filters: []string{"a"}}})
	table, err := new(definitions.Table).Apply(&definitions.Change{Edits: []definitions.Edit{create}}, definitions.Streams{})
	if err != nil {
		t.Fatal(err)
	}
	state := &catalog.State{Consumers: table, Streams: map[uint64]*catalog.Stream{read: {ID: read, Subjects: []string{"a"}},
		unread: {ID: unread, Subjects: []string{"b"}}, deleted: {ID: deleted, Subjects: []string{"a"}, Deleted: 1}}}
	for name, x := range map[string]struct {
		stream, definition uint64
		kept, silent       int
	}{
		"defined":          {read, 1, 1, 0},
		"local":            {unread, 0, 1, 0},
		"another consumer": {read, 2, 0, 1},
		"deleted consumer": {unread, 2, 0, 0},
		"deleted stream":   {deleted, 1, 0, 0},
	} {
		got := answers{states: []State{{StreamID: x.stream, Definition: x.definition, Name: "n"}}}
		if silent := got.reconcile(state, nil); len(got.states) != x.kept || len(silent) != x.silent {
			t.Errorf("%s: %d states and %d silent partitions, want %d and %d", name, len(got.states), len(silent), x.kept, x.silent)
		}
	}
}
