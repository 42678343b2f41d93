package consume_test

import (
	"context"
	"errors"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
)

// commitAs commits an offset in partition 0. confirm stands for the coordinator, which has accepted lower offsets first.
func commitAs(t *testing.T, n *node.Node, st *catalog.Stream, name, fence string, offset uint64, confirm func() error) error {
	o := &consume.Offset{Stream: st, Next: offset}
	g := consume.Generation{Fence: fence, Number: offset, Confirm: func(context.Context, []*consume.Offset) error { return confirm() }}
	n.Consumers.CommitOffsets(t.Context(), name, g, []*consume.Offset{o}, Operator(n).Applicant(), func(context.Context) error { return nil })
	return o.Err
}

func isCurrent() error { return nil }

func TestLateCommitIsFenced(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	st := CreateOn(t, n, catalog.StreamSpec{Name: "orders", Subjects: []string{"orders"}})
	Publish(t, n, st, Values("orders", 100, "%d")...)
	part, errOver := consume.Of(ReplicaOn(t, n, st)), errors.New("the generation is over")
	isOver := func() error { return errOver }
	commit := func(fence string, offset uint64, confirm func() error, want error, stored uint64) {
		t.Helper()
		if err := commitAs(t, n, st, "g", fence, offset, confirm); !errors.Is(err, want) || part.States("g")[0].Floor != stored {
			t.Fatalf("commit of %d: %v, and the group is at %d; want %v and %d", offset, err, part.States("g")[0].Floor, want, stored)
		}
	}
	commit("first", 5, isCurrent, nil, 5)
	commit("first", 6, isOver, nil, 6) // the holder of the fence needs no second round
	commit("first", 4, isCurrent, nil, 6)
	commit("second", 90, isCurrent, nil, 90)
	commit("first", 10, isOver, errOver, 90)

	// The next generation commits between a confirmation and the arrival of its commit.
	var answer error
	commit("third", 20, func() error {
		given := answer
		commit("fourth", 90, isCurrent, nil, 90)
		answer = errOver
		return given
	}, errOver, 90)

	Administer(t, n).SeekTo("g", 1)
	commit("fourth", 95, isOver, errOver, 1)

	commit("fifth", 2, isCurrent, nil, 2)
	part.Lead(false) // another leader may have taken commits meanwhile
	part.Lead(true)
	commit("fifth", 3, isOver, errOver, 2)
}
