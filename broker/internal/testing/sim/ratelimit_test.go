//go:build sim

package sim

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/ca"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

const floodRecord = 16 << 10

// floodValue returns a value of floodRecord bytes that begins with a number.
func floodValue(number int) []byte { return fmt.Appendf(nil, "%-*d", floodRecord, number) }

// keepPublishing publishes to the stream "calm" until the test ends, and fails if an ack takes over a second.
func (w *world) keepPublishing(c *client.Client) {
	go func() {
		for ; w.ctx.Err() == nil; time.Sleep(500 * time.Millisecond) {
			ctx, cancel := context.WithTimeout(w.ctx, time.Second)
			_, err := c.Publish(ctx, client.Message{Subject: "calm", Value: []byte("x")})
			cancel()
			w.ok(err, "a publish to another stream")
		}
	}()
}

// awaitRecords waits until a stream has exactly so many records.
func (w *world) awaitRecords(c *client.Client, stream string, count int) {
	w.t.Helper()
	w.catch("last record", patience, 200*time.Millisecond, func() bool { st := must(c.Stream(w.ctx, stream)); return st.Records() >= uint64(count) })
	if st := must(c.Stream(w.ctx, stream)); st.Records() != uint64(count) {
		w.fail("records", "stream %s has %d records, want %d", stream, st.Records(), count)
	}
}

// Publishers that send as fast as they can get the rate of the limit, whatever their protocol and wherever the
// partitions are. They lose nothing, and the Go client's records for another stream do not wait.
func TestRateLimitHolds(t *testing.T) {
	const count = 512
	w := newWorld(t)
	w.configure = func(_ *machine, c *env.Config) { c.SegmentBytes, c.MemoryLimit = 4<<20, 128<<20 }
	w.boot(3)
	w.create(&adminv1.Stream{Name: "calm"})
	c := w.connect(client.WithMaxInFlight(4 << 20))
	w.keepPublishing(c)
	native := func(key func(int) []byte) func(string) {
		return func(stream string) {
			for i := range count {
				m := client.Message{Subject: stream, Key: key(i), Value: floodValue(i)}
				w.ok(c.PublishAsync(w.ctx, m, func(_ client.Ack, err error) { w.ok(err, "an ack") }), "a publish")
			}
		}
	}
	for _, flood := range []struct {
		stream     string
		partitions uint32
		limit      uint64
		send       func(stream string)
	}{
		{"hot", 3, 512 << 10, native(func(int) []byte { return []byte("one key") })},
		{"spread", 3, 512 << 10, native(func(i int) []byte { return fmt.Append(nil, i) })},
		{"kafka", 3, 512 << 10, func(topic string) {
			producer := w.defaultKafka(kgo.ProducerBatchCompression(kgo.NoCompression()))
			for i := range count {
				producer.Produce(w.ctx, &kgo.Record{Topic: topic, Key: fmt.Append(nil, i), Value: floodValue(i)},
					func(_ *kgo.Record, err error) { w.ok(err, "a Kafka ack") })
			}
		}},
		// Core NATS sends more than the node keeps in memory. A batch takes longer than a connection usually waits for that.
		{"nats", 1, 56 << 10, func(subject string) {
			if transit := w.machines[0].node().Memory.Transit.Limit(); 2*count*floodRecord <= transit/2 {
				t.Fatalf("all messages fit into the node's %d bytes", transit)
			}
			conn := w.connectNATS(w.machines[0].ip.String() + natsPort).Conn()
			conn.Opts.MaxPingsOut = 100 // its pings wait behind its messages
			for i := range count {
				w.ok(conn.Publish(subject, floodValue(i)), "a NATS publish")
			}
		}},
		{"grpc", 1, 512 << 10, func(subject string) {
			service := w.logServiceAt(w.machines[1])
			for i := range count {
				_, err := service.Produce(w.ctx, &logv1.ProduceRequest{Message: &logv1.Message{Subject: subject, Value: floodValue(i)}})
				w.ok(err, "a gRPC publish")
			}
		}},
	} {
		w.create(&adminv1.Stream{Name: flood.stream, Partitions: flood.partitions, MaxPublishRate: flood.limit})
		began := time.Now()
		flood.send(flood.stream)
		w.awaitRecords(c, flood.stream, count)
		// The last batch of each node is stored before the rate has paid for it, and may have 1 MiB.
		rate, most := count*floodRecord/time.Since(began).Seconds()/float64(flood.limit), 8/(7.8-float64(flood.partitions))
		if t.Logf("%s: %.2f times the limit", flood.stream, rate); rate < 0.8 || rate > most {
			w.fail("rate", "%s gets %.2f times its limit", flood.stream, rate)
		}
	}
}

