package accept

import (
	"encoding/json"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// configure sends the fields of a consumer's settings, and returns the number of the error.
func (m *made) configure(name, fields string) int {
	m.t.Helper()
	msg, err := m.nc.Request("$JS.API.CONSUMER.CREATE."+m.name+"."+name, fmt.Appendf(nil, `{"stream_name":%q,"config":{%s}}`, m.name, fields), patience)
	must(m.t, err)
	var answer struct{ Error jetstream.APIError }
	must(m.t, json.Unmarshal(msg.Data, &answer))
	return int(answer.Error.ErrorCode)
}

func TestConsumeSettings(t *testing.T) {
	s := stream(t, func(c *jetstream.StreamConfig) { c.ConsumerLimits.InactiveThreshold = time.Hour })
	for i, c := range []struct {
		fields string
		want   int
	}{
		{`"max_waiting":-2,"max_deliver":-2,"max_batch":-2`, 0},
		{`"deliver_policy":"by_start_time","opt_start_time":"0001-01-01T00:00:00Z"`, 0},
		{`"filter_subjects":["a.*.c","a.b.*"]`, 0},
		{`"name":"another"`, 0},
		{`"filter_subjects":["a.*","a.b"]`, 10138},
		{`"durable_name":"another"`, 10017},
		{`"deliver_subject":"to","flow_control":true`, 10108},
		{`"rate_limit_bps":8`, 10086},
		{`"sample_freq":"some"`, 10095},
		{`"max_expires":1`, 10115},
		{`"backoff":[-1]`, 10184},
		{`"num_replicas":-1`, 10133},
		{`"inactive_threshold":7200000000000`, 10153},
	} {
		if got := s.configure(fmt.Sprint("c", i), c.fields); got != c.want {
			t.Errorf("%s: error %d, want %d", c.fields, got, c.want)
		}
	}
	if got := s.consumer(jetstream.ConsumerConfig{}).CachedInfo().Config.InactiveThreshold; got != time.Hour {
		t.Errorf("the default of the stream is %v for a consumer", got)
	}
}

func TestConsumeUpdateRules(t *testing.T) {
	s := stream(t)
	heard := nats.NewInbox()
	_, err := s.nc.SubscribeSync(heard)
	must(t, err)
	must(t, s.nc.Flush())
	const push, beats = `"deliver_subject":"to"`, `"deliver_subject":"to","idle_heartbeat":1000000000`
	for i, c := range []struct {
		before, after string
		want          int
	}{
		{``, `"durable_name":"c0","description":"other","headers_only":true,"sample_freq":"5%"`, 0},
		{push, `"deliver_subject":"elsewhere","rate_limit_bps":8`, 0},
		{fmt.Sprintf(`"deliver_subject":%q`, heard), push, 10013},
		{``, `"max_waiting":3`, 10012},
		{``, `"mem_storage":true`, 10012},
		{``, `"replay_policy":"original"`, 10012},
		{``, push, 10012},
		{push, beats, 10012},
		{beats, beats + `,"flow_control":true`, 10012},
	} {
		name := fmt.Sprint("c", i)
		if first, got := s.configure(name, c.before), s.configure(name, c.after); first != 0 || got != c.want {
			t.Errorf("from %s to %s: errors %d and %d, want %d", c.before, c.after, first, got, c.want)
		}
	}
}

func counts(t *testing.T, c jetstream.Consumer) string {
	t.Helper()
	i, err := c.Info(limited(t))
	must(t, err)
	return fmt.Sprintf("delivered %d/%d, floor %d/%d, left %d, pending %d, redelivered %d", i.Delivered.Consumer, i.Delivered.Stream, i.AckFloor.Consumer,
		i.AckFloor.Stream, i.NumPending, i.NumAckPending, i.NumRedelivered)
}

func wantEvent(t *testing.T, sub *nats.Subscription, want string) {
	t.Helper()
	msg, err := sub.NextMsg(patience)
	must(t, err)
	var e map[string]any
	must(t, json.Unmarshal(msg.Data, &e))
	if got := fmt.Sprintln(e["type"], e["consumer"], e["stream_seq"], e["consumer_seq"], e["deliveries"], e["reason"]); got != want+"\n" || e["id"] == nil || e["timestamp"] == nil {
		t.Errorf("got %s, want %s", msg.Data, want)
	}
}

// Subscribers get the advisories and samples of a consumer, whether a stream captures them or not.
func TestConsumeAdvisories(t *testing.T) {
	for _, captured := range []bool{false, true} {
		s := stream(t)
		advisories := []string{"$JS.EVENT.ADVISORY.CONSUMER.MAX_DELIVERIES." + s.name + ".*", "$JS.EVENT.ADVISORY.CONSUMER.MSG_TERMINATED." + s.name + ".*"}
		var dead *made
		if captured {
			dead = stream(t, func(c *jetstream.StreamConfig) { c.Subjects = advisories })
		}
		other := connect(t)
		var subs []*nats.Subscription
		for _, subject := range append(advisories, "$JS.EVENT.METRIC.CONSUMER.ACK."+s.name+".*") {
			sub, err := other.SubscribeSync(subject)
			must(t, err)
			subs = append(subs, sub)
		}
		must(t, other.Flush())
		s.fill("a", 3)
		c := s.consumer(jetstream.ConsumerConfig{Durable: "c", MaxDeliver: 2, SampleFrequency: "100%"})
		for range 2 {
			_, err := s.nc.Request(next(t, c).Reply(), []byte("-NAK"), patience)
			must(t, err)
		}
		second := next(t, c)
		wantEvent(t, subs[0], "io.nats.jetstream.advisory.v1.max_deliver c 1 <nil> 2 <nil>")
		soon(t, "the first message is given up", func() bool { return counts(t, c) == "delivered 3/2, floor 0/0, left 1, pending 1, redelivered 1" })
		must(t, second.TermWithReason("no such user"))
		wantEvent(t, subs[1], "io.nats.jetstream.advisory.v1.terminated c 2 3 1 no such user")
		must(t, next(t, c).DoubleAck(s.ctx))
		wantEvent(t, subs[2], "io.nats.jetstream.metric.v1.consumer_ack c 3 4 1 <nil>")
		if captured {
			soon(t, "the stream has both advisories", func() bool { return dead.state().Msgs == 2 })
		}
	}
}

func TestConsumePause(t *testing.T) {
	s := stream(t)
	s.fill("a", 2)
	c := s.consumer(jetstream.ConsumerConfig{Durable: "c", PauseUntil: new(time.Now().Add(time.Hour))})
	c, err := s.UpdateConsumer(s.ctx, jetstream.ConsumerConfig{Durable: "c", Description: "stays paused"})
	if must(t, err); !c.CachedInfo().Paused || c.CachedInfo().PauseRemaining <= 0 {
		t.Errorf("the consumer is %+v", c.CachedInfo())
	}
	if msg, err := c.Next(jetstream.FetchMaxWait(100 * time.Millisecond)); err == nil {
		t.Errorf("a paused consumer delivers %q", msg.Data())
	}
	resumed, err := s.ResumeConsumer(s.ctx, "c")
	if must(t, err); resumed.Paused {
		t.Errorf("the answer is %+v", resumed)
	}
	next(t, c)
	until := time.Now().Add(200 * time.Millisecond)
	_, err = s.PauseConsumer(s.ctx, "c", until)
	must(t, err)
	if next(t, c); time.Now().Before(until) {
		t.Error("a message comes before the pause has ended")
	}
}

func TestConsumeReset(t *testing.T) {
	s := stream(t)
	s.fill("a", 5)
	c := s.consumer(jetstream.ConsumerConfig{Durable: "c", DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: 2})
	must(t, next(t, c).DoubleAck(s.ctx))
	next(t, c)
	must(t, next(t, c).DoubleAck(s.ctx))
	r, err := s.ResetConsumer(s.ctx, "c")
	must(t, err)
	if got := counts(t, c); r.ResetSeq != 3 || got != "delivered 0/2, floor 0/2, left 3, pending 0, redelivered 0" {
		t.Errorf("after a reset to %d: %s", r.ResetSeq, got)
	}
	if _, err := s.ResetConsumerToSequence(s.ctx, "c", 1); !errors.Is(err, jetstream.ErrConsumerInvalidReset) {
		t.Errorf("a reset to before the start: %v", err)
	}
	_, err = s.ResetConsumerToSequence(s.ctx, "c", 2)
	must(t, err)
	if md := meta(t, next(t, c)); md.Sequence.Stream != 2 || md.Sequence.Consumer != 1 || md.NumDelivered != 1 {
		t.Errorf("the next message is %+v", md)
	}
}

// The second message has to wait for hours.
func TestConsumeRateLimit(t *testing.T) {
	s := stream(t)
	for range 2 {
		s.publish("a", string(make([]byte, 600<<10)))
	}
	sub, err := s.nc.SubscribeSync(nats.NewInbox())
	must(t, err)
	_, err = s.CreatePushConsumer(s.ctx, jetstream.ConsumerConfig{Durable: "c", DeliverSubject: sub.Subject, RateLimit: 8})
	must(t, err)
	_, err = sub.NextMsg(patience)
	must(t, err)
	if _, err := sub.NextMsg(100 * time.Millisecond); err == nil {
		t.Error("both messages come at once")
	}
}

func TestConsumeAfterPurge(t *testing.T) {
	s := stream(t)
	s.fill("a", 5)
	c := s.consumer(jetstream.ConsumerConfig{Durable: "c"})
	next(t, c)
	must(t, s.Purge(s.ctx, jetstream.WithPurgeKeep(2)))
	if got := counts(t, c); got != "delivered 1/3, floor 1/3, left 2, pending 0, redelivered 0" {
		t.Errorf("the consumer has %s", got)
	}
}
