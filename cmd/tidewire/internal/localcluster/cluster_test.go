package localcluster

import (
	"slices"
	"testing"
)

// No node runs here, as when two clusters start at the same time, or when one starts while a node of the other is down.
func TestClustersGetDifferentPorts(t *testing.T) {
	addresses := func(dir string) []string {
		all, err := addressesFrom("127.0.0.1:0", dir, 3)
		if err != nil || len(all) != 3 {
			t.Fatalf("%s gets %v, error %v", dir, all, err)
		}
		return all
	}
	first, second := addresses("/clusters/first"), addresses("/clusters/second")
	if slices.ContainsFunc(first, func(a string) bool { return slices.Contains(second, a) }) {
		t.Errorf("one cluster gets %v, and the other %v", first, second)
	}
	if again := addresses("/clusters/first"); !slices.Equal(again, first) {
		t.Errorf("a cluster has had %v, and gets %v", first, again)
	}
}
