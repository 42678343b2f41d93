package broker

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/admin"
	"github.com/tidewire/tidewire/broker/nats"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// diary publishes records of several people, and remembers what must stay when those of alice go.
type diary struct {
	number int
	stays  []string
}

const secret = "SECRET-of-alice"

// publish publishes batches of 10 records, every other one compressed. The third record of each is alice's.
func (d *diary) publish(p *peer, st wire.StreamInfo, batches int) {
	p.t.Helper()
	corr, _ := p.open(st, wire.Open{})
	for sequence := range batches {
		var all []message
		for i := range 10 {
			d.number++
			who := fmt.Sprint("person-", i)
			m := message{"users." + who, who, fmt.Sprintf("%d %s", d.number, strings.Repeat("diary ", 60))}
			if i == 2 {
				m = message{"users.alice", "alice", fmt.Sprintf("%s %d", secret, d.number)}
			} else {
				d.stays = append(d.stays, m.value)
			}
			all = append(all, m)
		}
		p.send(wire.AppendPublish(nil, corr, encode(p.t, uint64(sequence*10), sequence%2 == 0, all...)))
		var a wire.Ack
		if err := a.Decode(p.recv(wire.OpAck).Body); err != nil {
			p.t.Fatal(err)
		}
	}
	p.send(wire.AppendEmpty(nil, wire.OpClose, corr))
	p.recv(wire.OpOK)
}

