package accept

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// A message may be published under a condition on what the stream has.
func TestPublishExpected(t *testing.T) {
	for _, per := range []int64{0, 3} {
		s := stream(t, func(c *jetstream.StreamConfig) { c.MaxMsgsPerSubject = per })
		s.publish("a", "1", jetstream.WithMsgID("first"))
		s.publish("b", "2", jetstream.WithMsgID("second"))
		try := func(what string, code jetstream.ErrorCode, subject string, options ...jetstream.PublishOpt) {
			t.Helper()
			_, err := s.js.Publish(s.ctx, s.prefix+subject, nil, options...)
			if code != 0 {
				refused(t, what, err, code)
			} else if err != nil {
				t.Errorf("%s, per subject %d: %v", what, per, err)
			}
		}
		try("another stream", 10060, "a", jetstream.WithExpectStream("other"))
		try("another last sequence", 10071, "a", jetstream.WithExpectLastSequence(1))
		try("another last id", 10070, "a", jetstream.WithExpectLastMsgID("first"))
		try("another last sequence of the subject", 10071, "a", jetstream.WithExpectLastSequencePerSubject(2))
		try("a subject that exists", 10071, "a", jetstream.WithExpectLastSequencePerSubject(0))
		try("the stream", 0, "a", jetstream.WithExpectStream(s.name), jetstream.WithMsgID("third"))
		try("the last sequence", 0, "a", jetstream.WithExpectLastSequence(3), jetstream.WithMsgID("fourth"))
		try("the last id", 0, "a", jetstream.WithExpectLastMsgID("fourth"))
		try("the last sequence of the subject", 0, "b", jetstream.WithExpectLastSequencePerSubject(2))
		try("a new subject", 0, "c", jetstream.WithExpectLastSequencePerSubject(0))
		if n := s.state().LastSeq; n != 7 {
			t.Errorf("per subject %d: the last sequence is %d, want 7", per, n)
		}
	}
}

func TestPublishPurge(t *testing.T) {
	s := stream(t)
	fill := func() {
		for i := range 3 {
			s.publish("a", fmt.Sprint(i))
			s.publish("b", fmt.Sprint(i))
		}
	}
	check := func(what string, first, last uint64, subjects map[string]uint64) {
		t.Helper()
		info, err := s.Info(s.ctx, jetstream.WithSubjectFilter(">"))
		must(t, err)
		total := uint64(0)
		for name, n := range subjects {
			total += n
			if info.State.Subjects[s.prefix+name] != n {
				t.Errorf("%s: subjects are %v, want %v", what, info.State.Subjects, subjects)
			}
		}
		if st := info.State; st.Msgs != total || st.FirstSeq != first || st.LastSeq != last {
			t.Errorf("%s: %d messages from %d to %d, want %d from %d to %d", what, st.Msgs, st.FirstSeq, st.LastSeq, total, first, last)
		}
	}
	fill()
	must(t, s.Purge(s.ctx, jetstream.WithPurgeSequence(3)))
	check("below a sequence", 3, 6, map[string]uint64{"a": 2, "b": 2})
	must(t, s.Purge(s.ctx, jetstream.WithPurgeSubject(s.prefix+"a")))
	check("one subject", 4, 6, map[string]uint64{"b": 2})
	must(t, s.Purge(s.ctx, jetstream.WithPurgeKeep(1)))
	check("all but one", 6, 6, map[string]uint64{"b": 1})
	must(t, s.Purge(s.ctx))
	check("all", 7, 6, nil)
	fill()
	check("after that", 7, 12, map[string]uint64{"a": 3, "b": 3})
	must(t, s.Purge(s.ctx, jetstream.WithPurgeSubject(s.prefix+"a"), jetstream.WithPurgeKeep(1)))
	check("all but one of a subject", 8, 12, map[string]uint64{"a": 1, "b": 3})
}

// A consumer may begin anywhere.
func TestConsumeStart(t *testing.T) {
	for what, c := range map[string]struct {
		config jetstream.ConsumerConfig
		want   string
	}{
		"all":              {jetstream.ConsumerConfig{}, "1 2 3 4 5 6"},
		"last":             {jetstream.ConsumerConfig{DeliverPolicy: jetstream.DeliverLastPolicy}, "5 6"},
		"new":              {jetstream.ConsumerConfig{DeliverPolicy: jetstream.DeliverNewPolicy}, "6"},
		"a sequence":       {jetstream.ConsumerConfig{DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: 3}, "3 4 5 6"},
		"a time":           {jetstream.ConsumerConfig{DeliverPolicy: jetstream.DeliverByStartTimePolicy}, "4 5 6"},
		"last per subject": {jetstream.ConsumerConfig{FilterSubject: ">", DeliverPolicy: jetstream.DeliverLastPerSubjectPolicy}, "4 5 6"},
		"one subject":      {jetstream.ConsumerConfig{FilterSubject: "a"}, "1 2 3 5 6"},
		"its last":         {jetstream.ConsumerConfig{FilterSubjects: []string{"b", "c"}, DeliverPolicy: jetstream.DeliverLastPolicy}, "4"},
	} {
		s := stream(t)
		s.fill("a", 3)
		filled := time.Now().UnixMilli()
		soon(t, "the clock has moved on", func() bool { return time.Now().UnixMilli() > filled })
		now := time.UnixMilli(filled + 1)
		s.publish("b", "4")
		s.publish("a", "5")
		if c.config.DeliverPolicy == jetstream.DeliverByStartTimePolicy {
			c.config.OptStartTime = &now
		}
		if c.config.FilterSubject != "" {
			c.config.FilterSubject = s.prefix + c.config.FilterSubject
		}
		for i, f := range c.config.FilterSubjects {
			c.config.FilterSubjects[i] = s.prefix + f
		}
		c.config.AckPolicy = jetstream.AckExplicitPolicy
		consumer := s.consumer(c.config)
		s.publish("a", "6")
		count := len(strings.Fields(c.want))
		if os.Getenv("ACCEPT_SERVER") != "" { // nats-server acknowledges a message before its consumers count it
			soon(t, "the consumer has counted the last message", func() bool {
				info, err := consumer.Info(t.Context())
				return err == nil && info.NumPending == uint64(count)
			})
		}
		var got []string
		for i := range count {
			msg := next(t, consumer)
			got = append(got, string(msg.Data()))
			if md := meta(t, msg); md.NumPending != uint64(count-1-i) {
				t.Errorf("%s: %d are left after %s, want %d", what, md.NumPending, msg.Data(), count-1-i)
			}
		}
		if s := strings.Join(got, " "); s != c.want {
			t.Errorf("%s: got %s, want %s", what, s, c.want)
		}
		none(t, consumer, what+": all was read")
	}
}

