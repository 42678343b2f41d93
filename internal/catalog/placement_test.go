package catalog

import "testing"

// A node of an older version would place the partitions elsewhere, so no command names nodes that are down until it is upgraded.
func TestAvoidNeedsAllNodes(t *testing.T) {
	s := nodes(t, 3)
	for formats, want := range map[int]int{formatDown: formatDown, formatDown - 1: 1} {
		s.Nodes[2].Formats = formats
		cmd := command{Op: opCreate, Create: &StreamSpec{Name: "s", Subjects: []string{"s"}, Partitions: 1, Replicas: 1}}
		if s.avoid(&cmd, []uint64{1}); cmd.format() != want {
			t.Errorf("a node reads format %d, and the command has format %d, want %d", formats, cmd.format(), want)
		}
	}
}
