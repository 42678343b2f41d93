package compat

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

// floor is the oldest data format that a node writes.
const floor = 21

// quickWithAll are the archives of TestStoredData. TestStoredMajority opens the killed clusters of these releases.
var quickWithAll = slices.Concat(
	without(archives("9d583a4-*", "eb67400-*", "c5d472e-*", "d28cc50-*"), killedClusters),
	[]string{"4c4a65d2-features"},
)

// TestStoredData starts all nodes on the files of a release, and checks all that they hold. No command upgrades them.
func TestStoredData(t *testing.T) { forEach(t, quickWithAll, (*fixture).openWithAll) }

func (f *fixture) openWithAll() {
	f.prepare()
	f.start(f.cluster.Nodes...)
	f.check()
	f.finish()
}

// check checks all that the archive holds. It changes the data, so a test calls it once.
func (f *fixture) check() {
	if used := f.status().Format.Used; used < floor {
		f.t.Errorf("the cluster uses format %d", used)
	}
	switch f.kind {
	case "clean":
		f.checkNumbers(5000)
	case "killed":
		f.checkNumbers(6000)
	case "one-stopped", "one-killed", "three-stopped", "three-killed", "secure", "backup":
		f.checkUsual()
	case "recovered":
		f.checkLosses()
	case "features":
		f.checkFeatures()
	case "format20":
		f.checkParcels(0)
		f.checkUsual()
	case "importing":
		f.checkParcels(600)
		f.checkUsual()
	case "moving":
		f.checkCargo()
	case "kafka-bucket":
		f.checkKafkaBucket()
	default:
		f.t.Fatalf("archives of the kind %q have no check", f.kind)
	}
}

// finish checks what needs all nodes, stops them, and checks their files.
func (f *fixture) finish() {
	if f.kind == "moving" && !f.survivor {
		f.checkMoved()
	}
	for _, node := range f.cluster.Nodes {
		node.Stop()
		f.checkErased(node.Dir())
	}
}

// status is the cluster as `cluster status` prints it.
type status struct {
	Nodes  []struct{ Zone string }
	Moves  []any
	Format struct{ Used int } `json:"data_format"`
}

// status also works while a node is down.
func (f *fixture) status() (s status) {
	f.t.Helper()
	out, _ := f.try(nil, "cluster", "status", "--json")
	f.must(json.Unmarshal([]byte(out), &s))
	return s
}

// awaitHealth waits until all nodes of a cluster are up, and all replicas have caught up.
func (f *fixture) awaitHealth() {
	if len(f.cluster.Nodes) > 1 {
		f.run("cluster", "status", "--wait", harness.Timeout.String())
	}
}