// Core NATS has no retry. So the messages that wait for memory at a rate limit must outlast the end of that limit.
func TestLiftKeepsNATSMessages(t *testing.T) {
	const count = 512
	w := newWorld(t)
	w.configure = func(_ *machine, c *env.Config) { c.SegmentBytes, c.MemoryLimit = 4<<20, 128<<20 }
	w.boot(1)
	w.create(&adminv1.Stream{Name: "nats", MaxPublishRate: 1 << 10})
	if transit := w.machines[0].node().Memory.Transit.Limit(); 2*count*floodRecord <= transit/2 {
		t.Fatalf("all messages fit into the node's %d bytes", transit)
	}
	conn := w.connectNATS(w.machines[0].ip.String() + natsPort).Conn()
	conn.Opts.MaxPingsOut = 100 // its pings wait behind its messages
	go func() {
		for i := range count {
			w.ok(conn.Publish("nats", floodValue(i)), "a NATS publish")
		}
	}()
	time.Sleep(20 * time.Second) // longer than a message waits for memory without a limit
	w.ok(w.admin(w.machines[0], func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := adminv1.NewStreamServiceClient(conn).UpdateStream(ctx, &adminv1.UpdateStreamRequest{
			Stream: &adminv1.Stream{Name: "nats"}, UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{"max_publish_rate"}}})
		return err
	}), "the end of the limit")
	w.awaitRecords(w.connect(), "nats", count)
}

// A large record waits for the rate before its upload. Dead letters and acks do not wait.
func TestRateLimitAndQueues(t *testing.T) {
	w := newWorld(t)
	w.configure = func(_ *machine, c *env.Config) { c.SegmentBytes = 4 << 20 }
	w.boot(1)
	w.create(&adminv1.Stream{Name: "jobs", MaxPublishRate: 512 << 10, MaxRecordBytes: 4 << 20})
	w.create(&adminv1.Stream{Name: "dead", MaxPublishRate: 1 << 10})
	c, began := w.connect(), time.Now()
	for range 2 {
		must(c.Publish(w.ctx, client.Message{Subject: "jobs.large", Value: make([]byte, 2<<20)}))
	}
	if took := time.Since(began); took < 3*time.Second {
		t.Errorf("the second large record is stored after %v", took)
	}

	must(c.Publish(w.ctx, client.Message{Subject: "dead.other", Value: make([]byte, 900<<10)})) // its publishers now wait for 15 minutes
	q := must(c.Queue(w.ctx, "q", "jobs.>", client.FromFirst(), client.DeadLetter("dead.jobs")))
	rejected := 0
	for d, err := range q.All(w.ctx) {
		w.ok(err, "a delivery")
		d.Reject("too large")
		if rejected++; rejected == 2 {
			break
		}
	}
	w.ok(q.Close(), "the end of the worker")
	w.awaitRecords(c, "dead", 3)
}

// A flood that would fill the disks gets advice by default, and a limit with the setting. The disks keep room, another
// stream keeps working, every record is stored once, and the limit ends after the flood.
func TestAutopilotThrottlesFlood(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) { throttleFlood(t, nodes) })
	}
}