// nats.py and older clients make consumers with other requests.
func TestConsumeOldRequests(t *testing.T) {
	s := stream(t)
	s.fill("a", 2)
	ask := func(subject, config string) map[string]any {
		t.Helper()
		msg, err := s.nc.Request("$JS.API.CONSUMER."+subject, []byte(fmt.Sprintf(`{"stream_name":%q,"config":%s}`, s.name, config)), patience)
		must(t, err)
		var out map[string]any
		must(t, json.Unmarshal(msg.Data, &out))
		if out["error"] != nil {
			t.Fatalf("%s: %s", subject, msg.Data)
		}
		return out
	}
	durable := ask("DURABLE.CREATE."+s.name+".old", `{"durable_name":"old","ack_policy":"explicit","deliver_policy":"all","replay_policy":"instant"}`)
	if durable["name"] != "old" || durable["num_pending"] != 2.0 {
		t.Errorf("the durable consumer is %v", durable)
	}
	ephemeral := ask("CREATE."+s.name, `{"ack_policy":"none","deliver_policy":"all","replay_policy":"instant"}`)
	if name, _ := ephemeral["name"].(string); name == "" {
		t.Errorf("the consumer is %v", ephemeral)
	}
	sub, err := s.nc.SubscribeSync(nats.NewInbox())
	must(t, err)
	must(t, s.nc.PublishRequest("$JS.API.CONSUMER.MSG.NEXT."+s.name+".old", sub.Subject, []byte("2")))
	for i := 1; i <= 2; i++ {
		msg, err := sub.NextMsg(patience)
		must(t, err)
		if string(msg.Data) != fmt.Sprint(i) {
			t.Errorf("got %q, want %d", msg.Data, i)
		}
		must(t, msg.Respond(nil)) // an empty answer is an ack
	}
	soon(t, "both acks have come", func() bool {
		c, err := s.Consumer(s.ctx, "old")
		return err == nil && c.CachedInfo().NumAckPending == 0
	})
}

func TestKVHistoryAndWatch(t *testing.T) {
	kv, _, ctx := bucket(t, 3)
	for i := range 5 {
		_, err := kv.Put(ctx, "k", []byte(fmt.Sprint(i)))
		must(t, err)
	}
	_, err := kv.Put(ctx, "other/key", []byte("x"))
	must(t, err)
	all, err := kv.History(ctx, "k")
	must(t, err)
	var got []string
	for _, e := range all {
		got = append(got, string(e.Value()))
	}
	if !slices.Equal(got, []string{"2", "3", "4"}) {
		t.Errorf("the history is %v", got)
	}
	w, err := kv.WatchAll(ctx)
	must(t, err)
	defer w.Stop()
	read := func() string {
		t.Helper()
		select {
		case e := <-w.Updates():
			if e == nil {
				return "all"
			}
			return fmt.Sprintf("%s=%s %v", e.Key(), e.Value(), e.Operation())
		case <-time.After(patience):
			t.Fatal("nothing comes")
			return ""
		}
	}
	for _, want := range []string{"k=4 KeyValuePutOp", "other/key=x KeyValuePutOp", "all"} {
		if s := read(); s != want {
			t.Errorf("the watcher gets %q, want %q", s, want)
		}
	}
	must(t, kv.Delete(ctx, "k"))
	_, err = kv.Create(ctx, "k", []byte("again"))
	must(t, err)
	for _, want := range []string{"k= KeyValueDeleteOp", "k=again KeyValuePutOp"} {
		if s := read(); s != want {
			t.Errorf("the watcher gets %q, want %q", s, want)
		}
	}
	if status, err := kv.Status(ctx); err != nil || status.Values() != 4 || status.History() != 3 {
		t.Errorf("the status is %+v, %v", status, err)
	}
	if _, err := kv.Update(ctx, "k", nil, 1); err == nil {
		t.Error("an update of an old revision was taken")
	}
	if _, err := kv.GetRevision(ctx, "other/key", 1); !errors.Is(err, jetstream.ErrKeyNotFound) {
		t.Errorf("another key's revision: %v", err)
	}
}
