//go:build !race

package coordinator

import (
	"encoding/json"
	"reflect"
	"testing"
	"time"
)

// takeOver continues the group "g" from its saved state.
func (w *world) takeOver() {
	data, err := json.Marshal(w.Save("g"))
	w.is(err, nil)
	w.Reset()
	var saved []Saved
	w.is(json.Unmarshal(data, &saved), nil)
	for i := range saved {
		w.is(w.restore(w.now, w.open("g"), &saved[i]), nil)
	}
}

func TestRestoredGroupKeepsItsGeneration(t *testing.T) {
	w := newWorld(t, 1<<20)
	members := w.stable("", "pod")
	before, fence := w.Describe("g"), w.Fence("g")
	w.pass(session - time.Millisecond)
	w.takeOver()
	w.pass(session - time.Millisecond)
	for _, m := range members {
		w.is(w.Heartbeat(w.now, refOf(m)), nil)
		w.is(w.Commit(w.now, refOf(m)), nil)
	}
	if after := w.Describe("g"); !reflect.DeepEqual(before, after) || w.Fence("g") == fence {
		t.Errorf("the group was %+v with the fence %s, and is %+v with %s", before, fence, after, w.Fence("g"))
	}
}

func TestMissingMemberDelaysARebalanceBriefly(t *testing.T) {
	w := newWorld(t, 1<<20)
	members := w.stable("", "")
	w.takeOver()
	w.is(w.Heartbeat(w.now, refOf(members[0])), nil)
	w.join(request("", ""))
	if w.pass(returnTime - time.Millisecond); !w.Has("g", members[1].Member) {
		t.Fatal("the missing member had no time to return")
	}
	if w.pass(time.Millisecond); w.Has("g", members[1].Member) || !w.Has("g", members[0].Member) {
		t.Errorf("the group is %+v", w.Describe("g"))
	}
}

func TestStaticMemberRestartsDuringARebalance(t *testing.T) {
	w := newWorld(t, 1<<20)
	var stored []Saved
	w.Changed = func(name string) { stored = w.Save(name) }
	w.stable("pod")
	w.join(request("", ""))
	restarted := w.join(request("", "pod")).is(w, nil)
	w.Reset()
	w.is(w.restore(w.now, w.open("g"), &stored[0]), nil)
	w.join(request(restarted.Member, "pod")).is(w, errWaits)
}

func FuzzRestore(f *testing.F) {
	w := newWorld(f, 1<<20)
	w.stable("", "pod")
	seed, _ := json.Marshal(w.Save("g")[0])
	f.Add(seed)
	f.Fuzz(func(t *testing.T, data []byte) {
		w, s := newWorld(t, 1<<20), new(Saved)
		if json.Unmarshal(data, s) == nil && w.Restore(w.now, "g", s) == nil {
			r := request("", "")
			r.Group = w.Keys("g")[0]
			w.join(r)
			w.pass(rebalance)
		}
		if w.Reset(); w.budget.Used() != 0 {
			t.Errorf("%d bytes stay in use", w.budget.Used())
		}
	})
}