func throttleFlood(t *testing.T, nodes int) {
	w := newWorld(t)
	w.configure = func(_ *machine, c *env.Config) {
		if c.SegmentBytes, c.AutopilotLiftAfter = 256<<10, 30*time.Second; nodes == 1 {
			c.Secret = ""
		}
	}
	w.boot(nodes)
	w.create(&adminv1.Stream{Name: "calm"})
	w.create(&adminv1.Stream{Name: "flood"})
	for _, m := range w.machines {
		m.disk.Fill(24 << 20) // for three minutes of the flood
	}
	c, first := w.connect(client.WithMaxInFlight(256<<10)), w.machines[0]
	w.keepPublishing(c)
	sent, flooding, ended := 0, true, make(chan struct{})
	go func() {
		defer close(ended)
		for ; flooding && w.ctx.Err() == nil; time.Sleep(time.Second / 8) {
			want := uint64(sent)
			sent++
			w.ok(c.PublishAsync(w.ctx, client.Message{Subject: "flood", Value: floodValue(int(want))}, func(ack client.Ack, err error) {
				if err != nil || ack.Offset != want {
					w.fail("ack", "record %d gets offset %d, %v", want, ack.Offset, err)
				}
			}), "a publish")
		}
	}()
	pilot := func(set *adminv1.SetAutopilotRequest) (got *adminv1.GetAutopilotResponse) {
		w.ok(w.admin(first, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
			service := adminv1.NewAutopilotServiceClient(conn)
			if set != nil {
				_, err = service.SetAutopilot(ctx, set)
			}
			var failed error
			got, failed = service.GetAutopilot(ctx, &adminv1.GetAutopilotRequest{})
			return errors.Join(err, failed)
		}), "the autopilot")
		return got
	}
	limit := func() uint64 { s := first.node().Catalog.State(); return s.RateLimit(s.Stream("flood")) }

	pilot(&adminv1.SetAutopilotRequest{Mode: "on"})
	w.catch("advice", patience, 5*time.Second, func() bool {
		return slices.ContainsFunc(pilot(nil).GetSteps(), func(s *adminv1.AutopilotStep) bool {
			return s.Status == "would" && s.Stream == "flood" && strings.Contains(s.Change, "stream edit flood --max-publish-rate")
		})
	})
	if limit() != 0 {
		t.Fatal("the autopilot throttles without its setting")
	}
	pilot(&adminv1.SetAutopilotRequest{Throttle: new(true)})
	w.until("the limit", func() bool { return limit() != 0 })

	if nodes > 1 { // the limit outlasts a leader of the catalog
		leader := w.coordinator()
		w.ok(leader.node().Catalog.Group().Transfer(w.ctx, w.machines[leader.id%nodes].node().Self), "a transfer")
	}
	for end := time.Now().Add(3 * time.Minute); time.Now().Before(end); time.Sleep(time.Second) {
		if limit() == 0 || slices.ContainsFunc(w.machines, func(m *machine) bool { return m.node().Disk.Space.Full.Load() }) {
			t.Fatalf("during the flood the limit is %d, and node 1 has %d bytes free", limit(), first.disk.free())
		}
	}
	found, err := w.why(first)
	if !slices.ContainsFunc(found, func(f diagnose.Finding) bool {
		return f.Kind == "quota-reached" && f.About == "stream flood" && strings.Contains(f.Why, "The autopilot has set it")
	}) || slices.ContainsFunc(found, func(f diagnose.Finding) bool { return f.Kind == "client-refused" }) {
		t.Errorf("why finds %+v, %v", found, err)
	}

	actions := []string{"flood-over flood", "flood flood"} // the newest first
	if nodes == 1 {                                        // the command that why offers lifts the limit, and the setting brings it back
		if pilot(&adminv1.SetAutopilotRequest{Throttle: new(false)}); limit() != 0 {
			t.Error("the limit outlasts its setting")
		}
		pilot(&adminv1.SetAutopilotRequest{Throttle: new(true)})
		w.until("the second limit", func() bool { return limit() != 0 })
		actions = append(actions, "flood flood")
	}

	flooding = false
	for _, m := range w.machines {
		m.disk.Unfill() // with more room the limit rises, so the client's backlog ends
	}
	<-ended
	w.awaitRecords(c, "flood", sent)
	w.until("the end of the limit", func() bool { return limit() == 0 })
	var kinds []string
	for _, a := range pilot(nil).GetActions() {
		kinds = append(kinds, a.Kind+" "+a.Stream)
	}
	if !slices.Equal(kinds, actions) {
		t.Errorf("the actions are %q", kinds)
	}
	first.wantEvents(`changed the cluster: throttle from none to yes`, `the autopilot acted on stream flood \(flood\)`, `flood \(flood-over\)`)
}

