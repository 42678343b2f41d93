package placement

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/catalog"
)

// What an operator asks for is refused while too few nodes run, with the reason.
func TestChangeOfReplicasNeedsNodes(t *testing.T) {
	up := map[uint64]bool{1: true}
	for name, tc := range map[string]struct {
		nodes, joining []uint64
		refused        bool
	}{
		"all run":                       {[]uint64{1}, nil, false},
		"the only replica is down":      {[]uint64{2}, nil, true},
		"most are down":                 {[]uint64{1, 2, 3}, nil, true},
		"half are down":                 {[]uint64{1, 2}, nil, true},
		"a new replica does not count":  {[]uint64{2, 1}, []uint64{1}, true},
		"a new one that is down either": {[]uint64{1, 2}, []uint64{2}, false},
	} {
		st := &catalog.Stream{Name: "s", Partitions: []catalog.Partition{{Nodes: tc.nodes, Joining: tc.joining}}}
		var stay immovable
		stay.check(new(catalog.State), st, 0, up)
		if err := stay.err(); (err != nil) != tc.refused {
			t.Errorf("%s: %v", name, err)
		}
	}
	var stay immovable
	for _, name := range []string{"g", "f", "e", "d", "c", "b", "a"} {
		for range 2 {
			stay.check(new(catalog.State), &catalog.Stream{Name: name, Partitions: []catalog.Partition{{Nodes: []uint64{2}}}}, 0, up)
		}
	}
	if err := stay.err(); err == nil || !strings.Contains(err.Error(), "(2)") || !strings.HasSuffix(err.Error(), "Streams: a, b, c, d, e and 2 more") {
		t.Errorf("it does not name the streams: %v", err)
	}
}
