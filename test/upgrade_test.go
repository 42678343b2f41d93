//go:build linux && long

package test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/testing/harness"
)

const (
	// previousRelease is the commit of version 0.3.0. No test builds an older one: test/compat has their data.
	previousRelease = "4c4a65d2"
	// previousFormat is the newest data format of that release.
	previousFormat = 21
)

// TestUpgradeFromPrevious upgrades the nodes of the previous release one at a time, under load and with default settings.
func TestUpgradeFromPrevious(t *testing.T) {
	u := startUpgrade(t, newPreviousCluster(t))
	u.wantFormat(previousFormat)
	u.upgradeAll()
	u.finish("upgrade from the previous release")
}

// TestUpgradeFromFormat20 does the same with a cluster whose upgrade from 0.2.0 is not finished. The first new node
// finishes it.
func TestUpgradeFromFormat20(t *testing.T) {
	u := startUpgrade(t, previousClusterAtFormat20(t))
	u.wantFormat(20)
	u.upgradeAll()
	u.finish("upgrade from format 20")
}

// TestUpgradeWhileFormat20IsKept: a new node ends while another one keeps the rollback to 0.2.0, and names that node.
// The previous release then continues on its directory.
func TestUpgradeWhileFormat20IsKept(t *testing.T) {
	u := startUpgrade(t, previousClusterAtFormat20(t))
	first, holder := u.Nodes[0], u.Nodes[2]
	holder.UseEnv([]string{storedSecret, "TIDEWIRE_CLUSTER_MAX_FORMAT=20"})
	u.restart(holder, u.old)

	first.Stop()
	first.Use(u.today)
	var holderID uint64
	for _, n := range u.nodes() {
		if n.Address == holder.Address() {
			holderID = n.ID
		}
	}
	u.says(fmt.Sprint(first.TryStart()), fmt.Sprint("cluster.max-format of node ", holderID))
	first.Use(u.old)
	first.Start()
	u.wantFormat(20)

	holder.UseEnv([]string{storedSecret})
	u.restart(holder, u.old)
	u.restart(first, u.today)
	u.wantFormat(previousFormat)
	u.finish("upgrade after a refusal")
}

// TestRollback upgrades all nodes under load with cluster.max-format, and returns them to the previous release. Then it
// upgrades them again without the setting.
func TestRollback(t *testing.T) {
	u := startUpgrade(t, newPreviousCluster(t))
	backups := t.TempDir()
	u.Tidewire("stream", "create", "jobs", "--replicas", "3")
	u.Tidewire("stream", "create", "results", "--replicas", "3")

	u.restartAll(u.today, fmt.Sprint("TIDEWIRE_CLUSTER_MAX_FORMAT=", previousFormat))
	u.publishAndConsume("after the upgrade")
	u.importAndForward("new nodes")
	u.Tidewire("consumer", "pause", "readers")
	u.Tidewire("consumer", "resume", "readers")
	u.Tidewire("backup", "create", backups, "--stream", "fresh")
	u.Tidewire("stream", "edit", "fresh", "--replicas", "2", "--yes")
	u.Tidewire("stream", "edit", "fresh", "--replicas", "3", "--yes")
	u.Nodes[0].Kill()
	u.Nodes[0].Start()
	u.says(u.Tidewire("cluster", "status", "--wait", "1m"), "rollback: possible to 0.3.0")
	u.wantFormat(previousFormat)

	u.restartAll(u.old)
	u.publishAndConsume("after the rollback")
	u.importAndForward("old nodes")
	target := harness.NewServer(t, harness.Config{Binary: u.old}).Address()
	u.runOld(target, "backup", "restore", backups, "--replicas", "1")
	u.says(u.runOld(target, "sub", "fresh", "--from", "first", "--no-follow"), "after the upgrade")

	u.restartAll(u.today)
	u.awaitNewestFormat()
	u.publishAndConsume("after the second upgrade")
	u.importAndForward("new format")
	const results = "new nodes\nold nodes\nnew format\n"
	if got := u.Tidewire("sub", "results", "--from", "first", "--no-follow"); got != results {
		t.Errorf("the results are %q, want %q", got, results)
	}
	u.says(u.Tidewire("consumer", "redrive", "workers", "--yes"), "1 failed job was redriven")
	u.finish("rollback to the previous release")
}

func newPreviousCluster(t *testing.T) *harness.Cluster {
	old := harness.Release(t, previousRelease)
	return harness.NewCluster(t, harness.ClusterConfig{Place: func(_ int, cfg *harness.Config) { cfg.Binary = old }})
}

// storedSecret is the secret of the clusters in compat/testdata.
const storedSecret = "TIDEWIRE_CLUSTER_SECRET=only-for-these-test-fixtures"

// previousClusterAtFormat20 starts the previous release on the files of a cluster of 0.2.0.
func previousClusterAtFormat20(t *testing.T) *harness.Cluster {
	old := harness.Release(t, previousRelease)
	dir := harness.Dir(t)
	harness.Command{Args: []string{"tar", "-xzf", "test/compat/testdata/d28cc50-three-stopped.tgz", "-C", dir}}.Run(t)
	addresses := []string{harness.FreeAddress(t), harness.FreeAddress(t), harness.FreeAddress(t)}
	c := harness.NewCluster(t, harness.ClusterConfig{Place: func(node int, cfg *harness.Config) {
		*cfg = harness.Config{
			Binary:  old,
			Dir:     filepath.Join(dir, fmt.Sprint("node", node+1)),
			Address: addresses[node],
			Flags:   []string{"--cluster-nodes", strings.Join(addresses, ","), "--tiering-store", filepath.Join(dir, "store")},
			Env:     []string{storedSecret},
			Manual:  true,
		}
	}})
	c.Start(c.Nodes...)
	c.Tidewire("cluster", "status", "--wait", "1m")
	return c
}

