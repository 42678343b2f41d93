package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// natsStandby is a NATS stream with the subjects jobs.>, and its standby.
type natsStandby struct {
	t        *testing.T
	source   *site
	to       *site
	from     string
	js       jetstream.JetStream // of the source
	stream   jetstream.Stream
	consumer jetstream.Consumer
}

// newNATSStandby also creates a consumer of jobs.a, which gives up a message after one delivery.
func newNATSStandby(t *testing.T, config jetstream.StreamConfig) *natsStandby {
	t.Parallel()
	source := newSite(t, "")
	s := &natsStandby{t: t, source: source, to: newSite(t, ""), from: source.node.Addr().String(), js: source.jetStream("")}
	config.Name, config.Subjects = "JOBS", []string{"jobs.>"}
	s.stream = sure(s.js.CreateStream(t.Context(), config))
	s.consumer = sure(s.stream.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "a", FilterSubject: "jobs.a", MaxDeliver: 1}))
	return s
}

// swap moves the clients to the target, which becomes the source.
func (s *natsStandby) swap() {
	s.source, s.to = s.to, s.source
	s.from, s.js = s.source.node.Addr().String(), s.source.jetStream("")
	s.stream = sure(s.js.Stream(s.t.Context(), "JOBS"))
	s.consumer = sure(s.stream.Consumer(s.t.Context(), "a"))
}

// publish publishes a message for each letter, which ends its subject.
func (s *natsStandby) publish(letters string) {
	for _, letter := range letters {
		sure(s.js.Publish(s.t.Context(), "jobs."+string(letter), nil))
	}
}

func (s *natsStandby) next() jetstream.Msg { return sure(s.consumer.Next()) }

func (s *natsStandby) ack() { s.check(s.next().DoubleAck(s.t.Context())) }

func (s *natsStandby) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *natsStandby) mirror() { s.to.ok("mirror", "--all", "--from", s.from, "--once") }

// holds checks the sequences at the target.
func (s *natsStandby) holds(want ...uint64) {
	s.t.Helper()
	stream := sure(s.to.jetStream("").Stream(s.t.Context(), "JOBS"))
	var got []uint64
	for seq := range stream.CachedInfo().State.LastSeq {
		if _, err := stream.GetMsg(s.t.Context(), seq+1); err == nil {
			got = append(got, seq+1)
		}
	}
	if count := stream.CachedInfo().State.Msgs; !slices.Equal(got, want) || count != uint64(len(want)) {
		s.t.Fatalf("the target holds %v and counts %d, want %v", got, count, want)
	}
}

func TestStandbyRemovesOnlyAckedJobs(t *testing.T) {
	s := newNATSStandby(t, jetstream.StreamConfig{Retention: jetstream.WorkQueuePolicy})
	s.publish("aaabaacaa")
	s.mirror()
	s.next() // unacked
	s.ack()
	s.check(s.next().Nak()) // given up
	s.check(s.stream.DeleteMsg(t.Context(), 5))
	s.check(s.stream.Purge(t.Context(), jetstream.WithPurgeSubject("jobs.c")))
	s.ack()
	s.mirror()
	s.holds(1, 3, 4, 5, 7, 8, 9)
	s.ack()
	s.check(s.stream.Purge(t.Context()))
	s.to.says(s.move(), "stream JOBS has records again that were purged, erased or deleted only at the source, such as sequence 1")
	s.holds(1, 3, 4, 5, 7, 9)
}

// The standby gets more messages than its limits allow, before it learns that the source has removed some.
func TestStandbyCountsNoAckedJobs(t *testing.T) {
	for name, config := range map[string]jetstream.StreamConfig{
		"max_msgs":             {MaxMsgs: 3},
		"max_bytes":            {MaxBytes: 120},
		"max_msgs_per_subject": {MaxMsgsPerSubject: 3},
	} {
		t.Run(name, func(t *testing.T) {
			config.Retention = jetstream.WorkQueuePolicy
			s := newNATSStandby(t, config)
			s.publish("aaa")
			s.mirror()
			s.next()
			s.ack()
			s.ack()
			s.publish("aa")
			s.mirror()
			s.holds(1, 4, 5)
			s.publish("a") // the limit of the source drops 1
			s.ack()
			s.mirror()
			s.holds(5, 6)
		})
	}
}