// filesWith returns the files below dir that contain a text.
func filesWith(t testing.TB, dir, text string) (found []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return nil // a node removes files meanwhile
		}
		if b, err := os.ReadFile(path); err == nil && bytes.Contains(b, []byte(text)) {
			found = append(found, path)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// erased waits until the leader of a stream's first partition has ended all erasures. A follower may not even know of them yet.
func erased(t *testing.T, stream uint64, nodes ...*Node) {
	t.Helper()
	eventually(t, "the end of the erasure", func() bool {
		return slices.ContainsFunc(nodes, func(n *Node) bool {
			p := n.partitions.all()[partKey{stream, 0}]
			return p != nil && p.raft.IsLeader() && len(p.erasures.all()) == 0
		})
	})
}

// One replica is down when an erasure begins, and the leader stops directly afterwards. In the end, no disk has a byte of the erased records,
// and all others are there.
func TestErasure(t *testing.T) {
	t.Parallel()
	for _, keep := range []uint32{0, 64} {
		t.Run(fmt.Sprintf("keep=%d", keep), func(t *testing.T) {
			small := func(c *Config) { c.SegmentBytes = 64 << 10 }
			nodes := startCluster(t, 3, small)
			st := connectLatest(t, nodes[0]).create(wire.CreateStream{Name: "users", Subjects: []string{"users.>"}, Replicas: 3, KeepLatest: keep})
			leads := func(n *Node) bool {
				p := n.partitions.all()[partKey{st.ID, 0}]
				return p != nil && p.raft.IsLeader()
			}
			leader := func() (found int) {
				t.Helper()
				eventually(t, "a leader", func() bool { found = slices.IndexFunc(nodes, leads); return found >= 0 })
				return found
			}
			var d diary
			at := leader()
			d.publish(connect(t, nodes[at]), st, 25)
			away := (at + 1) % 3
			stopNode(t, nodes[away])
			d.publish(connect(t, nodes[at]), st, 25)
			begun, why := (&adminErasures{nodes[at]}).Erase(t.Context(), admin.Erase{ID: "e", Stream: st.ID, Subject: "users.alice"})
			if len(begun) != 1 || begun[0].Below != 500 { // why says that a node is down
				t.Fatalf("%+v, %v", begun, why)
			}
			stopNode(t, nodes[at])
			other := nodes[3-at-away]
			for _, i := range []int{away, at} {
				nodes[i] = startNode(t, nodes[i].data.dir, small, inCluster(other))
			}
			c, err := client.Connect(t.Context(), other.Addr().String()) // the leader may still change
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			if _, err := c.Publish(t.Context(), client.Message{Subject: "users.alice", Value: []byte("later")}); err != nil {
				t.Fatal(err)
			}
			d.stays = append(d.stays, "later") // it came after the erasure
			erased(t, st.ID, nodes...)
			for _, n := range nodes {
				got := fetchAll(t, n, n.catalog.State().Streams[st.ID])
				slices.Sort(got)
				slices.Sort(d.stays)
				if !slices.Equal(got, d.stays) {
					t.Errorf("node %d has %d records, want %d", n.identity.Node, len(got), len(d.stays))
				}
				if found := filesWith(t, n.data.dir, secret); len(found) > 0 {
					t.Errorf("node %d still has erased records in %v", n.identity.Node, found)
				}
			}
		})
	}
}

// A refusal is the same at each node, whichever leads the partition.
func TestRefusedErasureAnywhere(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	st := connect(t, nodes[0]).create(wire.CreateStream{Name: "users", Replicas: 3})
	beyond := wire.Start{From: wire.FromOffset, Value: 999}
	for _, n := range nodes {
		eventually(t, "the refusal", func() bool { // there may be no leader yet
			_, err := (&adminErasures{n}).Erase(t.Context(), admin.Erase{ID: "e", Stream: st.ID, Before: &beyond})
			return errors.Is(err, &wire.Error{Code: wire.CodeOffsetRange})
		})
	}
}

// While one node is too old, nothing is erased, and no record gets a time to live.
func TestAnOldNodeHoldsBackErasures(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	announce(t, nodes, cluster.FormatErasures-1)
	created := createOn(t, nodes[0], cluster.StreamSpec{Name: "a", Replicas: 1})
	leader := leaderOf(t, nodes, created)
	e := admin.Erase{ID: "e", Stream: created.ID, Key: []byte("k")}
	refused := "node 2.1"
	if begun, err := (&adminErasures{leader}).Erase(t.Context(), e); len(begun) > 0 || err == nil || !strings.Contains(err.Error(), refused) {
		t.Errorf("%+v, %v", begun, err)
	}
	c, err := client.Connect(t.Context(), leader.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	m := client.Message{Subject: "a", TTL: time.Hour}
	if _, err := c.Publish(t.Context(), m); !errors.Is(err, client.ErrUnsupported) || !strings.Contains(err.Error(), refused) {
		t.Errorf("a record with a time to live: %v", err)
	}
	announce(t, nodes, 0)
	if _, err := (&adminErasures{leader}).Erase(t.Context(), e); err != nil {
		t.Error(err)
	}
	if _, err := c.Publish(t.Context(), m); err != nil {
		t.Error(err)
	}
}

// A replica has moved away from a node that is down. That node still has the records, so the erasure is not done before it is back.
func TestErasureWaitsForReplicaThatLeaves(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 4)
	st := createOn(t, nodes[0], cluster.StreamSpec{Name: "users", Replicas: 3})
	publish(t, leaderOf(t, nodes, st), st, message{"users", "alice", secret}, message{"users", "bob", "stays"})
	var away *Node
	var target []uint64
	for _, n := range slices.Backward(nodes) {
		if away == nil && n.holds(&st.Partitions[0]) && n != leaderOf(t, nodes, st) {
			away = n
		} else {
			target = append(target, n.identity.Node)
		}
	}
	eventually(t, "the node has the record", func() bool { return len(filesWith(t, away.data.dir, secret)) > 0 })
	stopNode(t, away)
	others := slices.DeleteFunc(slices.Clone(nodes), func(n *Node) bool { return n == away })
	move(t, others[0], st, target...)
	slices.Sort(target)
	awaitPlace(t, others, st, target...)

	erasures := &adminErasures{others[0]}
	eventually(t, "the erasure begins", func() bool {
		begun, _ := erasures.Erase(t.Context(), admin.Erase{ID: "e", Stream: st.ID, Key: []byte("alice")})
		return len(begun) == 1
	})
	eventually(t, "the erasure waits only for the node that is down", func() bool {
		left, unknown := erasures.Erasures(t.Context(), st)
		if len(left)+len(unknown) == 0 {
			t.Fatal("the erasure is done, and a node still has the records")
		}
		return len(left) == 1 && slices.Equal(left[0].Replicas, []admin.ErasingReplica{{Node: away.identity.Node}})
	})
	back := startNode(t, away.data.dir, inCluster(others[0]))
	erased(t, st.ID, append(others, back)...)
	if found := filesWith(t, back.data.dir, secret); len(found) > 0 {
		t.Errorf("the erasure is done, and the records are in %v", found)
	}
}

// Another stream has begun a segment in a recycled file with the records, and is deleted. The erasure reaches that file too, and the stream can
// still be undeleted.
func TestErasureReachesDeletedStreams(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := startNode(t, dir)
	users := createOn(t, n, cluster.StreamSpec{Name: "users"})
	publish(t, n, users, message{"users", "alice", strings.Repeat("x", 200_000) + secret})
	part := replicaOn(t, n, users)
	if err := part.raft.DeleteBelow(1); err != nil {
		t.Fatal(err)
	}
	eventually(t, "retention recycles the file", func() bool { return len(filesWith(t, n.data.path("pool"), secret)) > 0 })
	other := createOn(t, n, cluster.StreamSpec{Name: "other"})
	publish(t, n, other, message{"other", "", "stays"})
	administer(t, n).delete("other")
	stopNode(t, n)
	if len(filesWith(t, n.data.path(partitionDir(other.Partitions[0].Group)), secret)) == 0 {
		t.Fatal("the other stream has not got the recycled file")
	}

	n = startNode(t, dir)
	if begun, err := (&adminErasures{n}).Erase(t.Context(), admin.Erase{ID: "e", Stream: users.ID, Key: []byte("alice")}); len(begun) != 1 {
		t.Fatal(err)
	}
	erased(t, users.ID, n)
	if found := filesWith(t, dir, secret); len(found) > 0 {
		t.Errorf("the erasure is done, and the record is in %v", found)
	}
	if _, err := (&streamChanges{n}).UndeleteStream(t.Context(), other.ID, false); err != nil {
		t.Fatal(err)
	}
	if got := fetchAll(t, n, other); !slices.Equal(got, []string{"stays"}) {
		t.Errorf("the other stream has %q", got)
	}
}

// A NATS client reads a record that is newer than an unfinished erasure. The leader still knows that erasure afterwards.
func TestNATSReadKeepsErasures(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	st := createOn(t, nodes[0], cluster.StreamSpec{Name: "users", Replicas: 3})
	leader := leaderOf(t, nodes, st)
	stopNode(t, nodes[slices.IndexFunc(nodes, func(n *Node) bool { return n != leader })]) // so that the erasure stays unfinished
	p := leader.partitions.all()[partKey{st.ID, 0}]
	log, err := natsNode{leader}.Log(st.ID, 0)
	if err != nil {
		t.Fatal(err)
	}
	publish(t, leader, st, message{"users", "alice", secret}, message{"users", "bob", "stays"})
	if err := log.Erase("users", 1); err != nil {
		t.Fatal(err)
	}
	for _, offset := range []uint64{1, 0} {
		if found, err := log.At(offset, func(*nats.Record) {}); err != nil || found != (offset == 1) {
			t.Errorf("offset %d: found %t, %v", offset, found, err)
		}
	}
	if all := p.erasures.all(); len(all) != 1 || all[0].Below != 1 {
		t.Errorf("the leader has the erasures %+v", all)
	}
}
