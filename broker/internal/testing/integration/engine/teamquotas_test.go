//go:build sim

package engine_test

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/quota"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// refused fails the test unless err names the team and the limit.
func (m *team) refused(what string, err error, limit auth.Limit) {
	m.t.Helper()
	if err == nil || !strings.Contains(err.Error(), m.name+" has ") || !strings.Contains(err.Error(), "its quota "+limit.String()) {
		m.t.Errorf("%s: got %v, want an error that names the quota %s", what, err, limit)
	}
}

// A test of a rate moves records of recordBytes, with a quota that lets them pass in a second. The nodes have saved up half of them, and
// the last fifth passes at once.
const (
	records     = 60
	recordBytes = 16<<10 - 100
)

var value = make([]byte, recordBytes)

// slowed fails the test if move is faster than the quota allows.
func (m *team) slowed(limit auth.Limit, move func()) {
	m.t.Helper()
	var limits auth.Amounts
	if limits[limit] = records; limit == auth.PublishBytes || limit == auth.ReadBytes {
		limits[limit] *= recordBytes
	}
	m.limit(limits)
	began := time.Now()
	move()
	if took := time.Since(began); took < 250*time.Millisecond {
		m.t.Errorf("a second's worth of %s took %s", limit, took)
	}
}

func (m *team) publishAll(c *client.Client) {
	var next uint64
	for range records {
		if err := c.PublishAsync(m.t.Context(), client.Message{Subject: m.subject(), Value: value}, func(a client.Ack, err error) {
			if next++; err != nil || a.Offset != next-1 {
				m.t.Errorf("record %d: offset %d, %v", next-1, a.Offset, err)
			}
		}); err != nil {
			m.t.Fatal(err)
		}
	}
	if err := c.Flush(m.t.Context()); err != nil {
		m.t.Fatal(err)
	}
}

func (m *team) readAll(all iter.Seq2[client.Record, error]) {
	var next uint64
	for r, err := range all {
		if err != nil || r.Offset != next {
			m.t.Fatalf("got offset %d and %v, want offset %d", r.Offset, err, next)
		}
		if next++; next == records {
			break
		}
	}
}

// largestBatch returns the number of records in the largest batch that a backup gets.
func (m *team) largestBatch(c *client.Client) (most uint32) {
	for at := uint64(0); at < records; {
		got := must(c.FetchRuns(m.t.Context(), m.name, 0, at))(m.t)
		for _, run := range got.Runs {
			for rest := run.Batches; len(rest) > 0; {
				b := must(wire.ParseBatch(rest))(m.t)
				most, rest = max(most, b.Count), rest[len(b.Bytes):]
			}
		}
		at = got.Next
	}
	return most
}

