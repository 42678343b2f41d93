package compat

import (
	"fmt"
	"hash/crc32"
	"maps"
	"strconv"
	"strings"
	"testing"
)

// killedClusters has one archive of three nodes for each release with clusters.
var killedClusters = archives("*-three-killed")

// TestStoredMajority starts two of three nodes, and checks all that they hold. Then the third node joins them.
func TestStoredMajority(t *testing.T) { forEach(t, killedClusters, (*fixture).openWithTwo) }

func (f *fixture) openWithTwo() {
	f.prepare()
	late := f.cluster.Nodes[0]
	if f.kind == "moving" {
		late = f.cluster.Nodes[2] // its partitions have only two replicas
	}
	f.start(f.cluster.Others(late)...)
	f.check()
	f.start(late)
	f.awaitHealth()

	// The late node now makes the majority for a change of the catalog, and for a record.
	if f.kind != "moving" {
		other := f.cluster.Nodes[1]
		other.Stop()
		f.run("stream", "create", "joined", "--replicas", "3")
		f.same("the offset of a new record", decode[ack](f, "pub", "joined", "first"), ack{})
		f.start(other)
	}
	f.finish()
}

// TestRecoverBeforeMigration runs `cluster recover` on the files of one node, as its release has left them.
func TestRecoverBeforeMigration(t *testing.T) { forEach(t, killedClusters, (*fixture).openSurvivor) }

func (f *fixture) openSurvivor() {
	f.run("cluster", "recover", "node1", "--yes")
	f.survivor = true
	f.prepare()
	f.start(f.cluster.Nodes...)
	for _, s := range f.streams() {
		dismiss := []string{"partition", "dismiss", "--yes", s.Name}
		for _, p := range s.Partitions {
			dismiss = append(dismiss, strconv.Itoa(p.Number))
		}
		f.run(dismiss...)
	}
	f.check()
	f.finish()
}

// TestOldMaxFormatIsRefused: a node whose setting promises a rollback to 0.2.0 does not start, and changes no file.
func TestOldMaxFormatIsRefused(t *testing.T) {
	forEach(t, []string{"d28cc50-one-killed", "d28cc50-three-stopped"}, func(f *fixture) {
		f.prepare("--cluster-max-format", "20")
		node := f.cluster.Nodes[0]
		before := f.checksums(node.Dir())
		if err := node.TryStart(); !strings.Contains(fmt.Sprint(err), "cannot keep data format 20") {
			f.t.Errorf("the start says: %v", err)
		}
		if !maps.Equal(f.checksums(node.Dir()), before) {
			f.t.Error("the node has changed its files")
		}
	})
}

// checksums returns those of the files below a directory, by path.
func (f *fixture) checksums(dir string) map[string]uint32 {
	sums := make(map[string]uint32)
	f.eachFile(dir, func(path string, contents []byte) { sums[path] = crc32.ChecksumIEEE(contents) })
	return sums
}
