//go:build long

package test

import (
	"encoding/json"
	"math/rand/v2"
	"os/exec"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

// TestBackupUnderLoad backs up a cluster under load, also while a node is killed. A single node gets the backup and has all records that were
// acknowledged before the backup began, at their offsets. Then the cluster loses the stream, and gets it back from a backup of that node.
func TestBackupUnderLoad(t *testing.T) {
	c := newTestCluster(t, harness.NewCluster(t, harness.ClusterConfig{}), rand.New(rand.NewPCG(harness.Seed(t), 0)), nil)
	for _, records := range []int{1, 32} {
		c.producers = append(c.producers, harness.StartProducer(t, c.journal, c.Addresses(), harness.ProducerConfig{BatchRecords: records, InFlight: 64 << 10}))
	}
	store := t.TempDir()
	create := func(c *harness.Cluster) (records, fresh uint64) {
		t.Helper()
		var made struct {
			Records uint64 `json:"records"`
			New     uint64 `json:"new_records"`
		}
		if err := json.Unmarshal([]byte(c.Tidewire("backup", "create", store, "--json")), &made); err != nil {
			t.Fatal(err)
		}
		return made.Records, made.New
	}
	c.await(500)
	first, _ := create(c.Cluster)
	c.await(500)
	mark := c.journal.Mark()
	victim := c.Leader(c.journal, 0)
	killed := make(chan struct{})
	go func() {
		defer close(killed)
		victim.Kill()
	}()
	second, fresh := create(c.Cluster)
	<-killed
	if second != first+fresh || fresh == 0 {
		t.Errorf("the second backup has %d records, the first %d, and %d are new", second, first, fresh)
	}
	c.Start(victim)
	for _, p := range c.producers {
		p.Finish(t)
	}
	harness.Command{Args: []string{harness.Binary(t, harness.Plain), "backup", "verify", store}}.Run(t)

	one := harness.NewCluster(t, harness.ClusterConfig{Nodes: 1})
	one.Tidewire("backup", "restore", store)
	v := c.journal.MustCheckMark(t, one.Nodes[0].Address(), mark)
	if v.Records != int(second) {
		t.Errorf("the node has %d records, the backup %d", v.Records, second)
	}

	store = t.TempDir()
	create(one)
	c.Tidewire("stream", "rm", c.journal.Stream, "--yes")
	c.Tidewire("backup", "restore", store, "--replicas", "3")
	c.journal.MustCheckMark(t, c.Nodes[1].Address(), mark)
}

// TestBackupAtLaggingNode asks for a backup at a node that has missed a new stream. There is no backup, or it has that stream.
func TestBackupAtLaggingNode(t *testing.T) {
	t.Parallel()
	sw := harness.NewSwitch(t)
	c := harness.NewCluster(t, harness.ClusterConfig{Switch: sw})
	c.Tidewire("pub", "early", "1")
	c.Tidewire("cluster", "status", "--wait", "60s")
	behind := c.Nodes[2]
	sw.Isolate(behind.Address())
	c.Tidewire("stream", "create", "late", "--replicas", "1")
	backup := func() (streams int, err error) {
		out, err := exec.CommandContext(harness.Context(t), harness.Binary(t, harness.Plain), "backup", "create", t.TempDir(), "--json", "--server", behind.Address()).Output()
		var made struct{ Streams []any }
		if err == nil {
			err = json.Unmarshal(out, &made)
		}
		return len(made.Streams), err
	}
	if streams, err := backup(); err == nil && streams != 2 {
		t.Errorf("the backup has %d of 2 streams", streams)
	}
	sw.Heal()
	c.Tidewire("cluster", "status", "--wait", "60s")
	if streams, err := backup(); err != nil || streams != 2 {
		t.Errorf("the backup has %d of 2 streams: %v", streams, err)
	}
}
