package accept

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// headed returns a message below the stream's prefix. headers are names and values in turn.
func (m *made) headed(subject string, headers ...string) *nats.Msg {
	msg := nats.NewMsg(m.prefix + subject)
	for pair := range slices.Chunk(headers, 2) {
		msg.Header.Set(pair[0], pair[1])
	}
	msg.Data = []byte(subject)
	return msg
}

// commit sends the messages as an atomic batch, and describes the answer to the last one, which has the commit header with this value.
func (m *made) commit(how string, messages ...*nats.Msg) string {
	m.t.Helper()
	id := fresh()
	for i, msg := range messages {
		msg.Header.Set("Nats-Batch-Id", id)
		if msg.Header.Get("Nats-Batch-Sequence") == "" {
			msg.Header.Set("Nats-Batch-Sequence", fmt.Sprint(i+1))
		}
	}
	last := messages[len(messages)-1]
	last.Header.Set("Nats-Batch-Commit", how)
	for i, msg := range messages[:len(messages)-1] {
		if i > 0 {
			must(m.t, m.nc.PublishMsg(msg))
		} else if answer, err := m.nc.RequestMsg(msg, patience); err != nil || len(answer.Data) > 0 {
			m.t.Fatalf("the first message of a batch gets %+v, %v", answer, err)
		}
	}
	answer, err := m.nc.RequestMsg(last, patience)
	must(m.t, err)
	var ack struct {
		Error      *jetstream.APIError
		Seq, Count int
		Batch      string
	}
	if must(m.t, json.Unmarshal(answer.Data, &ack)); ack.Error != nil {
		return fmt.Sprint("error ", ack.Error.ErrorCode)
	}
	if ack.Batch != id {
		m.t.Errorf("the ack is %s", answer.Data)
	}
	return fmt.Sprintf("%d up to %d", ack.Count, ack.Seq)
}

func TestPublishAtomic(t *testing.T) {
	const id, last, subjectLast = "Nats-Msg-Id", "Nats-Expected-Last-Sequence", "Nats-Expected-Last-Subject-Sequence"
	s := stream(t, func(c *jetstream.StreamConfig) { c.AllowAtomicPublish = true })
	m := s.headed
	many := func(n int) (all []*nats.Msg) {
		for range n {
			all = append(all, m("many"))
		}
		return all
	}
	check := func(what, got, want string, holds uint64) {
		t.Helper()
		if got != want {
			t.Errorf("%s: %s, want %s", what, got, want)
		}
		soon(t, fmt.Sprintf("%s: the stream has %d messages", what, holds), func() bool { return s.state().Msgs == holds })
	}
	check("three", s.commit("1", m("a", last, "0"), m("b", id, "b"), m("c")), "3 up to 3", 3)
	check("an end that is not stored", s.commit("eob", m("d"), m("e"), m("end")), "2 up to 5", 5)
	if got, err := s.GetMsg(s.ctx, 5); err != nil || string(got.Data) != "e" || got.Header.Get("Nats-Batch-Commit") != "1" {
		t.Errorf("the last message is %+v, %v", got, err)
	}
	check("a gap", s.commit("1", m("a"), m("b", "Nats-Batch-Sequence", "3")), "error 10176", 5)
	check("only an end", s.commit("eob", m("a")), "error 10176", 5)
	check("an unknown commit", s.commit("yes", m("a"), m("b")), "error 10200", 5)
	check("a stored id", s.commit("1", m("a", id, "new"), m("b", id, "b"), m("c")), "error 10201", 5)
	check("an id twice", s.commit("1", m("a", id, "x"), m("b", id, "x")), "error 10201", 5)
	check("another stream", s.commit("1", m("a"), m("b", "Nats-Expected-Stream", "other"), m("c")), "error 10060", 5)
	check("an expected id", s.commit("1", m("a"), m("b", "Nats-Expected-Last-Msg-Id", "b")), "error 10177", 5)
	check("a wrong sequence", s.commit("1", m("a", last, "4"), m("b")), "error 10071", 5)
	check("a wrong sequence of a subject", s.commit("1", m("a", subjectLast, "1"), m("b", subjectLast, "1")), "error 10071", 5)
	check("a subject that the batch has", s.commit("1", m("a"), m("a", subjectLast, "1")), "error 10164", 5)
	check("right sequences", s.commit("1", m("a", last, "5", id, "new"), m("b", subjectLast, "2"), m("f", subjectLast, "0")), "3 up to 8", 8)
	check("too many", s.commit("1", many(1001)...), "error 10199", 8)
	check("the most", s.commit("1", many(1000)...), "1000 up to 1008", 1008)

	s = stream(t, func(c *jetstream.StreamConfig) {
		c.AllowAtomicPublish, c.Discard, c.MaxMsgs = true, jetstream.DiscardNew, 2
	})
	check("beyond the limit", s.commit("1", s.headed("a"), s.headed("b"), s.headed("c")), "error 10077", 0)
	check("up to the limit", s.commit("1", s.headed("a"), s.headed("b")), "2 up to 2", 2)
	s = stream(t)
	check("not allowed", s.commit("1", s.headed("a")), "error 10174", 0)
}