// rates has for each door a way to publish all records, or to read them.
var rates = map[string]func(m *team){
	"native publishes": func(m *team) { m.slowed(auth.PublishBytes, func() { m.publishAll(must(m.native(0))(m.t)) }) },
	"gRPC publishes": func(m *team) {
		c := m.grpc(1)
		m.slowed(auth.PublishRecords, func() {
			for range records {
				if err := m.produce(c, nil); err != nil {
					m.t.Fatal(err)
				}
			}
		})
	},
	"NATS publishes": func(m *team) {
		js := m.jetStream(2)
		m.slowed(auth.PublishRecords, func() {
			for range records {
				must(js.Publish(m.subject(), nil))(m.t)
			}
		})
	},
	"NATS pays only for what is stored or delivered": func(m *team) {
		subject := m.name + ".atomic"
		create := fmt.Appendf(nil, `{"name":"%s-atomic","subjects":[%q],"allow_atomic":true}`, m.name, subject)
		must(must(m.nats(0))(m.t).Request("$JS.API.STREAM.CREATE."+m.name+"-atomic", create, Patience))(m.t)
		must(m.jetStream(0).Publish(subject, nil, nats.MsgId("first")))(m.t)
		m.limit(auth.Amounts{auth.PublishBytes: 1}) // one message takes hours to pay for
		send := func(c *nats.Conn, h nats.Header) []byte {
			return must(c.RequestMsg(&nats.Msg{Subject: subject, Header: h, Data: value}, Patience))(m.t).Data
		}
		owes := func(at int) bool { return m.nodes[at].Usage.Meter("of-"+m.name).Delay(quota.Store) > 0 }
		duplicate := nats.Header{nats.MsgIdHdr: {"first"}}
		for at := range m.nodes {
			c := must(m.nats(at))(m.t)
			for _, h := range []nats.Header{
				duplicate, {nats.ExpectedStreamHdr: {"other"}}, {nats.ExpectedLastSeqHdr: {"7"}}, {nats.ExpectedLastSubjSeqHdr: {"7"}},
			} {
				if answer := send(c, h); owes(at) {
					m.t.Fatalf("node %d charges for %s", at+1, answer)
				}
			}
			if answer := send(c, nats.Header{"Nats-Batch-Id": {"b"}, "Nats-Batch-Sequence": {"1"}}); !owes(at) {
				m.t.Fatalf("node %d does not charge for an open batch: %s", at+1, answer)
			}
			c.Close()
			Eventually(m.t, "the node refunds an abandoned batch", func() bool { return !owes(at) })
		}
		c := must(m.nats(0))(m.t)
		must(c.SubscribeSync(subject))(m.t)
		if send(c, duplicate); !owes(0) {
			m.t.Error("a duplicate that a subscriber gets is free")
		}
	},
	"NATS passes on": func(m *team) {
		c := must(m.nats(1))(m.t)
		sub := must(c.SubscribeSync(m.name + ".plain"))(m.t)
		m.slowed(auth.ReadBytes, func() {
			for range records {
				_ = c.Publish(m.name+".plain", value)
			}
			for range records {
				must(sub.NextMsg(Patience))(m.t)
			}
		})
	},
	"native fetches": func(m *team) {
		c := must(m.native(0))(m.t)
		m.publishAll(c)
		m.limit(auth.Amounts{auth.ReadRecords: records})
		// The client asks the replicas in turn, and each node answers one fetch before it is paid for. So with the burst
		// allowance, a second's worth can pass at once. Only a longer run shows the rate.
		const seconds = 10
		began := time.Now()
		for range seconds {
			for at := uint64(0); at < records; {
				got := must(c.Fetch(m.t.Context(), m.name, 0, client.FromOffset(at)))(m.t)
				if n := uint64(len(got.Records)); n > records/5+1 || got.Next != at+n || got.Records[0].Offset != at {
					m.t.Fatalf("a fetch from %d has %d records and ends at %d, want up to a fifth of a second's worth, without gaps", at, n, got.Next)
				}
				at = got.Next
			}
		}
		const burst, oneFetch = time.Second / 2, time.Second / 5
		least := seconds*time.Second - burst - time.Duration(len(m.nodes))*oneFetch
		if took := time.Since(began); took < least {
			m.t.Errorf("%d seconds' worth of records took %s, want at least %s", seconds, took, least)
		}
	},
	"native subscribes": func(m *team) {
		c := must(m.native(0))(m.t)
		m.publishAll(c)
		m.slowed(auth.ReadBytes, func() {
			m.readAll(must(c.Subscribe(m.t.Context(), m.subject(), client.FromFirst()))(m.t).All(m.t.Context()))
		})
	},
	"native batches fit the rate": func(m *team) {
		m.limit(auth.Amounts{auth.PublishRecords: records})
		c := must(m.native(0))(m.t)
		for range records {
			_ = c.PublishAsync(m.t.Context(), client.Message{Subject: m.subject()}, nil) // Flush tells
		}
		if err := c.Flush(m.t.Context()); err != nil {
			m.t.Fatal(err)
		}
		if most := m.largestBatch(c); most > records/2 {
			m.t.Errorf("a batch has %d records, want up to half a second's worth", most)
		}
	},
	"native reads a large batch in pieces": func(m *team) {
		c := must(m.native(0))(m.t)
		all := slices.Repeat([]client.Message{{Subject: m.subject(), Value: value[:100], Compress: true}}, records)
		if err := errors.Join(c.PublishAllAsync(m.t.Context(), all, client.Condition{}, nil), c.Flush(m.t.Context())); err != nil {
			m.t.Fatal(err)
		}
		m.limit(auth.Amounts{auth.ReadRecords: records})
		got := must(c.Fetch(m.t.Context(), m.name, 0, client.FromOffset(7), client.Linearizable()))(m.t)
		if len(got.Records) != records/5 || got.Records[0].Offset != 7 || got.Next != 7+records/5 {
			m.t.Errorf("a fetch from 7 has %d records and ends at %d, want a fifth of a second's worth", len(got.Records), got.Next)
		}
		m.readAll(must(c.Subscribe(m.t.Context(), m.subject(), client.FromFirst()))(m.t).All(m.t.Context()))
		if most := m.largestBatch(c); most != records {
			m.t.Errorf("a backup gets %d records of the batch at once, want all", most)
		}
	},
	"a queue gives out few records at once": func(m *team) {
		c := must(m.native(0))(m.t)
		publish := func(count int) {
			if err := errors.Join(c.PublishAllAsync(m.t.Context(), slices.Repeat([]client.Message{{Subject: m.subject()}}, count), client.Condition{}, nil), c.Flush(m.t.Context())); err != nil {
				m.t.Fatal(err)
			}
		}
		const early = 10 * records // a worker begins with few records at once, and takes more as it finishes them
		publish(early)
		for d, err := range must(c.Queue(m.t.Context(), "workers", m.subject(), client.MaxInFlight(early)))(m.t).All(m.t.Context()) {
			if err != nil {
				m.t.Fatal(err)
			}
			if d.Offset == early {
				var state *adminv1.ConsumerPartition
				api := adminv1.NewConsumerServiceClient(m.grpc(0))
				Eventually(m.t, "the early records are finished", func() bool {
					state = must(api.GetConsumer(m.t.Context(), &adminv1.GetConsumerRequest{Consumer: "workers"}))(m.t).Consumer.PartitionStates[0]
					return state.Position == early
				})
				if state.InFlight > records/2 {
					m.t.Errorf("the worker has %d records of the batch, want a few", state.InFlight)
				}
				return
			}
			if d.Ack(); d.Offset == early-1 {
				m.limit(auth.Amounts{auth.ReadRecords: 1})
				publish(records)
			}
		}
	},
	"NATS pulls wait in the stream": func(m *team) { // not in the node, where the wait for their acks would run
		m.publishAll(must(m.native(0))(m.t))
		m.limit(auth.Amounts{auth.ReadBytes: 1})
		for at := range m.nodes {
			name := fmt.Sprint("puller", at)
			c, js := must(m.nats(at))(m.t), m.jetStream(at)
			must(js.AddConsumer(m.name, &nats.ConsumerConfig{Durable: name, AckPolicy: nats.AckExplicitPolicy}))(m.t)
			inbox := must(c.SubscribeSync(nats.NewInbox()))(m.t)
			_ = c.PublishRequest("$JS.API.CONSUMER.MSG.NEXT."+m.name+"."+name, inbox.Subject, []byte(fmt.Sprint(records)))
			pending := 0
			Eventually(m.t, "the consumer delivers", func() bool {
				pending = must(js.ConsumerInfo(m.name, name))(m.t).NumAckPending
				return pending > 0
			})
			if pending > 2 {
				m.t.Errorf("at node %d, %d records wait for acks that the client cannot give yet", at+1, pending)
			}
		}
	},
	"NATS pulls": func(m *team) {
		m.publishAll(must(m.native(0))(m.t))
		sub := must(m.jetStream(1).PullSubscribe(m.subject(), "puller"))(m.t)
		m.slowed(auth.ReadBytes, func() {
			for got := 0; got < records; {
				got += len(must(sub.Fetch(records-got, nats.MaxWait(Patience)))(m.t))
			}
		})
	},
}