func TestStandbyFollowsInterest(t *testing.T) {
	s := newNATSStandby(t, jetstream.StreamConfig{Retention: jetstream.InterestPolicy})
	for _, name := range []string{"a", "b"} {
		sure(s.stream.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "also-" + name, FilterSubject: "jobs." + name}))
	}
	s.publish("aaabc")
	s.mirror()
	s.ack()
	s.ack()
	s.check(sure(sure(s.stream.Consumer(t.Context(), "also-a")).Next()).DoubleAck(t.Context()))
	s.check(s.stream.DeleteConsumer(t.Context(), "also-b"))
	s.mirror()
	s.holds(2, 3, 4) // the standby still has also-b
	s.to.ok("consumer", "rm", "JOBS.also-b", "--yes")
	s.mirror()
	s.holds(2, 3)
}

func (s *natsStandby) move() string { return "mirror promote --all --yes --drain 1ms --from " + s.from }

// movesAll moves the stream, which holds the same messages on both sides.
func (s *natsStandby) movesAll() {
	s.t.Helper()
	if r := s.to.run(strings.Fields(s.move())...); !strings.Contains(r.out, "no record and no ack is missing") || strings.Contains(r.err, "records again") {
		s.t.Fatalf("%+v", r)
	}
}

// A consumer that only the standby has delays the removal of message 2 there. An erasure makes the standby compact at once.
func TestStandbyCompactsNoUnackedJob(t *testing.T) {
	s := newNATSStandby(t, jetstream.StreamConfig{Retention: jetstream.InterestPolicy, MaxMsgsPerSubject: 2})
	sure(s.stream.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "old", FilterSubject: "jobs.a"}))
	sure(s.stream.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "b", FilterSubject: "jobs.b"}))
	s.publish("aa")
	s.mirror()
	s.check(s.stream.DeleteConsumer(t.Context(), "old"))
	s.next()
	s.ack()
	s.publish("ab")
	s.mirror()
	s.to.says("stream purge JOBS --subject jobs.b --yes")
	s.holds(1, 2, 3)
	s.check(s.stream.DeleteMsg(t.Context(), 4))
	s.publish("b")
	s.to.says(s.move(), "no record and no ack is missing")
	s.to.says("stream purge JOBS --subject jobs.b --yes")
	s.holds(1, 3)
}

// Message 2 is deleted only at the source, so the limits of the standby have no room for message 1.
func TestMoveFindsDisplacedMessages(t *testing.T) {
	for name, config := range map[string]jetstream.StreamConfig{
		"max_msgs":             {MaxMsgs: 3},
		"max_bytes":            {MaxBytes: 120},
		"max_msgs_per_subject": {MaxMsgsPerSubject: 3},
		"without compaction":   {MaxMsgsPerSubject: 65},
		"short max_age":        {MaxMsgs: 3, MaxAge: time.Minute},
	} {
		for _, config.Retention = range []jetstream.RetentionPolicy{jetstream.LimitsPolicy, jetstream.WorkQueuePolicy} {
			config := config
			t.Run(name+" "+config.Retention.String(), func(t *testing.T) {
				s := newNATSStandby(t, config)
				held := []uint64{1}
				for seq := range uint64(max(config.MaxMsgsPerSubject, 3) - 1) {
					held = append(held, seq+3)
				}
				s.publish(strings.Repeat("a", len(held)))
				s.mirror()
				s.check(s.stream.DeleteMsg(t.Context(), 2))
				s.publish("a")
				s.to.refuses(1, s.move(), "stream JOBS", "that the source holds", "sequence 1", "tidewire stream rm")
				s.to.says("stream rm JOBS --yes")
				s.mirror()
				s.movesAll()
				s.holds(held...)
			})
		}
	}
}

