package accept

import (
	"errors"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// A message with a time to live goes, and the others stay. The last one of a subject leaves a marker, which goes too.
func TestPublishTTL(t *testing.T) {
	t.Parallel()
	_, err := stream(t).tryTTL("1s")
	refused(t, "a time to live in a stream without them", err, 10166)
	for name, edit := range map[string]func(*jetstream.StreamConfig){
		"all messages":             func(c *jetstream.StreamConfig) {},
		"the last of each subject": func(c *jetstream.StreamConfig) { c.MaxMsgsPerSubject = 1 },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := stream(t, edit, func(c *jetstream.StreamConfig) { c.AllowMsgTTL, c.SubjectDeleteMarkerTTL = true, time.Second })
			for _, ttl := range []string{"soon", "-1", "10ms"} {
				_, err := s.tryTTL(ttl)
				refused(t, "the time to live "+ttl, err, 10165)
			}
			reader := s.consumer(jetstream.ConsumerConfig{FilterSubject: s.prefix + "a", DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: 3})
			s.publish("stays", "x")
			_, err := s.tryTTL("1")
			must(t, err)
			if m := next(t, reader); m.Headers().Get("Nats-Marker-Reason") != "MaxAge" || m.Headers().Get("Nats-TTL") != "1s" || len(m.Data()) > 0 {
				t.Errorf("the marker has %v and %q", m.Headers(), m.Data())
			}
			soon(t, "the marker has gone", func() bool { return s.state().Msgs == 1 })
			if state := s.state(); state.FirstSeq != 1 || state.LastSeq != 3 {
				t.Errorf("the stream holds %+v", state)
			}
		})
	}
}

func (m *made) tryTTL(ttl string) (*jetstream.PubAck, error) {
	return m.js.PublishMsg(m.ctx, &nats.Msg{Subject: m.prefix + "a", Header: nats.Header{"Nats-TTL": {ttl}}, Data: []byte("brief")})
}

// A watcher learns that a key has become too old.
func TestKVExpiryMarker(t *testing.T) {
	t.Parallel()
	js, err := jetstream.New(connect(t))
	must(t, err)
	ctx, bucket := limited(t), fresh()
	kv, err := js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: bucket, TTL: time.Second, LimitMarkerTTL: time.Second})
	must(t, err)
	deleteAfter(t, "KV_"+bucket)
	watcher, err := kv.WatchAll(ctx, jetstream.UpdatesOnly())
	must(t, err)
	_, err = kv.PutString(ctx, "token", "valid")
	must(t, err)
	if got := collect(t, watcher.Updates(), 2); got[1].Key() != "token" || got[1].Operation() != jetstream.KeyValuePurge {
		t.Errorf("after the value comes %s of %s", got[1].Operation(), got[1].Key())
	}
	_, err = kv.Create(ctx, "token", []byte("again"))
	must(t, err)
}

// A job that has used up its deliveries stays, so that a program can fetch it.
func TestConsumeKeepsExhausted(t *testing.T) {
	for _, policy := range []jetstream.RetentionPolicy{jetstream.WorkQueuePolicy, jetstream.InterestPolicy} {
		s := stream(t, func(c *jetstream.StreamConfig) { c.Retention = policy })
		worker := s.consumer(jetstream.ConsumerConfig{Durable: "w", AckPolicy: jetstream.AckExplicitPolicy, MaxDeliver: 1})
		s.fill("job", 2)
		must(t, next(t, worker).Nak())
		must(t, next(t, worker).DoubleAck(s.ctx))
		soon(t, "the finished job has gone", func() bool { return s.state().Msgs == 1 })
		_, err := s.GetMsg(s.ctx, 1)
		must(t, err)
		must(t, s.DeleteMsg(s.ctx, 1))
		if _, err := s.GetMsg(s.ctx, 1); !errors.Is(err, jetstream.ErrMsgNotFound) {
			t.Errorf("%s: a deleted job: %v", policy, err)
		}
	}
}

// With interest, a dead letter also stays if another consumer acknowledges it or is removed.
func TestConsumeKeepsExhaustedForOthers(t *testing.T) {
	s := stream(t, func(c *jetstream.StreamConfig) { c.Retention = jetstream.InterestPolicy })
	worker := s.consumer(jetstream.ConsumerConfig{Durable: "w", AckPolicy: jetstream.AckExplicitPolicy, MaxDeliver: 1})
	other := s.consumer(jetstream.ConsumerConfig{Durable: "other", AckPolicy: jetstream.AckExplicitPolicy})
	s.fill("job", 2)
	must(t, next(t, worker).Nak())
	must(t, next(t, worker).DoubleAck(s.ctx))
	for range 2 {
		must(t, next(t, other).DoubleAck(s.ctx))
	}
	soon(t, "the finished job has gone", func() bool { return s.state().Msgs < 2 })
	must(t, s.DeleteConsumer(s.ctx, "other"))
	_, err := s.GetMsg(s.ctx, 1)
	must(t, err)
}

