package engine

import (
	"crypto/rand"
	"fmt"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/coordinator"
)

func TestNoTeamFillsTheRoomForMembers(t *testing.T) {
	stored, saved, noise := make(map[string][]byte), make(map[string]savedSize), make([]byte, 700<<10)
	_, _ = rand.Read(noise)
	store := func(name string, r *groupRecord) (fits bool) {
		data, cut := newGroupRoom(stored, saved).encode(name, r)
		stored[name] = data
		return data != nil && !cut
	}
	groupOf := func(owner string) *groupRecord {
		m := coordinator.SavedMember{Assignment: noise}
		m.Owner.Name = owner
		return &groupRecord{Groups: []coordinator.Saved{{Members: []coordinator.SavedMember{m}}}}
	}
	for i := range 10 {
		if dead, live := store(fmt.Sprint("dead", i), &groupRecord{ID: &noise}), store(fmt.Sprint("web", i), groupOf("web")); dead != (i < 8) || live != (i < 4) {
			t.Errorf("round %d: an empty group fits: %v, members fit: %v", i, dead, live)
		}
	}
	store("web0", nil)
	if !store("pay", groupOf("pay")) || !store("web9", groupOf("web")) || !store("web9", groupOf("web")) {
		t.Error("a group within the limits does not fit")
	}
}
