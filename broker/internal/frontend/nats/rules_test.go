//go:build sim || faults

package nats_test

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica/erase"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

func onDisk(n *node.Node, text string) (found bool) {
	_ = filepath.WalkDir(n.Disk.Data.Dir, func(path string, _ fs.DirEntry, _ error) error {
		b, _ := os.ReadFile(path) // the node removes files meanwhile
		found = found || bytes.Contains(b, []byte(text))
		return nil
	})
	return found
}

func smallSegments(c *env.Config) { c.SegmentBytes, c.KeepInterval = 64<<10, 50*time.Millisecond }

// Any number of purges work while a node is down. No reader gets their messages, also not from that node, and they leave all disks.
func TestNATSRemovalsWhileNodeIsDown(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3, ServeNATS)
	st := holderAt(t, nodes[0]).create(nodes[0], `"num_replicas":3`)
	leader := LeaderOf(t, nodes, st)
	const count = erase.MaxErasures + 10
	messages := []Message{{Subject: "s.stays", Value: "stays"}}
	for i := range count {
		messages = append(messages, Message{Subject: fmt.Sprint("s.", i), Value: Secret})
	}
	Publish(t, leader, st, messages...)
	away := slices.IndexFunc(nodes, func(n *node.Node) bool { return n != leader })
	Eventually(t, "the node has the messages", func() bool { return ReplicaOn(t, nodes[away], st).High() == count+1 })
	StopNode(t, nodes[away])

	h := holderAt(t, leader)
	h.do("$JS.API.STREAM.MSG.DELETE.s", `{"seq":2}`)
	for i := range count {
		h.do("$JS.API.STREAM.PURGE.s", fmt.Sprintf(`{"filter":"s.%d"}`, i))
	}
	if got := FetchAll(t, leader, st); !slices.Equal(got, []string{"stays"}) {
		t.Errorf("a reader gets %d records", len(got))
	}
	old := slices.Index(nodes, leader)
	other := nodes[3-old-away]
	StopNode(t, leader)
	for _, i := range []int{away, old} {
		nodes[i] = StartNode(t, nodes[i].Disk.Data.Dir, ServeNATS, InCluster(other))
	}
	Erased(t, st.ID, nodes...)
	holderAt(t, LeaderOf(t, nodes, st)).holds(1)
	for _, n := range nodes {
		if got := FetchAll(t, n, st); !slices.Equal(got, []string{"stays"}) || onDisk(n, Secret) {
			t.Errorf("node %d shows %d records, and has the others on its disk: %t", n.Identity.Node, len(got), onDisk(n, Secret))
		}
	}
}

// Retention counts the messages that a stream holds. It deletes no segment with one of them, but those before.
func TestNATSLimitsCountHeldMessages(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), ServeNATS, smallSegments)
	h := holderAt(t, n)
	st := h.create(n, `"max_msgs":3,"max_bytes":100000`)
	large := strings.Repeat("x", 30<<10)
	h.do("s.a", "oldest")
	for i := range 20 {
		h.do("s.b", large)
		h.do("$JS.API.STREAM.MSG.DELETE.s", fmt.Sprintf(`{"seq":%d,"no_erase":true}`, i+2))
	}
	n.Jobs.Retain(time.Now(), true)
	n, h = restart(t, n, smallSegments)
	if got := FetchAll(t, n, st); !slices.Equal(got, []string{"oldest"}) {
		t.Errorf("a reader gets %d records", len(got))
	}
	h.holds(1)

	StopNode(t, n)
	n = StartNode(t, n.Disk.Data.Dir, smallSegments) // the limits also hold without a listener
	Publish(t, n, st, Values("s.c", 4, "%d")...)
	Eventually(t, "the old segments are deleted", func() bool { return ReplicaOn(t, n, st).Start() > 15 })
}