// The log of the source still has the messages that its own limits have dropped.
func TestMoveOfFullStream(t *testing.T) {
	for name, config := range map[string]jetstream.StreamConfig{
		"max_msgs":             {MaxMsgs: 3},
		"max_msgs_per_subject": {MaxMsgsPerSubject: 3},
		"work queue":           {MaxMsgs: 3, Retention: jetstream.WorkQueuePolicy},
	} {
		t.Run(name, func(t *testing.T) {
			s := newNATSStandby(t, config)
			s.publish("aaa")
			s.mirror()
			s.check(s.stream.DeleteMsg(t.Context(), 2))
			s.publish("aaaa")
			s.movesAll()
			s.holds(5, 6, 7)
		})
	}
}

// An erasure makes the standby compact at once. The log of the source still has the replaced messages.
func TestMoveOfCompactedStandby(t *testing.T) {
	s := newNATSStandby(t, jetstream.StreamConfig{MaxMsgsPerSubject: 3})
	s.publish("b")
	s.mirror()
	s.check(s.stream.DeleteMsg(t.Context(), 1))
	s.publish("aaaaa")
	s.mirror()
	s.to.says("stream purge JOBS --subject jobs.b --yes")
	s.movesAll()
	s.holds(4, 5, 6)
}

// Only the newest message of the subject is about to expire.
func TestMoveFindsDisplacedBeforeTTL(t *testing.T) {
	s := newNATSStandby(t, jetstream.StreamConfig{MaxMsgsPerSubject: 3, AllowMsgTTL: true})
	s.publish("aaa")
	s.mirror()
	s.check(s.stream.DeleteMsg(t.Context(), 2))
	const ttl = 2 * time.Second
	published := time.Now()
	sure(s.js.Publish(t.Context(), "jobs.a", nil, jetstream.WithMsgTTL(ttl)))
	r := s.to.run(strings.Fields(s.move())...)
	if r.code == 0 && time.Since(published) >= ttl { // on a slow machine, it expires before it can displace a message
		s.holds(1, 2, 3)
	} else if r.code != 1 || !strings.Contains(r.err, "that the source holds, such as sequence 1") {
		t.Fatalf("%+v", r)
	}
}

// An ack at the new primary needs no full copy, but a deletion does. So does the erasure of an acked job, which is still on the disks.
func TestFailbackOfWorkQueue(t *testing.T) {
	for want, remove := range map[string]func(*natsStandby){
		"it continues without a full copy": (*natsStandby).ack,
		"it is deleted and copied again": func(s *natsStandby) {
			s.ack()
			s.source.says("stream purge JOBS --subject jobs.a --yes")
		},
		"the source has erased or removed": func(s *natsStandby) { s.check(s.stream.DeleteMsg(s.t.Context(), 2)) },
	} {
		t.Run(want, func(t *testing.T) {
			s := newNATSStandby(t, jetstream.StreamConfig{Retention: jetstream.WorkQueuePolicy})
			s.publish("bab")
			s.mirror()
			s.movesAll()
			s.swap()
			remove(s)
			s.publish("a")
			s.to.says("mirror --all --once --yes --from "+s.from, want)
			s.movesAll()
			s.holds(1, 3, 4)
		})
	}
}

// Both clusters apply the limit for each subject by themselves.
func TestFailbackAfterLimits(t *testing.T) {
	for _, most := range []int64{3, 65} { // with and without compaction
		t.Run(fmt.Sprint(most), func(t *testing.T) {
			s := newNATSStandby(t, jetstream.StreamConfig{MaxMsgsPerSubject: most})
			s.mirror()
			for range 2 {
				s.publish(strings.Repeat("a", int(most)+1))
				if r := s.to.run(strings.Fields(s.move())...); r.code != 0 || strings.Contains(r.err, "only at the source") {
					t.Fatalf("%+v", r)
				}
				s.swap()
				s.publish("aa")
				s.to.says("mirror --all --once --yes --from "+s.from, "without a full copy")
			}
		})
	}
}