// After the last message of a subject is deleted, the one before it is the last.
func TestPublishExpectsAfterDelete(t *testing.T) {
	s := stream(t, func(c *jetstream.StreamConfig) { c.MaxMsgsPerSubject = 5 })
	s.fill("a", 2)
	must(t, s.DeleteMsg(s.ctx, 2))
	_, err := s.js.Publish(s.ctx, s.prefix+"a", nil, jetstream.WithExpectLastSequencePerSubject(2))
	refused(t, "a message after the deleted one", err, jetstream.JSErrCodeStreamWrongLastSequence)
	s.publish("a", "x", jetstream.WithExpectLastSequencePerSubject(1))
}

func TestPublishUpdates(t *testing.T) {
	strict := func(c *jetstream.StreamConfig) { c.DenyDelete, c.DenyPurge, c.AllowMsgTTL = true, true, true }
	s := stream(t, strict, func(c *jetstream.StreamConfig) { c.Subjects = []string{c.Name + ".a", c.Name + ".b"} })
	s.publish("b", "old")
	update := func(edit func(*jetstream.StreamConfig)) error {
		info, err := s.Info(s.ctx)
		must(t, err)
		edit(&info.Config)
		_, err = s.js.UpdateStream(s.ctx, info.Config)
		return err
	}
	for what, edit := range map[string]func(*jetstream.StreamConfig){
		"another storage":           func(c *jetstream.StreamConfig) { c.Storage = jetstream.MemoryStorage },
		"a work queue":              func(c *jetstream.StreamConfig) { c.Retention = jetstream.WorkQueuePolicy },
		"deletes":                   func(c *jetstream.StreamConfig) { c.DenyDelete = false },
		"purges":                    func(c *jetstream.StreamConfig) { c.DenyPurge = false },
		"rollups without purges":    func(c *jetstream.StreamConfig) { c.AllowRollup = true },
		"no time to live":           func(c *jetstream.StreamConfig) { c.AllowMsgTTL = false },
		"a window beyond the age":   func(c *jetstream.StreamConfig) { c.MaxAge = time.Second },
		"a refusal without a limit": func(c *jetstream.StreamConfig) { c.DiscardNewPerSubject = true },
	} {
		refused(t, what, update(edit), 10052)
	}

	must(t, update(func(c *jetstream.StreamConfig) { c.Subjects = c.Subjects[:1] }))
	if _, err := s.js.Publish(s.ctx, s.prefix+"b", nil, jetstream.WithRetryAttempts(0)); !errors.Is(err, jetstream.ErrNoStreamResponse) {
		t.Errorf("a message to a subject that the stream has lost: %v", err)
	}
	must(t, update(func(c *jetstream.StreamConfig) { c.Sealed = true }))
	_, err := s.js.Publish(s.ctx, s.prefix+"a", nil)
	refused(t, "a message to a sealed stream", err, 10109)
	refused(t, "a purge of a sealed stream", s.Purge(s.ctx), 10109)
	refused(t, "the end of a seal", update(func(c *jetstream.StreamConfig) { c.Sealed = false }), 10052)
	if m, err := s.GetLastMsgForSubject(s.ctx, s.prefix+"b"); err != nil || string(m.Data) != "old" {
		t.Errorf("the old message: %v, %v", m, err)
	}
	if cluster := s.CachedInfo().Cluster; cluster == nil || cluster.Leader == "" {
		t.Errorf("the info names no leader: %+v", cluster)
	}
}

// A start time between two messages parts them, although they have the same millisecond.
func TestConsumeStartWithinMillisecond(t *testing.T) {
	s := stream(t)
	for range 20 {
		s.publish("a", "before")
		between := time.Now()
		s.publish("a", "after")
		c := s.consumer(jetstream.ConsumerConfig{DeliverPolicy: jetstream.DeliverByStartTimePolicy, OptStartTime: &between})
		if got := string(next(t, c).Data()); got != "after" {
			t.Fatalf("the first message is %q", got)
		}
	}
}

// Programs add a nanosecond to the time of a message, to get those after it.
func TestConsumeStartAfterMessage(t *testing.T) {
	s := stream(t)
	s.fill("a", 1)
	after := s.state().LastTime.Add(time.Nanosecond)
	s.fill("a", 1)
	c := s.consumer(jetstream.ConsumerConfig{DeliverPolicy: jetstream.DeliverByStartTimePolicy, OptStartTime: &after})
	if at := meta(t, next(t, c)); at.Sequence.Stream != 2 {
		t.Errorf("the consumer begins with sequence %d", at.Sequence.Stream)
	}
}