// Eight connections upload a large record each, at the same time. The first one uses up the rate for minutes.
func TestRatesHoldForParallelUploads(t *testing.T) {
	const rate, clients = 10 << 10, 8
	value := make([]byte, 2<<20)
	w := newWorld(t)
	w.configure = func(_ *machine, c *env.Config) { c.SegmentBytes, c.MemoryLimit = 4<<20, 1<<30 }
	w.boot(1)
	m, c := w.machines[0], w.connect()
	for name, connect := range map[string]func(stream string) (publish func(context.Context)){
		"native": func(stream string) func(context.Context) {
			own := w.connect()
			return func(ctx context.Context) { _, _ = own.Publish(ctx, client.Message{Subject: stream, Value: value}) }
		},
		"kafka": func(topic string) func(context.Context) {
			own := w.defaultKafka(kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(4<<20))
			return func(ctx context.Context) { own.Produce(ctx, &kgo.Record{Topic: topic, Value: value}, nil) }
		},
		"grpc": func(subject string) func(context.Context) {
			own := w.logServiceAt(m)
			return func(ctx context.Context) {
				_, _ = own.Produce(ctx, &logv1.ProduceRequest{Message: &logv1.Message{Subject: subject, Value: value}})
			}
		},
	} {
		w.create(&adminv1.Stream{Name: name, Partitions: 1, MaxPublishRate: rate, MaxRecordBytes: 4 << 20})
		ctx, cancel := context.WithTimeout(w.ctx, 8*time.Second)
		var all []func(context.Context)
		for range clients {
			all = append(all, connect(name))
		}
		for _, publish := range all {
			go publish(ctx)
		}
		<-ctx.Done()
		cancel()
		w.awaitRecords(c, name, 1)
	}
}

// The NATS, gRPC and HTTP clients of a node share one Go client. A record does not wait there for the backlog of another.
func TestBacklogDelaysNoOtherPublisher(t *testing.T) {
	const count = 512 // for two minutes
	w := newWorld(t)
	w.configure = func(_ *machine, c *env.Config) { c.SegmentBytes, c.MemoryLimit = 4<<20, 128<<20 }
	w.boot(1)
	m, c := w.machines[0], w.connect()
	check := func(stream string, flood func(), publish func() error) {
		w.create(&adminv1.Stream{Name: stream, MaxPublishRate: 64 << 10})
		go flood()
		for range 3 {
			time.Sleep(2 * time.Second)
			began := time.Now()
			if w.ok(publish(), "a small record"); time.Since(began) > 4*time.Second { // JetStream clients wait for 5
				w.fail("turn", "%s: a small record has waited for %v", stream, time.Since(began))
			}
		}
	}

	bulk, other := w.connectNATS(m.ip.String()+natsPort).Conn(), w.connectNATS(m.ip.String()+natsPort)
	bulk.Opts.MaxPingsOut = 100 // its pings wait behind its messages
	check("nats", func() {
		for i := range count {
			w.ok(bulk.Publish("nats", floodValue(i)), "a NATS publish")
		}
	}, func() error {
		_, err := other.Publish(w.ctx, "nats", make([]byte, 2*floodRecord))
		return err
	})

	service := w.logServiceAt(m)
	check("grpc", func() {
		call := must(service.ProduceStream(w.ctx))
		for i := range count {
			w.ok(call.Send(&logv1.ProduceStreamRequest{Messages: []*logv1.Message{{Subject: "grpc", Value: floodValue(i)}}}), "a gRPC publish")
		}
	}, func() error {
		_, err := service.Produce(w.ctx, &logv1.ProduceRequest{Message: &logv1.Message{Subject: "grpc"}})
		return err
	})

	time.Sleep(2 * time.Minute)
	w.awaitRecords(c, "nats", count+3)
	w.awaitRecords(c, "grpc", count+3)
}

