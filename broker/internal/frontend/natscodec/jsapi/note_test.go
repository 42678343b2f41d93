package jsapi

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/catalog"
)

func TestNoteKeepsWhetherStorageWasGiven(t *testing.T) {
	for settings, given := range map[string]bool{
		`{"name":"a","storage":"file"}`:                      false,
		`{"name":"a","storage":"memory"}`:                    true,
		`{"name":"a","storage":"file","storage_given":true}`: true,
		`{"storage_given":true,"name":"a","storage":"file"}`: true,
	} {
		notes, err := RestoredNotes(settings)
		st := &catalog.Stream{Name: "a", Notes: notes}
		// Nodes of 0.2.0 look for the field at the end.
		last := strings.HasSuffix(SavedSettings(st), `"consumer_limits":{},"storage_given":true}`)
		if err != nil || ConfigOf(st).anyStorage == given || last != given {
			t.Errorf("%s becomes %v: %v", settings, notes, err)
		}
	}
}
