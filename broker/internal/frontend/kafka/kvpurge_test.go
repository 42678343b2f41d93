package kafka_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/interop/kafkarecord"
	"github.com/tidewire/tidewire/proto/wire"
)

func (b *bucket) erase(e api.Erase) {
	b.t.Helper()
	e.Stream = b.st.ID
	_, err := nodetest.Operator(b.n).Erase(nodetest.Short(b.t), e)
	b.must(err)
}

func onOtherSubject(r kmsg.Record) kmsg.Record {
	r.Headers = append(r.Headers, kmsg.Header{Key: kafkarecord.SubjectHeader, Value: []byte("other")})
	return r
}

func TestPurgeUncoversNoOlderValue(t *testing.T) {
	b, native := newBucket(t, false), beside("k", 0)
	_, err := b.n.Engine.Note(t.Context(), "users", streamnotes.KafkaPolicy.Set(nil, "compact,delete"))
	b.must(err)
	_, err = nodetest.Operator(b.n).UpdateStream(t.Context(), "users", catalog.StreamUpdate{Subjects: []string{"users", "users.>", "other"}}, false)
	b.must(err)
	b.produce(5+native-beside("z", 0), keyed("z", "last"))
	_, err = b.connect().Put(t.Context(), "k", nil, client.TTL(time.Millisecond)) // a client has to repeat the first TTL
	b.must(err)
	expired := keyed("k", "brief")
	expired.Headers = []kmsg.Header{{Key: wire.TTLHeader, Value: []byte("1")}}
	for how, purge := range map[string]func(){
		"a partition":          func() { b.erase(api.Erase{Partition: &native}) },
		"a key in a partition": func() { b.erase(api.Erase{Partition: &native, Key: []byte("k")}) },
		"a subject":            func() { b.erase(api.Erase{Subject: "other"}) },
		"DeleteRecords": func() {
			req := &kmsg.DeleteRecordsRequest{Topics: []kmsg.DeleteRecordsRequestTopic{{Topic: "users",
				Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Partition: int32(native), Offset: -1}}}}}
			wantCode(t, askRaw[*kmsg.DeleteRecordsResponse](dialRaw(t, b.n), req).Topics[0].Partitions[0].ErrorCode, nil, nil, "")
		},
	} {
		for _, newest := range []kmsg.Record{{Key: []byte("k")}, keyed("k", "new"), expired} {
			t.Logf("%s, with the newest value %q", how, newest.Value)
			for shift := range uint32(3) {
				b.produce(shift, keyed("k", fmt.Sprint("old ", shift)))
			}
			b.produce(0, onOtherSubject(newest))
			purge()
			b.has("")
		}
		b.produce(0, onOtherSubject(kmsg.Record{Key: []byte("k")}))
		b.produce(1, keyed("k", "newer than what goes"))
		purge()
		b.has("newer than what goes")
	}
}

func TestErasedSubjectUncoversNoHistory(t *testing.T) {
	b := &bucket{t: t, n: loneNode(t)}
	b.st = nodetest.CreateOn(t, b.n, catalog.StreamSpec{Name: "users", Subjects: []string{"users", "other"}, KeepLatest: 3})
	nodetest.Publish(t, b.n, b.st, nodetest.Message{Subject: "users", Key: "k", Value: "old"},
		nodetest.Message{Subject: "other", Key: "k", Value: "new"}, nodetest.Message{Subject: "users", Key: "z", Value: "last"})
	b.erase(api.Erase{Subject: "other"})
	b.has("")
}