// What a limit has dropped stays dropped, whichever front end makes room.
func TestNATSDroppedMessagesStayDropped(t *testing.T) {
	for name, c := range map[string]struct {
		settings string
		change   func(*testing.T, *node.Node, holder, *catalog.Stream)
		want     []string
	}{
		"a higher limit": {`"max_msgs":2`, func(t *testing.T, n *node.Node, _ holder, _ *catalog.Stream) {
			if _, err := Operator(n).UpdateStream(t.Context(), "s", catalog.StreamUpdate{Retention: &wire.Retention{}}, false); err != nil {
				t.Fatal(err)
			}
		}, []string{"2", "3"}},
		"more of each subject": {`"max_msgs_per_subject":2`, func(t *testing.T, n *node.Node, _ holder, _ *catalog.Stream) {
			if _, err := Operator(n).UpdateStream(t.Context(), "s", catalog.StreamUpdate{KeepLatest: new(uint32(9))}, false); err != nil {
				t.Fatal(err)
			}
		}, []string{"1", "2", "3"}},
		"an erasure": {`"max_msgs":2`, func(t *testing.T, n *node.Node, h holder, st *catalog.Stream) {
			h.holds(2)
			if _, err := Operator(n).Erase(t.Context(), api.Erase{Stream: st.ID, Subject: "s.b"}); err != nil {
				t.Fatal(err)
			}
		}, []string{"2"}},
		"a delete of the newest": {`"max_msgs_per_subject":2`, func(t *testing.T, n *node.Node, h holder, st *catalog.Stream) {
			h.do("$JS.API.STREAM.MSG.DELETE.s", `{"seq":3,"no_erase":true}`)
			h.do("s.a", "4") // the compaction must not take 1 for replaced
			h.do("$JS.API.STREAM.MSG.DELETE.s", `{"seq":4}`)
			Erased(t, st.ID, n)
		}, []string{"1", "4"}},
		"fewer of each subject after a delete": {`"max_msgs_per_subject":2`, func(t *testing.T, n *node.Node, h holder, st *catalog.Stream) {
			if err := ReplicaOn(t, n, st).Latest().Advance(); err != nil {
				t.Fatal(err)
			}
			h.do("$JS.API.STREAM.MSG.DELETE.s", `{"seq":3,"no_erase":true}`)
			h.do("$JS.API.STREAM.UPDATE.s", `{"name":"s","subjects":["s.>"],"max_msgs_per_subject":1}`)
			h.do("$JS.API.STREAM.MSG.DELETE.s", `{"seq":4}`)
			Erased(t, st.ID, n)
		}, []string{"1"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := StartNode(t, t.TempDir(), ServeNATS)
			h := holderAt(t, n)
			st := h.create(n, c.settings)
			for i, subject := range []string{"s.a", "s.a", "s.a", "s.b"} {
				h.do(subject, fmt.Sprint(i))
			}
			c.change(t, n, h, st)
			h.holds(uint64(len(c.want)))
			n, h = restart(t, n)
			h.holds(uint64(len(c.want)))
			if got := FetchAll(t, n, st); !slices.Equal(got, c.want) {
				t.Errorf("a reader gets %q, want %q", got, c.want)
			}
		})
	}
}

// Records with keys do not replace each other by their subject, although NATS clients see only the last ones.
func TestNATSRemovesNoValueOfKey(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), ServeNATS)
	h := holderAt(t, n)
	st := h.create(n, `"max_msgs_per_subject":1`)
	Publish(t, n, st, Message{Subject: "s.a", Key: "1", Value: "one"}, Message{Subject: "s.a", Key: "2", Value: "two"}, Message{Subject: "s.b", Value: "goes"})
	if refusal := h.try("$JS.API.STREAM.MSG.DELETE.s", `{"seq":3}`); !strings.Contains(refusal, "purge the subject") {
		t.Errorf("a delete is refused with %q", refusal)
	}
	h.do("$JS.API.STREAM.PURGE.s", `{"filter":"s.b"}`)
	h.do("$JS.API.STREAM.UPDATE.s", `{"name":"s","subjects":["s.>"],"max_msgs_per_subject":2}`)
	if got := FetchAll(t, n, st); !slices.Equal(got, []string{"one", "two"}) {
		t.Errorf("a reader gets %q", got)
	}
}

