package upkeep_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/proto/wire"
)

// One key is written once, and others again and again. Limits by size and number remove only the replaced records.
func TestLimitsKeepNewestValues(t *testing.T) {
	t.Parallel()
	for name, limit := range map[string]wire.Retention{"size": {MaxBytes: 100 << 10}, "number": {MaxRecords: 3}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := StartNode(t, t.TempDir(), func(c *env.Config) { c.SegmentBytes = 128 << 10 })
			p := ConnectLatest(t, n)
			st := p.Create(wire.CreateStream{Name: "users", KeepLatest: 1, Retention: limit})
			Publish(t, n, n.Catalog.State().Streams[st.ID], Message{Subject: "users", Key: "quiet", Value: "keep me"})
			p.Put(st, 0, 1500, 7)
			part := n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}]
			n.Jobs.Retain(time.Time{}, false)
			Eventually(t, "the replaced records go", func() bool {
				n.Jobs.CompactOnce(part)
				return part.Raft.Log().Bounds().Bytes < 140<<10
			})
			if got := p.Latest(st.ID, "quiet", 1); len(got) != 1 || got[0] != "keep me" {
				t.Errorf("the key that was written once has %q", got)
			}
			for key := range 7 {
				if got := p.Latest(st.ID, fmt.Sprint("key-", key), 1); len(got) != 1 {
					t.Errorf("key %d has no value", key)
				}
			}
		})
	}
}

// limited is a stream of a NATS client with limits.
type limited struct {
	*NatsClient
	node *node.Node
}

func newLimited(t *testing.T, settings string) limited {
	t.Parallel()
	n := StartNode(t, t.TempDir(), ServeNATS, func(c *env.Config) { c.SegmentBytes = 16 << 10 })
	s := limited{ConnectNATS(t, n, "", nil), n}
	s.Expect("PONG")
	var info NatsInfo
	if s.Ask("$JS.API.STREAM.CREATE.s", `{"name":"s","subjects":["s.>"],`+settings+`}`, &info); info.Error.Number != 0 {
		t.Fatalf("%+v", info)
	}
	return s
}

// put publishes a message of a size, and expects an error number.
func (s limited) put(key string, size, want int) {
	s.T.Helper()
	var answer NatsError
	if s.Ask("s."+key, strings.Repeat("x", size), &answer); answer.Error.Number != want {
		s.T.Fatalf("%d bytes for %s: %+v, want error %d", size, key, answer, want)
	}
}

// has applies retention, and checks that the keys have a message.
func (s limited) has(keys ...string) {
	s.T.Helper()
	s.node.Jobs.Retain(time.Time{}, false)
	for _, key := range keys {
		var answer NatsError
		if s.Ask("$JS.API.STREAM.MSG.GET.s", `{"last_by_subj":"s.`+key+`"}`, &answer); answer.Error.Number != 0 {
			s.T.Errorf("%s: %+v", key, answer)
		}
	}
}

// A bucket counts only the values that it has. When it is full, it refuses more, and takes smaller values in place of larger ones.
func TestFullBucketRefuses(t *testing.T) {
	s := newLimited(t, `"max_msgs_per_subject":1,"max_bytes":50000,"discard":"new"`)
	for i := range 50 {
		s.put(fmt.Sprint("small", i), 10, 0)
	}
	for range 30 {
		s.put("busy", 20_000, 0)
	}
	s.node.Jobs.CompactOnce(s.node.Replicas.Partitions.All()[replica.Key{Stream: s.node.Catalog.State().Stream("s").ID, Number: 0}])
	s.put("second", 20_000, 0)
	s.put("third", 20_000, 10077)
	s.put("second", 20_000, 0)
	s.put("second", 0, 0)
	s.put("third", 20_000, 0)
	s.has("small0", "small49", "busy", "second", "third")
}

// A stream that refuses new messages when it is full does not count those that were purged, as an object store does with replaced objects.
func TestStreamThatRefusesLosesNothing(t *testing.T) {
	s := newLimited(t, `"max_msgs":3,"max_bytes":50000,"discard":"new"`)
	s.put("quiet", 10, 0)
	for range 10 {
		s.put("busy", 20_000, 0)
		s.has("quiet")
		var answer NatsError
		if s.Ask("$JS.API.STREAM.PURGE.s", `{"filter":"s.busy"}`, &answer); answer.Error.Number != 0 {
			t.Fatalf("%+v", answer)
		}
	}
	s.put("second", 10, 0)
	s.put("third", 10, 0)
	s.put("fourth", 10, 10077)
	Publish(t, s.node, s.node.Catalog.State().Stream("s"), Message{Subject: "s.native", Key: "", Value: strings.Repeat("x", 60_000)}, Message{Subject: "s.native", Key: "", Value: "more"})
	s.has("quiet", "second", "third", "native")
}

// max_msgs drops older messages of a subject, but not its newest one.
func TestMaxMsgsKeepsNewestOfSubject(t *testing.T) {
	s := newLimited(t, `"max_msgs_per_subject":5,"max_msgs":3`)
	for _, key := range []string{"quiet", "busy", "busy", "busy", "busy"} {
		s.put(key, 10, 0)
	}
	var info struct{ State struct{ Messages int } }
	if s.Ask("$JS.API.STREAM.INFO.s", "", &info); info.State.Messages != 3 {
		t.Errorf("the stream has %d messages", info.State.Messages)
	}
	s.put("third", 10, 0)
	s.put("fourth", 10, 0)
	s.has("quiet", "busy", "third", "fourth")
}