// The messages that wait for their turn are stored in order, even long after their connection has ended.
func TestNATSBacklogOutlastsItsConnection(t *testing.T) {
	const count = 32
	w := newWorld(t)
	w.boot(1)
	w.create(&adminv1.Stream{Name: "nats", MaxPublishRate: 4 << 10})
	conn := w.connectNATS(w.machines[0].ip.String() + natsPort).Conn()
	for i := range count {
		w.ok(conn.Publish("nats", floodValue(i)), "a NATS publish")
	}
	w.ok(conn.Flush(), "a flush")
	conn.Close()
	time.Sleep(2 * time.Minute)
	c := w.connect()
	w.awaitRecords(c, "nats", count)
	for i, r := range must(c.Fetch(w.ctx, "nats", 0, client.FromFirst())).Records {
		if !slices.Equal(r.Value, floodValue(i)) {
			t.Fatalf("offset %d has message %.8s", i, r.Value)
		}
	}
}

// The same holds for the rate of a quota, whatever the streams are.
func TestQuotaHoldsForParallelUploads(t *testing.T) {
	const clients = 4
	value := make([]byte, 2<<20)
	w, authority := newWorld(t), must(ca.Init(t.TempDir()))
	w.configure = func(m *machine, c *env.Config) {
		c.SegmentBytes, c.MemoryLimit = 4<<20, 1<<30
		c.Certs, c.Secret = t.TempDir(), ""
		w.ok(authority.WriteNode(c.Certs, "node", []string{m.ip.String()}), "a certificate")
	}
	w.boot(1)
	m, c := w.machines[0], w.connect(client.WithCertificates(authority.Dir()))
	operator := m.node().Engine.As(auth.Identity{Name: "admin", Method: "certificate"})
	for name, publish := range map[string]func(ctx context.Context, stream, certs string){
		"native": func(ctx context.Context, stream, certs string) {
			_, _ = w.connect(client.WithCertificates(certs)).Publish(ctx, client.Message{Subject: stream, Value: value})
		},
		"kafka": func(ctx context.Context, topic, certs string) {
			h, config := w.newHost(), must(creds.Open(certs, creds.Client)).ClientConfig(m.ip.String(), "")
			config.NextProtos = nil
			dial := func(ctx context.Context, _, address string) (net.Conn, error) {
				conn, err := h.Dial(ctx, address, 10*time.Second)
				if err != nil {
					return nil, err
				}
				return tls.Client(conn, config), nil
			}
			must(kgo.NewClient(kgo.SeedBrokers(m.address()), kgo.Dialer(dial), kgo.ProducerBatchCompression(kgo.NoCompression()),
				kgo.ProducerBatchMaxBytes(4<<20))).Produce(ctx, &kgo.Record{Topic: topic, Value: value}, nil)
		},
	} {
		cat, own := m.node().Catalog, t.TempDir()
		must(operator.CreateStream(w.ctx, catalog.StreamSpec{Name: name, RecordLimit: 4 << 20}, false))
		w.ok(authority.WriteClient(own, name), "a certificate")
		must(cat.AddRules(w.ctx, []auth.Rule{{Effect: auth.Allow, Who: name, Rights: []auth.Right{auth.RightPublish}, Subject: ">"}}))
		w.ok(cat.SetQuota(w.ctx, auth.Quota{Who: name, Limits: auth.Amounts{auth.PublishBytes: 10 << 10}}), "a quota")
		w.until("the quota", func() bool { return len(m.node().Usage.Meter(name).Tabs()) > 0 })
		ctx, cancel := context.WithTimeout(w.ctx, 8*time.Second)
		for range clients {
			go publish(ctx, name, own)
		}
		<-ctx.Done()
		cancel()
		w.awaitRecords(c, name, 1)
	}
}