// A work queue frees the disk, and a consumer that had no jobs meanwhile has lost none.
func TestNATSWorkQueueFreesDisk(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), ServeNATS, smallSegments)
	h := holderAt(t, n)
	st := h.create(n, `"retention":"workqueue"`)
	for _, name := range []string{"busy", "idle"} {
		h.do("$JS.API.CONSUMER.CREATE.s."+name, fmt.Sprintf(`{"config":{"durable_name":%q,"ack_policy":"explicit","filter_subject":"s.%s"}}`, name, name))
	}
	next := func(consumer string) (reply, text string) {
		h.Say(fmt.Sprintf("PUB $JS.API.CONSUMER.MSG.NEXT.s.%s %s 0\r\n\r\n", consumer, h.Inbox))
		return h.Message()
	}
	n, h = restart(t, n, smallSegments) // so that the idle consumer does not run
	for range 10 {
		h.do("s.busy", strings.Repeat("x", 30<<10))
		reply, _ := next("busy")
		h.Say(fmt.Sprintf("PUB %s %s 0\r\n\r\n", reply, h.Inbox))
		h.Message()
	}
	if got := FetchAll(t, n, st); len(got) > 0 {
		t.Errorf("a reader gets %d finished jobs", len(got))
	}
	Eventually(t, "the segments are deleted", func() bool { return ReplicaOn(t, n, st).Start() > 5 })
	h.do("s.idle", "job")
	if _, text := next("idle"); text != "job" {
		t.Errorf("the idle consumer gets %q", text)
	}
	if _, err := Operator(n).UpdateStream(t.Context(), "s", catalog.StreamUpdate{Partitions: new(uint32(2))}, false); n.CodeOf(err) != wire.CodeUnsupported {
		t.Errorf("a second partition: %v", err)
	}
}

// A stream keeps a record for a consumer of Tidewire's own clients too. Without a NATS client, the others still go.
func TestNATSInterestOfOtherDoors(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), ServeNATS)
	h := holderAt(t, n)
	st := h.create(n, `"retention":"interest"`)
	p := ConnectConsumer(t, n)
	info := p.StreamOf("s.a")
	corr := p.Consume(info, 0, "audit", "m", Positions("s.a"))
	p.Owns(corr, wire.OwnershipGranted, 0)
	Publish(t, n, st, Message{Subject: "s.a", Value: "wanted"}, Message{Subject: "s.b", Value: "not"})
	p.Reads(corr, 1)
	Eventually(t, "the other record is removed", func() bool { return slices.Equal(FetchAll(t, n, st), []string{"wanted"}) })
	p.Answer(corr, info, 0, 0, 1, wire.OutcomeDone)
	Eventually(t, "the finished record is removed", func() bool { return len(FetchAll(t, n, st)) == 0 })
}

// The records go that an operator has moved a NATS consumer past.
func TestNATSInterestAfterSeek(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), ServeNATS)
	h := holderAt(t, n)
	st := h.create(n, `"retention":"interest"`)
	h.do("$JS.API.CONSUMER.CREATE.s.c", `{"config":{"durable_name":"c","ack_policy":"explicit"}}`)
	Publish(t, n, st, Values("s.a", 3, "%d")...)
	h.do("$JS.API.CONSUMER.RESET.s.c", `{"seq":3}`)
	Eventually(t, "the skipped records are removed", func() bool { return slices.Equal(FetchAll(t, n, st), []string{"2"}) })
}