// agedBucket returns a bucket in which only the maximum age hides an older value of the key "k".
func agedBucket(t *testing.T) *bucket {
	b := newBucket(t, true)
	restore := func(shift uint32, base uint64, age time.Duration, key string) {
		run := wire.Run{Base: base, Epoch: 1, Time: uint64(time.Now().Add(-age).UnixMilli()),
			Batches: nodetest.Batch(t, 0, nodetest.Message{Subject: "users", Key: key, Value: age.String()})}
		_, err := nodetest.Operator(b.n).Restore(t.Context(), api.Restore{Stream: b.st.ID, Partition: beside("k", shift), Runs: run.AppendTo(nil)})
		b.must(err)
	}
	update := func(u catalog.StreamUpdate) {
		_, err := nodetest.Operator(b.n).UpdateStream(t.Context(), "users", u, false)
		b.must(err)
	}
	restore(1, 0, 62*time.Minute, "k")
	restore(0, 0, 61*time.Minute, "k")
	restore(1, 1, 0, "z") // keeps the segment of the older value
	update(catalog.StreamUpdate{Restored: true})
	update(catalog.StreamUpdate{Retention: &wire.Retention{MaxAge: time.Hour}})
	b.purge() // as retention does
	nodetest.Eventually(t, "the clock is trusted", func() bool { return b.n.Disk.Trusted.Load() != nil })
	return b
}

func (b *bucket) removeMaxAge() error {
	_, err := nodetest.Operator(b.n).UpdateStream(b.t.Context(), "users", catalog.StreamUpdate{Retention: &wire.Retention{}}, false)
	return err
}

func TestLongerMaxAgeUncoversNoOlderValue(t *testing.T) {
	b := agedBucket(t)
	b.must(b.removeMaxAge())
	b.has("")
}

func TestLongerMaxAgeWaitsForATrustedClock(t *testing.T) {
	b := agedBucket(t)
	b.ahead.Add(int64(10 * time.Minute))
	if e, is := errors.AsType[*wire.Error](b.removeMaxAge()); !is || e.Code != wire.CodeOverloaded {
		t.Errorf("the update after a jump of the clock: %v", e)
	}
	b.has("")
}

func TestTombstoneWithAnotherSubjectHidesTheValue(t *testing.T) {
	b := newBucket(t, false)
	_, err := nodetest.Operator(b.n).UpdateStream(t.Context(), "users", catalog.StreamUpdate{Subjects: []string{"users", "users.>", "other"}}, false)
	b.must(err)
	b.produce(0, keyed("z", "last"))
	for shift := range uint32(2) { // in the partition of the value, and in another one
		b.produce(0, keyed("k", "old"))
		b.produce(shift, onOtherSubject(kmsg.Record{Key: []byte("k")}))
		b.has("")
	}
}

func TestValueWithAnotherSubjectIsNoDeletion(t *testing.T) {
	b := newBucket(t, false)
	_, err := nodetest.Operator(b.n).UpdateStream(t.Context(), "users", catalog.StreamUpdate{Subjects: []string{"users", "users.>", "other"}}, false)
	b.must(err)
	for shift := range uint32(2) { // in the partition of the value, and in another one
		b.produce(0, keyed("k", "old"))
		b.produce(shift, onOtherSubject(keyed("k", "new")))
		for first, err := range b.connect().MarkCaughtUp().Watch(nodetest.Short(t)) {
			if err != nil || string(first.Value) != "new" {
				t.Errorf("the watch begins with %+v, %v", first, err)
			}
			break
		}
	}
}

func TestRunningWatchSeesMaxAgeOfScatteredKeys(t *testing.T) {
	b, ctx := newBucket(t, false), nodetest.Short(t)
	b.produce(1, keyed("k", "v"))
	for e, err := range b.connect().Watch(ctx) {
		if b.must(err); e.Deleted {
			break
		}
		b.ahead.Add(int64(2 * time.Hour))
		_, err := b.n.Catalog.UpdateStream(ctx, "users", catalog.StreamUpdate{Retention: &wire.Retention{MaxAge: time.Hour}})
		b.must(err)
	}
}

func TestValueWithAnotherSubjectExpires(t *testing.T) {
	b, ctx := newBucket(t, false), nodetest.Short(t)
	kv := b.connect()
	_, err := kv.Put(ctx, "k", []byte("old"))
	b.must(err)
	_, err = kv.Put(ctx, "k", []byte("new"), client.TTL(500*time.Millisecond), func(m *client.Message) { m.Subject = "users.eu" })
	b.must(err)
	value := ""
	for e, err := range kv.MarkCaughtUp().Watch(ctx) {
		if b.must(err); !e.CaughtUp {
			value = string(e.Value)
		}
		if value == "" {
			break
		}
	}
}