// The new primary has dropped message 1. The old one would do so only if the cause is still there.
func TestFailbackRevivesNoDroppedMessage(t *testing.T) {
	rollUp := func(s *natsStandby, subject string, options ...jetstream.PublishOpt) {
		sure(s.js.PublishMsg(s.t.Context(), &nats.Msg{Subject: subject, Header: nats.Header{"Nats-Rollup": {"sub"}}}, options...))
	}
	raise := func(change func(*jetstream.StreamConfig)) func(*natsStandby) {
		return func(s *natsStandby) {
			s.publish("a")
			config := s.stream.CachedInfo().Config
			change(&config)
			sure(s.js.UpdateStream(s.t.Context(), config))
		}
	}
	age := func(c *jetstream.StreamConfig) { c.MaxAge *= 2 } // before that, the leader stores what the limits have dropped
	const copied, continues = "it is deleted and copied again", "it continues without a full copy"
	for name, c := range map[string]struct {
		config jetstream.StreamConfig
		drop   func(*natsStandby)
		says   string
		holds  []uint64
	}{
		"limit": {jetstream.StreamConfig{MaxMsgs: 3}, func(s *natsStandby) { s.publish("bb"); rollUp(s, "jobs.b") }, copied, []uint64{5}},
		"purge": {jetstream.StreamConfig{Retention: jetstream.WorkQueuePolicy},
			func(s *natsStandby) { s.check(s.stream.Purge(s.t.Context(), jetstream.WithPurgeSequence(2))) }, copied, []uint64{2}},
		"max_msgs":         {jetstream.StreamConfig{MaxMsgs: 2, MaxAge: time.Hour}, raise(age), continues, []uint64{2, 3}},
		"max_bytes":        {jetstream.StreamConfig{MaxBytes: 107, MaxAge: time.Hour}, raise(age), continues, []uint64{2, 3}},
		"raised max_msgs":  {jetstream.StreamConfig{MaxMsgs: 2}, raise(func(c *jetstream.StreamConfig) { c.MaxMsgs++ }), copied, []uint64{2, 3}},
		"raised max_bytes": {jetstream.StreamConfig{MaxBytes: 107}, raise(func(c *jetstream.StreamConfig) { c.MaxBytes++ }), copied, []uint64{2, 3}},
		"raised history":   {jetstream.StreamConfig{MaxMsgsPerSubject: 1}, raise(func(c *jetstream.StreamConfig) { c.MaxMsgsPerSubject++ }), copied, []uint64{2, 3}},
		"rollup":           {jetstream.StreamConfig{}, func(s *natsStandby) { rollUp(s, "jobs.a") }, continues, []uint64{2, 3}},
		"expired rollup":   {jetstream.StreamConfig{}, func(s *natsStandby) { rollUp(s, "jobs.a", jetstream.WithMsgTTL(time.Second)) }, copied, []uint64{2}},
		"expired purge of a key": {jetstream.StreamConfig{MaxMsgsPerSubject: 1},
			func(s *natsStandby) { rollUp(s, "jobs.a", jetstream.WithMsgTTL(time.Second)) }, copied, []uint64{2}},
	} {
		t.Run(name, func(t *testing.T) {
			c.config.AllowRollup, c.config.AllowMsgTTL = true, true
			s := newNATSStandby(t, c.config)
			s.publish("ab")
			s.mirror()
			s.movesAll()
			s.swap()
			c.drop(s)
			waitFor(t, "the log to lose the messages", func() bool {
				return strings.Count(s.source.ok("sub", "jobs.>", "--from", "first", "--no-follow", "--json"), "\n") == len(c.holds)
			})
			s.to.says("mirror --all --once --yes --from "+s.from, c.says)
			s.movesAll()
			s.holds(c.holds...)
		})
	}
}

// The new primary holds message 2, which the old one has deleted from the history of its subject. A move back would lose it.
func TestFailbackComparesHistories(t *testing.T) {
	s := newNATSStandby(t, jetstream.StreamConfig{MaxMsgsPerSubject: 3})
	s.publish("baaa")
	s.mirror()
	s.check(s.stream.DeleteMsg(t.Context(), 2))
	s.to.says(s.move(), "has records again", "sequence 2")
	s.swap()
	s.to.says("mirror --all --once --yes --from "+s.from, "copied again, because it has dropped records")
	s.movesAll()
	s.holds(1, 2, 3, 4)
}