// race tries at all nodes and doors at once, and returns how many tries have succeeded.
func (m *team) race(limit auth.Limit, tries ...func(at int, name string) error) (made int64) {
	var all sync.WaitGroup
	for i := range 12 {
		all.Go(func() {
			if err := tries[i%len(tries)](i%3, fmt.Sprintf("%s-%d", m.name, i)); err != nil {
				m.refused(fmt.Sprint("try ", i), err, limit)
			} else {
				atomic.AddInt64(&made, 1)
			}
		})
	}
	all.Wait()
	return made
}

// overwrite publishes far more than the team may store to a stream that keeps one record.
func (m *team) overwrite(spec catalog.StreamSpec) {
	const most = 3 << 20
	spec.Name, spec.Subjects, spec.Replicas = m.name+"-one", []string{m.name + ".one"}, 1
	CreateOn(m.t, m.nodes[0], spec)
	m.limit(auth.Amounts{auth.StoredBytes: most})
	c, large := must(m.native(0))(m.t), client.Message{Subject: spec.Subjects[0], Key: []byte("k"), Value: make([]byte, 250<<10)}
	for range 3 * most / len(large.Value) {
		Eventually(m.t, "the team can publish", func() bool {
			_, err := c.Publish(m.t.Context(), large)
			for _, n := range m.nodes {
				for _, p := range n.Replicas.Partitions.All() {
					if err != nil && p.Latest() != nil {
						n.Jobs.CompactOnce(p) // sooner than the node would
					}
				}
			}
			return err == nil
		})
	}
}