func TestPublishExpectsOtherSubject(t *testing.T) {
	s := stream(t, func(c *jetstream.StreamConfig) { c.MaxMsgsPerSubject = 5 })
	s.publish("a.1", "")
	s.publish("a.2", "")
	s.publish("b", "", jetstream.WithExpectLastSequenceForSubject(1, s.prefix+"a.1"))
	s.publish("b", "", jetstream.WithExpectLastSequenceForSubject(2, s.prefix+"a.*"))
	_, err := s.js.Publish(s.ctx, s.prefix+"b", nil, jetstream.WithExpectLastSequenceForSubject(4, s.prefix+"a.*"))
	refused(t, "the sequence of the message's own subject", err, 10071)
	_, err = s.js.PublishMsg(s.ctx, s.headed("b", "Nats-Expected-Last-Subject-Sequence-Subject", s.prefix+"a.1"))
	refused(t, "a subject without a sequence", err, 10193)
}

// A stream without acks stores requests, and a service answers them.
func TestPublishWithoutAcks(t *testing.T) {
	s := stream(t, func(c *jetstream.StreamConfig) { c.NoAck = true })
	service := connect(t)
	sub, err := service.SubscribeSync(s.prefix + ">")
	must(t, err)
	must(t, service.Flush())
	answers, err := s.nc.SubscribeSync(nats.NewInbox())
	must(t, err)
	soon(t, "the service gets messages", func() bool { // nats-server tells its other nodes a moment after the flush
		must(t, s.nc.Publish(s.prefix+"probe", nil))
		_, err := sub.NextMsg(100 * time.Millisecond)
		return err == nil
	})
	must(t, s.nc.PublishRequest(s.prefix+"a", answers.Subject, []byte("request")))
	must(t, s.nc.Publish(s.prefix+"end", nil))
	requests := 0
	for end := false; !end; {
		msg, err := sub.NextMsg(patience)
		must(t, err)
		if end = msg.Subject == s.prefix+"end"; msg.Subject == s.prefix+"a" {
			requests++
			must(t, msg.Respond([]byte("answer")))
		}
	}
	if got, err := answers.NextMsg(patience); err != nil || string(got.Data) != "answer" || requests != 1 {
		t.Fatalf("the service got %d requests, and the client %+v, %v", requests, got, err)
	}
	soon(t, "the request is stored as it was sent", func() bool {
		got, err := s.GetLastMsgForSubject(s.ctx, s.prefix+"a")
		return err == nil && string(got.Data) == "request" && len(got.Header) == 0
	})
}

// Plain subscribers get a message that the stream refuses, and a duplicate.
func TestPublishRefusedReachesSubscribers(t *testing.T) {
	s := stream(t)
	sub, err := s.nc.SubscribeSync(s.prefix + ">")
	must(t, err)
	for i, headers := range [][]string{{"Nats-Msg-Id", "a"}, {"Nats-Msg-Id", "a"}, {"Nats-Expected-Stream", "other"}, {"Nats-Expected-Last-Sequence", "7"}} {
		sent := s.headed(fmt.Sprint(i), headers...)
		_, err := s.nc.RequestMsg(sent, patience)
		must(t, err)
		if got, err := sub.NextMsg(patience); err != nil || string(got.Data) != fmt.Sprint(i) || got.Header.Get(headers[0]) != headers[1] {
			t.Fatalf("with %s, the subscriber gets %+v, %v", headers[0], got, err)
		}
	}
}

// Subscribers see each request to JetStream and each ack once.
func TestConsumeIsVisible(t *testing.T) {
	s := stream(t)
	s.fill("a", 1)
	c := s.consumer(jetstream.ConsumerConfig{Durable: "c"})
	seen := make(chan *nats.Msg, 16)
	for _, filter := range []string{"$JS.API.*.*." + s.name + ".c", "$JS.ACK.>"} {
		_, err := s.nc.ChanSubscribe(filter, seen)
		must(t, err)
	}
	must(t, next(t, c).DoubleAck(s.ctx))
	_, err := c.Info(s.ctx)
	must(t, err)
	must(t, s.DeleteConsumer(s.ctx, "c"))
	var got []string
	for len(got) < 3 {
		if msg := collect(t, seen, 1)[0]; strings.Contains(msg.Subject, s.name) {
			got = append(got, strings.Split(msg.Subject, s.name)[0]+string(msg.Data))
		}
	}
	if want := []string{"$JS.ACK.+ACK", "$JS.API.CONSUMER.INFO.", "$JS.API.CONSUMER.DELETE."}; !slices.Equal(got, want) {
		t.Errorf("the subscriber has seen %q, want %q", got, want)
	}
}
