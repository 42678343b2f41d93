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

// Each answer, header, subject and advisory has the name that the client has chosen.
func TestPublishUnusualStreamNames(t *testing.T) {
	for _, end := range []string{":events", `"<a&'%s;$(x)`, "订单", strings.Repeat("x", 180)} {
		t.Run(fmt.Sprintf("%.12q", end), func(t *testing.T) {
			t.Parallel()
			name := fresh() + end
			deleteAfter(t, name)
			nc, ctx := connect(t), limited(t)
			js, err := jetstream.New(nc)
			must(t, err)
			config := jetstream.StreamConfig{Name: name, AllowDirect: true}
			_, err = js.CreateStream(ctx, config)
			must(t, err)
			_, err = js.CreateStream(ctx, config)
			must(t, err)
			config.MaxMsgs = 10
			s, err := js.UpdateStream(ctx, config)
			must(t, err)
			ack, err := js.Publish(ctx, name, []byte("one"), jetstream.WithExpectStream(name), jetstream.WithExpectLastSequencePerSubject(0))
			must(t, err)
			listed, err := js.StreamNameBySubject(ctx, name)
			must(t, err)
			got, err := s.GetMsg(ctx, 1)
			must(t, err)

			advisories, err := nc.SubscribeSync("$JS.EVENT.ADVISORY.CONSUMER.MSG_TERMINATED." + name + ".c")
			must(t, err)
			must(t, nc.Flush())
			c, err := s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "c"})
			must(t, err)
			msg := next(t, c)
			must(t, msg.Term())
			advisory, err := advisories.NextMsg(patience)
			must(t, err)
			var terminated struct{ Stream string }
			must(t, json.Unmarshal(advisory.Data, &terminated))

			names := []string{s.CachedInfo().Config.Name, ack.Stream, listed, got.Header.Get(jetstream.StreamHeader), c.CachedInfo().Stream,
				meta(t, msg).Stream, terminated.Stream}
			if slices.ContainsFunc(names, func(got string) bool { return got != name }) {
				t.Errorf("the stream %q is called %q", name, names)
			}
			must(t, js.DeleteStream(ctx, name))
		})
	}
}

// A push consumer goes on only if the answer to flow control finds its stream.
func TestConsumeUnusualStreamName(t *testing.T) {
	name := fresh() + ":events"
	deleteAfter(t, name)
	js, err := connect(t).JetStream(nats.MaxWait(patience))
	must(t, err)
	_, err = js.AddStream(&nats.StreamConfig{Name: name})
	must(t, err)
	const count = 8
	for range count {
		_, err = js.Publish(name, make([]byte, 512<<10))
		must(t, err)
	}
	sub, err := js.SubscribeSync(name, nats.EnableFlowControl(), nats.IdleHeartbeat(time.Minute), nats.AckNone())
	must(t, err)
	for range count {
		_, err := sub.NextMsg(patience)
		must(t, err)
	}
}

func TestClusterMirrorsUnusualStreamName(t *testing.T) {
	m, ctx := newMoving(t, 1), limited(t)
	s, err := m.from.CreateStream(ctx, jetstream.StreamConfig{Name: "shop:events", Subjects: []string{"shop.>"}, MaxMsgsPerSubject: 100})
	must(t, err)
	m.publish("shop.a", 3)
	billing, err := s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "billing"})
	must(t, err)
	must(t, next(t, billing).DoubleAck(ctx))
	const own, sides = "shop_events.689e1306ca7e23ef", " --from nats://old:4222 --to new:7420 --to-nats new:4222"
	m.ends(m.start("tidewire mirror shop:events --once"+sides), 0, "call it "+own)
	m.ends(m.start("tidewire mirror promote shop:events --yes"+sides), 0, "no record is missing")
	m.same("shop:events")
	m.ends(m.start("tidewire stream show "+own+" --server new:7420"), 0, `"shop:events"`)
	for _, command := range []string{"show " + own, "ls"} {
		m.ends(m.start("tidewire stream "+command+" --server new:7420"), 0, "only the newest 100 records of each subject")
	}
	m.ends(m.start("tidewire consumer pause "+own+".billing --server new:7420"), 0, "")
	m.ends(m.start("tidewire consumer resume "+own+".billing --server new:7420"), 0, "")
	billing, err = m.to.Consumer(ctx, "shop:events", "billing")
	must(t, err)
	if at := meta(t, next(t, billing)).Sequence.Stream; at != 2 {
		t.Errorf("the consumer continues at %d", at)
	}
}
