package accept

import (
	"bytes"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// These tests are about details on which programs depend without knowing it.

// A client that has not said that it reads headers gets none.
func TestCoreWithoutHeaders(t *testing.T) {
	p, raw := fresh(), talk(t)
	raw.say("CONNECT {\"verbose\":false}\r\nSUB " + p + " 1\r\nPING\r\n")
	raw.expect("PONG")
	must(t, connect(t).PublishMsg(&nats.Msg{Subject: p, Header: nats.Header{"A": {"b"}}, Data: []byte("hi")}))
	raw.expect("MSG "+p+" 1 2", "hi")
}

// An id counts for the whole stream, whatever the subject.
func TestPublishDuplicateOfOtherSubject(t *testing.T) {
	s := stream(t)
	first := s.publish("a", "x", jetstream.WithMsgID("id"))
	if again, err := s.js.Publish(s.ctx, s.prefix+"b", nil, jetstream.WithMsgID("id")); err != nil || !again.Duplicate || again.Sequence != first {
		t.Errorf("the same id on another subject gives %+v, %v", again, err)
	}
}

// All conditions of a message count, and publishers of other subjects do not disturb the condition on a subject.
func TestPublishConditionsTogether(t *testing.T) {
	s := stream(t)
	s.publish("a", "x", jetstream.WithMsgID("one"))
	_, err := s.js.Publish(s.ctx, s.prefix+"a", nil, jetstream.WithExpectLastSequence(1), jetstream.WithExpectLastSequencePerSubject(7))
	refused(t, "the right sequence with the wrong one of the subject", err, 10071)
	_, err = s.js.Publish(s.ctx, s.prefix+"a", nil, jetstream.WithExpectLastSequence(1), jetstream.WithExpectLastMsgID("other"))
	refused(t, "the right sequence with the wrong id", err, 10070)
	for range 2 { // the second time it is a duplicate
		if seq := s.publish("a", "y", jetstream.WithMsgID("two"), jetstream.WithExpectLastMsgID("one")); seq != 2 {
			t.Errorf("the message has sequence %d", seq)
		}
	}
	var all sync.WaitGroup
	for i := range 4 {
		js, err := jetstream.New(connect(t))
		must(t, err)
		all.Go(func() {
			for n, last := 0, uint64(0); n < 10; n++ {
				ack, err := js.Publish(s.ctx, fmt.Sprint(s.prefix, "own", i), nil, jetstream.WithExpectLastSequencePerSubject(last))
				if err != nil {
					t.Errorf("the only publisher of a subject is refused: %v", err)
					return
				}
				last = ack.Sequence
			}
		})
	}
	all.Wait()
}

// A client that waits for no answer gets no error either. connect fails the test otherwise.
func TestPublishRefusedWithoutReply(t *testing.T) {
	s := stream(t, func(c *jetstream.StreamConfig) { c.MaxMsgSize = 10 })
	must(t, s.nc.Publish(s.prefix+"a", make([]byte, 11)))
	if seq := s.publish("a", "x"); seq != 1 {
		t.Errorf("the first message that fits has sequence %d", seq)
	}
}

// `nats bench` creates its streams so. A server without batches stores no message of one.
func TestPublishBenchStream(t *testing.T) {
	s := stream(t, func(c *jetstream.StreamConfig) {
		c.AllowAtomicPublish, c.AllowBatchPublish, c.Discard, c.MaxBytes = true, true, jetstream.DiscardNew, 1<<30
	})
	if !s.CachedInfo().Config.AllowBatchPublish {
		must(t, s.nc.PublishRequest(s.prefix+"a", nats.NewInbox()+".batch.1.ok.1.0.$FI", nil))
	}
	if seq := s.publish("a", "x"); seq != 1 {
		t.Errorf("the first message has sequence %d", seq)
	}
}

func TestPublishRollup(t *testing.T) {
	s := stream(t, func(c *jetstream.StreamConfig) { c.AllowRollup = true })
	s.fill("a", 3)
	s.fill("b", 2)
	for _, c := range []struct {
		which       string
		left, first uint64
	}{{"sub", 3, 4}, {"all", 1, 7}} {
		_, err := s.js.PublishMsg(s.ctx, &nats.Msg{Subject: s.prefix + "a", Header: nats.Header{"Nats-Rollup": {c.which}}})
		must(t, err)
		if st := s.state(); st.Msgs != c.left || st.FirstSeq != c.first {
			t.Errorf("after a rollup of %s the stream has %+v", c.which, st)
		}
	}
}

// Workers that start together all make their consumer, and get one.
func TestConsumeCreatedTogether(t *testing.T) {
	s := stream(t)
	s.fill("a", 4)
	consumers := make([]jetstream.Consumer, 4)
	var all sync.WaitGroup
	for i := range consumers {
		js, err := jetstream.New(connect(t))
		must(t, err)
		all.Go(func() {
			var err error
			if consumers[i], err = js.CreateOrUpdateConsumer(s.ctx, s.name, jetstream.ConsumerConfig{Durable: "c", MaxAckPending: -1}); err != nil {
				t.Error(err)
			}
		})
	}
	if all.Wait(); t.Failed() {
		return
	}
	for i, c := range consumers {
		if got := next(t, c).Data(); string(got) != strconv.Itoa(i+1) || c.CachedInfo().Config.MaxAckPending != -1 {
			t.Errorf("worker %d got %q of the consumer %+v", i+1, got, c.CachedInfo().Config)
		}
	}
	must(t, s.Purge(s.ctx))
	soon(t, "purged messages wait for no ack", func() bool {
		info, err := consumers[0].Info(s.ctx)
		return err == nil && info.NumAckPending == 0
	})
}

// The server counts bytes as the client does, which otherwise waits for bytes that never come.
func TestConsumeExactBytes(t *testing.T) {
	s := stream(t)
	s.fill("a", 1)
	s.publish("a", string(make([]byte, 2000)))
	s.consumer(jetstream.ConsumerConfig{Durable: "c"})
	sub, err := s.nc.SubscribeSync(nats.NewInbox())
	must(t, err)
	must(t, s.nc.PublishRequest("$JS.API.CONSUMER.MSG.NEXT."+s.name+".c", sub.Subject, []byte(`{"batch":10,"max_bytes":1000}`)))
	first, err := sub.NextMsg(patience)
	must(t, err)
	end, err := sub.NextMsg(patience)
	must(t, err)
	if left := strconv.Itoa(1000 - first.Size()); end.Header.Get("Status") != "409" || end.Header.Get("Nats-Pending-Bytes") != left {
		t.Errorf("the request ends with %v, want %s bytes left", end.Header, left)
	}
}

// A fetch that does not wait gets all that is there, also if the connection cannot take it at once.
func TestConsumeMuchWithoutWaiting(t *testing.T) {
	s := stream(t)
	for range 12 {
		s.publish("a", string(make([]byte, 400_000)))
	}
	s.consumer(jetstream.ConsumerConfig{Durable: "c"})
	if got := s.whatIsThere("c", 20); len(got) != 12 {
		t.Errorf("%d of 12 messages came", len(got))
	}
}

// A push consumer waits for its group, whose members may be anywhere, and gives each message to one.
func TestConsumePushToGroup(t *testing.T) {
	s, to := stream(t), fresh()
	s.fill("a", 20)
	_, err := s.CreatePushConsumer(s.ctx, jetstream.ConsumerConfig{Durable: "c", DeliverSubject: to, DeliverGroup: "workers"})
	must(t, err)
	got := make(chan *nats.Msg, 100)
	for range 3 {
		nc := connect(t)
		_, err := nc.ChanQueueSubscribe(to, "workers", got)
		must(t, err)
		must(t, nc.Flush())
	}
	s.fill("b", 20)
	seen := make(map[string]bool)
	for _, m := range collect(t, got, 40) {
		seen[m.Subject+string(m.Data)] = true
		must(t, m.AckSync(nats.AckWait(patience)))
	}
	if len(seen) != 40 || len(got) > 0 {
		t.Errorf("%d different messages came, and %d more", len(seen), len(got))
	}
}

// A key that has expired can be created again, and not be updated. Locks and leases are built on that.
func TestKVExpiredKey(t *testing.T) {
	s, name := stream(t), fresh()
	kv, err := s.js.CreateKeyValue(s.ctx, jetstream.KeyValueConfig{Bucket: name, TTL: 200 * time.Millisecond})
	must(t, err)
	deleteAfter(t, "KV_"+name)
	old, err := kv.Create(s.ctx, "lock", []byte("first"))
	must(t, err)
	soon(t, "the key has expired", func() bool { _, err := kv.Get(s.ctx, "lock"); return err == jetstream.ErrKeyNotFound })
	_, err = kv.Update(s.ctx, "lock", []byte("first"), old)
	refused(t, "an update of an expired key", err, 10071)
	if revision, err := kv.Create(s.ctx, "lock", []byte("second")); err != nil || revision != old+1 {
		t.Errorf("the key is created again as revision %d, %v", revision, err)
	}
}

// A bucket that is deleted can be made again under its name, and is empty then. So can a key whose history was purged.
func TestKVMadeAgain(t *testing.T) {
	s, name := stream(t), fresh()
	deleteAfter(t, "KV_"+name)
	for range 2 {
		kv, err := s.js.CreateKeyValue(s.ctx, jetstream.KeyValueConfig{Bucket: name})
		must(t, err)
		if revision, err := kv.Create(s.ctx, "a/b", nil); err != nil || revision != 1 {
			t.Fatalf("the first key has revision %d, %v", revision, err)
		}
		must(t, kv.Delete(s.ctx, "a/b"))
		must(t, kv.PurgeDeletes(s.ctx, jetstream.DeleteMarkersOlderThan(-1)))
		_, err = kv.Create(s.ctx, "a/b", nil)
		must(t, err)
		must(t, s.js.DeleteKeyValue(s.ctx, name))
	}
}

func TestKVObjects(t *testing.T) {
	s, name := stream(t), fresh()
	store, err := s.js.CreateObjectStore(s.ctx, jetstream.ObjectStoreConfig{Bucket: name})
	must(t, err)
	deleteAfter(t, "OBJ_"+name)
	for _, want := range [][]byte{[]byte("small"), bytes.Repeat([]byte("large"), 600_000)} { // the second one replaces the first, and needs flow control
		_, err := store.PutBytes(s.ctx, "file", want)
		must(t, err)
		if got, err := store.GetBytes(s.ctx, "file"); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("%d bytes come back as %d, %v", len(want), len(got), err)
		}
	}
	if all, err := store.List(s.ctx); err != nil || len(all) != 1 {
		t.Errorf("the store lists %v, %v", all, err)
	}
}
