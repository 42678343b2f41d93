package catalog

import (
	"errors"
	"testing"

	"github.com/tidewire/tidewire/raft"
)

// A snapshot makes only those outcomes unknown that are not known yet. Otherwise a node that joins would ask again, and get a second number.
func TestSnapshotKeepsKnownResult(t *testing.T) {
	m := newMachine(nil, nil)
	id, known := m.proposals.begin()
	_, open := m.proposals.begin()
	m.proposals.answer(id, result{node: &Node{ID: 2}})
	if err := m.Restore(nil); err != nil {
		t.Fatal(err)
	}
	if r := <-known; r.err != nil || r.node.ID != 2 {
		t.Errorf("the command that was applied has the result %+v", r)
	}
	if r := <-open; !errors.Is(r.err, raft.ErrUnknownOutcome) {
		t.Errorf("the other one has %+v", r)
	}
}
