package broker

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// One key is written once, and others again and again. Limits by size and number remove only the replaced records.
func TestLimitsKeepNewestValues(t *testing.T) {
	t.Parallel()
	for name, limit := range map[string]wire.Retention{"size": {MaxBytes: 100 << 10}, "number": {MaxRecords: 3}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := startNode(t, t.TempDir(), func(c *Config) { c.SegmentBytes = 128 << 10 })
			p := connectLatest(t, n)
			st := p.create(wire.CreateStream{Name: "users", KeepLatest: 1, Retention: limit})
			publish(t, n, n.catalog.State().Streams[st.ID], message{"users", "quiet", "keep me"})
			p.put(st, 0, 1500, 7)
			part := n.partitions.all()[partKey{st.ID, 0}]
			n.retain(time.Time{}, false)
			eventually(t, "the replaced records go", func() bool {
				n.passOver(part)
				return part.raft.Log().Bounds().Bytes < 140<<10
			})
			if got := p.latest(st.ID, "quiet", 1); len(got) != 1 || got[0] != "keep me" {
				t.Errorf("the key that was written once has %q", got)
			}
			for key := range 7 {
				if got := p.latest(st.ID, fmt.Sprint("key-", key), 1); len(got) != 1 {
					t.Errorf("key %d has no value", key)
				}
			}
		})
	}
}

// limited is a stream of a NATS client with limits.
type limited struct {
	*natsClient
	node *Node
}

func newLimited(t *testing.T, settings string) limited {
	t.Parallel()
	n := startNode(t, t.TempDir(), serveNATS, func(c *Config) { c.SegmentBytes = 16 << 10 })
	s := limited{connectNATS(t, n, "", nil), n}
	s.expect("PONG")
	var info natsInfo
	if s.ask("$JS.API.STREAM.CREATE.s", `{"name":"s","subjects":["s.>"],`+settings+`}`, &info); info.Error.Number != 0 {
		t.Fatalf("%+v", info)
	}
	return s
}

// put publishes a message of a size, and expects an error number.
func (s limited) put(key string, size, want int) {
	s.t.Helper()
	var answer natsError
	if s.ask("s."+key, strings.Repeat("x", size), &answer); answer.Error.Number != want {
		s.t.Fatalf("%d bytes for %s: %+v, want error %d", size, key, answer, want)
	}
}

// has applies retention, and checks that the keys have a message.
func (s limited) has(keys ...string) {
	s.t.Helper()
	s.node.retain(time.Time{}, false)
	for _, key := range keys {
		var answer natsError
		if s.ask("$JS.API.STREAM.MSG.GET.s", `{"last_by_subj":"s.`+key+`"}`, &answer); answer.Error.Number != 0 {
			s.t.Errorf("%s: %+v", key, answer)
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
	s.node.passOver(s.node.partitions.all()[partKey{s.node.catalog.State().Stream("s").ID, 0}])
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
		var answer natsError
		if s.ask("$JS.API.STREAM.PURGE.s", `{"filter":"s.busy"}`, &answer); answer.Error.Number != 0 {
			t.Fatalf("%+v", answer)
		}
	}
	s.put("second", 10, 0)
	s.put("third", 10, 0)
	s.put("fourth", 10, 10077)
	publish(t, s.node, s.node.catalog.State().Stream("s"), message{"s.native", "", strings.Repeat("x", 60_000)}, message{"s.native", "", "more"})
	s.has("quiet", "second", "third", "native")
}

// max_msgs drops older messages of a subject, but not its newest one.
func TestMaxMsgsKeepsNewestOfSubject(t *testing.T) {
	s := newLimited(t, `"max_msgs_per_subject":5,"max_msgs":3`)
	for _, key := range []string{"quiet", "busy", "busy", "busy", "busy"} {
		s.put(key, 10, 0)
	}
	var info struct{ State struct{ Messages int } }
	if s.ask("$JS.API.STREAM.INFO.s", "", &info); info.State.Messages != 3 {
		t.Errorf("the stream has %d messages", info.State.Messages)
	}
	s.put("third", 10, 0)
	s.put("fourth", 10, 0)
	s.has("quiet", "busy", "third", "fourth")
}