var counts = map[string]func(m *team){
	"connections": func(m *team) {
		first, c := must(m.nats(0))(m.t), m.grpc(0) // they count although the quota comes later
		if err := m.produce(c, nil); err != nil {
			m.t.Fatal(err)
		}
		m.limit(auth.Amounts{auth.Connections: 2})
		_, err := m.native(0)
		m.refused("native", err, auth.Connections)
		if e, is := errors.AsType[*client.Error](err); !is || !e.Retriable || e.RetryAfter == 0 {
			m.t.Errorf("native: %v is not retriable", err)
		}
		_, err = m.nats(0)
		m.refused("NATS", err, auth.Connections)
		m.refused("gRPC", m.produce(m.grpc(0), nil), auth.Connections)
		if used := m.used(auth.Connections).Connections; used != 2 {
			m.t.Errorf("%d connections are in use, want 2", used)
		}
		first.Close()
		Eventually(m.t, "a closed connection makes room", func() bool { _, err := m.nats(0); return err == nil })
	},
	"subscriptions": func(m *team) {
		m.limit(auth.Amounts{auth.Subscriptions: 1})
		var conns []*nats.Conn
		for at := range m.nodes {
			c := must(m.nats(at))(m.t)
			must(c.SubscribeSync(m.subject()))(m.t)
			must(c.SubscribeSync(m.subject()))(m.t)
			_ = c.FlushTimeout(Patience)
			if err := c.LastError(); !errors.Is(err, nats.ErrMaxSubscriptionsExceeded) || !c.IsConnected() {
				m.t.Errorf("NATS: got %v, want the error for too many subscriptions on an open connection", err)
			}
			raw := ConnectNATS(m.t, m.nodes[at], "", NatsTLS(m.t, m.certs)) // nats.go drops the reason
			m.refused("NATS", errors.New(raw.Line()), auth.Subscriptions)
			conns = append(conns, c)
		}
		c := must(m.native(0))(m.t)
		_, err := c.Subscribe(m.t.Context(), m.subject())
		m.refused("native", err, auth.Subscriptions)
		_, err = c.Queue(m.t.Context(), "workers", m.subject())
		m.refused("a worker", err, auth.Subscriptions)
		for _, c := range conns {
			c.Close()
		}
		Eventually(m.t, "ended subscriptions make room", func() bool { _, err := c.Subscribe(m.t.Context(), m.subject()); return err == nil })
	},
	"streams": func(m *team) {
		m.limit(auth.Amounts{auth.Streams: 3})
		c, js := must(m.native(0))(m.t), []nats.JetStreamContext{m.jetStream(0), m.jetStream(1), m.jetStream(2)}
		create := func(_ int, name string) error {
			_, err := c.CreateStream(m.t.Context(), client.StreamConfig{Name: name, Subjects: []string{m.name + "." + name}})
			return err
		}
		if made := m.race(auth.Streams, create, func(at int, name string) error {
			_, err := js[at].AddStream(&nats.StreamConfig{Name: name, Subjects: []string{m.name + "." + name}})
			return err
		}); made != 2 || m.used(auth.Streams).Streams != 3 {
			m.t.Errorf("the team has made %d streams beside its first, want 2", made)
		}
		if err := errors.Join(c.DeleteStream(m.t.Context(), m.name, false), create(0, m.name+"-again")); err != nil {
			m.t.Errorf("a deleted stream makes no room: %v", err)
		}
		_, err := adminv1.NewStreamServiceClient(m.grpc(1)).UndeleteStream(m.t.Context(), &adminv1.UndeleteStreamRequest{Name: m.name})
		m.refused("undelete", err, auth.Streams)
	},
	"consumers": func(m *team) {
		m.limit(auth.Amounts{auth.Consumers: 3})
		c, js := must(m.native(0))(m.t), []nats.JetStreamContext{m.jetStream(0), m.jetStream(1), m.jetStream(2)}
		if made := m.race(auth.Consumers, func(_ int, name string) error {
			_, err := c.Queue(m.t.Context(), name, m.subject())
			return err
		}, func(at int, name string) error {
			_, err := js[at].AddConsumer(m.name, &nats.ConsumerConfig{Durable: name, AckPolicy: nats.AckExplicitPolicy})
			return err
		}); made != 3 || m.used(auth.Consumers).Consumers != 3 {
			m.t.Errorf("the team has made %d consumers, want 3", made)
		}
	},
	"stored bytes": func(m *team) {
		const most = 1 << 20
		m.limit(auth.Amounts{auth.StoredBytes: most})
		c := must(m.native(0))(m.t)
		var err error
		for i := 0; err == nil && i < 2*most/recordBytes; i++ {
			_, err = c.Publish(m.t.Context(), client.Message{Subject: m.subject(), Value: value})
		}
		m.refused("native", err, auth.StoredBytes)
		for _, n := range m.nodes {
			Eventually(m.t, "the node knows it", func() bool { return n.Usage.Meter(m.name).MayStore() != nil })
		}
		_, err = m.jetStream(1).Publish(m.subject(), value)
		m.refused("NATS", err, auth.StoredBytes)
		m.refused("gRPC", m.produce(m.grpc(2), value), auth.StoredBytes)
		if used := m.used(auth.StoredBytes).StoredBytes; used < most || used > most*11/10 {
			m.t.Errorf("%d bytes are stored, want %d or up to a tenth more", used, most)
		}
		if err := c.DeleteStream(m.t.Context(), m.name, true); err != nil {
			m.t.Fatal(err)
		}
		Eventually(m.t, "a purged stream makes room", func() bool { return m.nodes[0].Usage.Meter(m.name).MayStore() == nil })
	},
	"retention makes room":  func(m *team) { m.overwrite(catalog.StreamSpec{Retention: wire.Retention{MaxRecords: 1}}) },
	"compaction makes room": func(m *team) { m.overwrite(catalog.StreamSpec{KeepLatest: 1}) },
}

func TestQuotasHoldOnEveryDoor(t *testing.T) {
	ca := NewCA(t)
	nodes := StartSecureCluster(t, ca, 3, ServeNATS, func(c *env.Config) { c.KeepInterval = 200 * time.Millisecond })
	for _, tests := range []map[string]func(*team){rates, counts} {
		for name, test := range tests {
			t.Run(name, func(t *testing.T) { test(newTeam(t, ca, nodes, auth.Amounts{auth.Streams: 100})) })
		}
	}
}