// A message expires for all readers. While the clock is in doubt, the node only hides it.
func TestNATSTTLForAllReaders(t *testing.T) {
	t.Parallel()
	var ahead atomic.Int64
	clock := func(c *env.Config) {
		c.KeepInterval, c.Clock = 20*time.Millisecond, func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	}
	n := StartNode(t, t.TempDir(), ServeNATS, clock)
	h := holderAt(t, n)
	st := h.create(n, `"allow_msg_ttl":true`)
	if err := n.Jobs.BeforeUpdate(t.Context(), st, &catalog.StreamUpdate{Tiering: &catalog.Tiering{Bytes: 1 << 30}}, true); n.CodeOf(err) != wire.CodeUnsupported {
		t.Errorf("tiering: %v", err)
	}
	for _, ttl := range []string{"20s", "1h"} {
		head := "NATS/1.0\r\nNats-TTL: " + ttl + "\r\n\r\n"
		h.Say(fmt.Sprintf("HPUB s.a %s %d %d\r\n%s%s\r\n", h.Inbox, len(head), len(head+ttl), head, ttl))
		h.Message()
	}
	ahead.Store(int64(30 * time.Second))
	Eventually(t, "the first message is removed", func() bool { return slices.Equal(FetchAll(t, n, st), []string{"1h"}) })
	ahead.Store(int64(48 * time.Hour))
	h.holds(0)
	h.do("$JS.API.STREAM.UPDATE.s", `{"name":"s","subjects":["s.>"],"allow_msg_ttl":true,"description":"an update stores what was dropped"}`)
	ahead.Store(int64(30 * time.Second))
	h.holds(1)
	_, h = restart(t, n, clock)
	h.holds(1)
}

// A rollup takes the older messages from all readers, also if no NATS client reads the stream.
func TestNATSRollupForAllReaders(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), ServeNATS)
	st := holderAt(t, n).create(n, `"allow_rollup_hdrs":true`)
	Publish(t, n, st, Values("s.a", 3, "%d")...)
	h, head := holderAt(t, n), "NATS/1.0\r\nNats-Rollup: sub\r\n\r\n"
	h.Say(fmt.Sprintf("HPUB s.a %s %d %d\r\n%ssum\r\n", h.Inbox, len(head), len(head+"sum"), head))
	h.Message()
	Eventually(t, "the older messages are removed", func() bool { return slices.Equal(FetchAll(t, n, st), []string{"sum"}) })
}

// A sealed stream loses no records, at any front end.
func TestSealedStreamKeepsRecords(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), ServeNATS)
	st := CreateOn(t, n, catalog.StreamSpec{Name: "s", Retention: wire.Retention{MaxAge: time.Hour}})
	Publish(t, n, st, Values("s", 3, "%d")...)
	if _, err := Operator(n).UpdateStream(t.Context(), "s", catalog.StreamUpdate{Seal: true}, false); err != nil {
		t.Fatal(err)
	}
	if _, err := Operator(n).Erase(t.Context(), api.Erase{Stream: st.ID}); n.CodeOf(err) != wire.CodeUnsupported {
		t.Errorf("a purge: %v", err)
	}
	if _, err := Operator(n).UpdateStream(t.Context(), "s", catalog.StreamUpdate{Partitions: new(uint32(2))}, false); n.CodeOf(err) != wire.CodeUnsupported {
		t.Errorf("a second partition: %v", err)
	}
	n.Jobs.Retain(time.Now().Add(2*time.Hour), true)
	holderAt(t, n).holds(3)
}

// If the subjects of a stream do not fit into memory, its limit still bounds the disk.
func TestNATSLimitWithoutMemory(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), ServeNATS, smallSegments)
	st := holderAt(t, n).create(n, `"max_msgs":10`)
	n.Memory.Index.Add(1 << 40)
	defer n.Memory.Index.Add(-1 << 40)
	Publish(t, n, st, Message{Subject: "s.a"}, Message{Subject: "s.b"})
	holderAt(t, n).try("$JS.API.STREAM.INFO.s", "") // a small index always has room
	Publish(t, n, st, Message{Subject: "s.c"})
	if refusal := holderAt(t, n).try("$JS.API.STREAM.INFO.s", ""); !strings.Contains(refusal, "memory") {
		t.Errorf("the info is refused with %q", refusal)
	}
	for range 5 {
		Publish(t, n, st, Values("s.a", 20, "%d"+strings.Repeat("x", 4<<10))...)
	}
	Eventually(t, "the old segments are deleted", func() bool { return ReplicaOn(t, n, st).Start() >= 60 })
}
