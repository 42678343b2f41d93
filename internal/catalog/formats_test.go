package catalog

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// The newest format does not begin while a node lacks it or holds it back. Afterwards no older node can return.
func TestUpgradeNeedsAllNodes(t *testing.T) {
	c, all := newTestCluster(t, 3, nil)
	announce := func(run string, formats int) error {
		node := *c.same(all...).Nodes[2]
		node.Run = run
		node.Formats = formats
		node.Boot++
		return all[1].Announce(t.Context(), node)
	}
	for why, run := range map[string]string{
		"node 2.1: the version that it last ran is too old": NewRun(0),
		"cluster.max-format of node 2":                      NewRun(FloorFormat),
	} {
		if err := announce(run, FloorFormat); err != nil {
			t.Fatal(err)
		}
		before := c.same(all...)
		for _, m := range all {
			if err := m.Upgrade(t.Context()); !errors.Is(err, ErrUnsupported) || !strings.Contains(err.Error(), why) {
				t.Errorf("%v, want %q", err, why)
			}
			for _, op := range []op{opUpgrade, opLease} { // as a node with a stale catalog would
				if _, err := m.propose(t.Context(), command{Op: op, Format: NewestFormat}); !errors.Is(err, raft.ErrRefused) {
					t.Errorf("the leader answers %s with %v", op, err)
				}
			}
		}
		now := c.same(all...)
		if r := now.Rollback(); now.Index != before.Index || r.Allowed != FloorFormat || !slices.Equal(r.To, []Release{lastRelease}) {
			t.Errorf("index %d after %d, rollback %+v", now.Index, before.Index, r)
		}
	}

	if err := announce(NewRun(0), NewestFormat); err != nil {
		t.Fatal(err)
	}
	c.same(all...) // Upgrade checks the node's own catalog first
	if err := errors.Join(all[1].Upgrade(t.Context()), all[2].Upgrade(t.Context())); err != nil {
		t.Fatal(err)
	}
	if r := c.same(all...).Rollback(); r.Used != NewestFormat || len(r.To) > 0 {
		t.Errorf("after the upgrade: %+v", r)
	}
	if err := announce(NewRun(0), FloorFormat); !errors.Is(err, raft.ErrRefused) {
		t.Errorf("an older node returns: %v", err)
	}
}

// The floor begins without a node that last ran an old build. It includes the lease that nodes of 0.3.0 need.
func TestFloorNeedsOnlyAMajority(t *testing.T) {
	c := &testCluster{T: t, net: &network{groups: make(map[raft.ServerID]*raft.Group), cut: make(map[raft.ServerID]bool)}}
	first := c.start(&Node{ID: 1, Incarnation: 1, Address: "n1:1"}, t.TempDir(), false)
	old := *first.State().Nodes[1]
	old.Formats = 14
	old.Boot++
	if err := first.Announce(t.Context(), old); err != nil {
		t.Fatal(err)
	}
	if _, err := first.CreateStream(t.Context(), StreamSpec{Name: "a"}); !errors.Is(err, raft.ErrRefused) || first.State().Format != formatNodes {
		t.Errorf("a change before the floor: %v, format %d", err, first.State().Format)
	}
	if err := first.BeginFloor(t.Context()); err != nil {
		t.Fatal(err)
	}
	begun := first.State()
	if begun.Format != FloorFormat || begun.EarlierFormat != formatBelowFloor || begun.NextProducer != 1 {
		t.Errorf("after the floor: %+v", begun)
	}
	if err := first.BeginFloor(t.Context()); err != nil || first.State().Index != begun.Index {
		t.Errorf("a repetition: %v, index %d after %d", err, first.State().Index, begun.Index)
	}
}

// Readers always get a table of consumers, but the stored state gets it only with the entry that begins the floor.
func TestReplayBelowTheFloor(t *testing.T) {
	m := newMachine(nil, func(err error) { t.Error(err) })
	var begun []int
	m.formatBegun = func(format int) { begun = append(begun, format) }
	for i, payload := range []string{
		`{"format":1,"op":"create-stream","node":1,"create":{"Name":"a","Subjects":["a"],"Partitions":1,"Replicas":1}}`,
		`{"format":1,"op":"create-stream","node":1,"create":{"Name":"b","Subjects":["b"],"Partitions":1,"Replicas":1}}`,
		`{"format":21,"op":"upgrade"}`,
		`{"format":1,"op":"create-stream","node":1,"create":{"Name":"c","Subjects":["c"],"Partitions":1,"Replicas":1}}`,
		`{"format":22,"op":"upgrade"}`,
	} {
		m.Apply(storage.Entry{Index: storage.Index(i + 1), Payload: []byte(payload)})
		snapshot, err := m.Snapshot()
		var stored State
		if err := errors.Join(err, json.Unmarshal(snapshot, &stored)); err != nil {
			t.Fatal(err)
		}
		unsurveyed := len(m.state.Load().Consumers.Unsurveyed)
		if hasTable := stored.Consumers != nil; hasTable != (i >= 2) || unsurveyed != min(i+1, 2) {
			t.Errorf("after entry %d, %d streams are unsurveyed, and the snapshot is %s", i+1, unsurveyed, snapshot)
		}
	}
	if !slices.Equal(begun, []int{FloorFormat, NewestFormat}) {
		t.Errorf("the formats %v have begun", begun)
	}
}
