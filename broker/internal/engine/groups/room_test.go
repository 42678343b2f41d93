package groups

import (
	"crypto/rand"
	"fmt"
	"maps"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/engine/coordinator"
)

func TestNoTeamFillsTheRoom(t *testing.T) {
	room, stored, noise := newGroupRoom(), make(map[string][]byte), make([]byte, 700<<10)
	_, _ = rand.Read(noise)
	store := func(name string, r *groupRecord) (fits bool) {
		changed, cut := room.changes(map[string]*groupRecord{name: r}, stored)
		maps.Copy(stored, changed)
		return stored[name] != nil && cut == nil
	}
	live := func(owner string) *groupRecord {
		m := coordinator.SavedMember{Assignment: noise}
		m.Owner.Name = owner
		return &groupRecord{Groups: []coordinator.Saved{{Members: []coordinator.SavedMember{m}}}}
	}
	empty := func(owner string) *groupRecord { return &groupRecord{ID: &noise, Streams: map[uint64]string{1: owner}} }
	store(unsweptName, new(groupRecord))
	for i := range 5 {
		got := [3]bool{store(fmt.Sprint("empty", i), empty("web")), store(fmt.Sprint("live", i), live("web")), stored[unsweptName] != nil}
		if got != [3]bool{i < 4, i < 4, i < 4} {
			t.Errorf("round %d: an empty group fits, members fit, the records count as complete: %v", i, got)
		}
	}
	if !store("pay", live("pay")) || !store("pay", empty("pay")) {
		t.Error("the group of another team does not fit")
	}
	store("live0", nil)
	store("empty4", nil)
	if !store("live4", live("web")) || !store("live1", live("web")) || !store(unsweptName, new(groupRecord)) {
		t.Error("deleted groups make no room")
	}
}