// upgrade is a cluster under load whose nodes change between the previous release and this build.
type upgrade struct {
	*testCluster
	old, today string // the binaries
	ctx        context.Context
	client     *client.Client
}

// startUpgrade starts the load, and has the previous release create a consumer group.
func startUpgrade(t *testing.T, c *harness.Cluster) *upgrade {
	rng := rand.New(rand.NewPCG(harness.Seed(t), 30))
	u := &upgrade{
		old:         harness.Release(t, previousRelease),
		today:       harness.Binary(t, harness.Plain),
		testCluster: newTestCluster(t, c, rng, nil).startLoad(),
		ctx:         harness.Context(t),
		client:      harness.Connect(t, c.Addresses()),
	}
	u.Tidewire("stream", "create", "fresh", "--replicas", "3")
	u.publishAndConsume("before")
	return u
}

// upgradeAll replaces the binary of one node after the other. The first node goes back once on the way.
func (u *upgrade) upgradeAll() {
	u.restart(u.Nodes[0], u.today)
	u.wantFormat(previousFormat)
	u.restart(u.Nodes[0], u.old)
	for i, s := range u.Nodes {
		u.restart(s, u.today)
		u.publishAndConsume(fmt.Sprint("after upgrade ", i+1))
	}
	u.awaitNewestFormat()

	u.runOld(u.Addresses(), "pub", "fresh", "from an old client")
	u.says(u.runOld(u.Addresses(), "sub", "fresh", "--as", "readers", "--count", "1"), "from an old client")
}

// restart stops a node, and starts it with a binary. Clients publish before it and meanwhile.
func (u *upgrade) restart(s *harness.Server, binary string) {
	u.t.Helper()
	u.await(1000)
	s.Stop()
	s.Use(binary)
	u.await(1000)
	s.Start()
}

// restartAll restarts one node after the other with a binary and more variables.
func (u *upgrade) restartAll(binary string, env ...string) {
	u.t.Helper()
	for _, s := range u.Nodes {
		s.UseEnv(append(harness.ClusterEnv(), env...))
		u.restart(s, binary)
	}
}

// awaitNewestFormat waits until the cluster has begun the format of this build by itself.
func (u *upgrade) awaitNewestFormat() {
	u.t.Helper()
	u.Tidewire("cluster", "upgrade", "--yes")
	u.wantFormat(catalog.NewestFormat)
}

func (u *upgrade) wantFormat(want int) {
	u.t.Helper()
	var status struct {
		Format struct{ Used int } `json:"data_format"`
	}
	if err := json.Unmarshal([]byte(u.Tidewire("cluster", "status", "--wait", "1m", "--json")), &status); err != nil {
		u.t.Fatal(err)
	}
	if status.Format.Used != want {
		u.t.Fatalf("the cluster uses format %d, want %d", status.Format.Used, want)
	}
}

// runOld runs a command of the previous release.
func (u *upgrade) runOld(server string, args ...string) string {
	u.t.Helper()
	return harness.Command{Args: append([]string{u.old}, args...), Env: []string{"TIDEWIRE_SERVER=" + server}}.Run(u.t)
}

func (u *upgrade) says(got, want string) {
	u.t.Helper()
	if !strings.Contains(got, want) {
		u.t.Fatalf("want %q in: %s", want, got)
	}
}

// publishAndConsume publishes a value, which must be the next one that the consumer group gets.
func (u *upgrade) publishAndConsume(value string) {
	u.t.Helper()
	in, err := u.client.Consumer(u.ctx, "readers", "fresh")
	if err != nil {
		u.t.Fatal(err)
	}
	defer in.Close()
	if _, err := u.client.Publish(u.ctx, client.Message{Subject: "fresh", ID: value, Value: []byte(value)}); err != nil {
		u.t.Fatal(err)
	}
	for rec, err := range in.All(u.ctx) {
		if err != nil || string(rec.Value) != value {
			u.t.Fatalf("got %q, %v; want %q", rec.Value, err, value)
		}
		break
	}
	if err := in.CommitAll(u.ctx); err != nil {
		u.t.Fatal(err)
	}
}

// importAndForward uses the features that write other data in the newest format. It imports two jobs twice, rejects
// the first one, and forwards the second one twice.
func (u *upgrade) importAndForward(value string) {
	u.t.Helper()
	for range 2 {
		pub := []string{u.today, "pub", "jobs", "--id", value, "--server", u.Addresses()}
		harness.Command{Args: pub, Stdin: "rejected\n" + value + "\n"}.Run(u.t)
	}
	q, err := u.client.Queue(u.ctx, "workers", "jobs")
	if err != nil {
		u.t.Fatal(err)
	}
	defer q.Close()
	for job, err := range q.All(u.ctx) {
		if err != nil {
			u.t.Fatal(err)
		}
		if string(job.Value) == "rejected" {
			job.Reject("on purpose")
			continue
		}
		result := client.Message{Subject: "results", Value: job.Value}
		_, err = u.client.Publish(u.ctx, job.Input().Result(0, result))
		if err := errors.Join(err, job.Forward(u.ctx, result), q.Flush(u.ctx)); err != nil {
			u.t.Fatal(err)
		}
		return
	}
}

// finish stops the load, and checks that no publish has failed and no record is lost.
func (u *upgrade) finish(name string) {
	u.t.Helper()
	report(u.t, name, u.journal, "%d records acknowledged, 0 lost", u.testCluster.finish().Acked)
}
