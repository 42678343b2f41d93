//go:build sim

package sim

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

var tenMegabits = Link{Delay: 25 * time.Millisecond, Jitter: time.Millisecond, BytesPerSecond: 10e6 / 8}

// largeCrossing is how long the largest record takes over that link.
const largeCrossing = wire.MaxRecord * 8 * time.Second / 10e6

// Each record takes 13 s from the client to the leader, to the followers, and to the reader.
func TestLargeRecordsOnNarrowLinks(t *testing.T) {
	w := newSpreadCluster(t, 3, tenMegabits, tenMegabits)
	w.create(&adminv1.Stream{Name: "big", MaxRecordBytes: wire.MaxRecord})
	w.placeOn("a", 1, 2, 3)
	w.placeOn("big", 1, 2, 3)
	producer, reader, small := w.connect(), w.connect(), w.connect()
	member := must(reader.Consumer(w.ctx, "g", "big"))
	terms, began := w.terms(), time.Now()

	var slowest time.Duration
	load, stop := context.WithCancel(w.ctx)
	defer stop()
	go func() {
		for tick := time.Tick(time.Second); load.Err() == nil; <-tick {
			sent := time.Now()
			if _, err := small.Publish(load, sized(100)); err == nil {
				slowest = max(slowest, time.Since(sent))
			}
		}
	}()
	value := sized(wire.MaxRecord).Value
	const records = 2
	for range records {
		w.ok(producer.PublishAsync(w.ctx, client.Message{Subject: "big", Value: value}, nil), "publish")
	}
	for rec, err := range member.All(w.ctx) {
		if err != nil || !bytes.Equal(rec.Value, value) {
			t.Fatalf("got %d bytes, %v", len(rec.Value), err)
		}
		if rec.Offset == records-1 {
			break
		}
	}
	w.ok(producer.Flush(w.ctx), "flush")
	took, resent := time.Since(began), producer.Stats().Retries
	t.Logf("%v in all, and %v for the slowest small record", took, slowest)
	if now := w.terms(); now != terms || resent > 0 || took > (records+3)*largeCrossing || slowest > 2*time.Second {
		t.Errorf("%d more terms and %d resent batches; want none, each record once on each link, and small records within 2 s", now-terms, resent)
	}
	w.await("finding", 0, w.healthy)
}

// crowdedBytes is the size of records of which a crowded node has room for two in each line.
const crowdedBytes = 3 << 20

// newCrowdedCluster returns one node with the bucket big. When the test ends, its lines must have kept their limits,
// and be empty.
func newCrowdedCluster(t *testing.T) *world {
	w := newWorld(t)
	w.configure = func(_ *machine, c *env.Config) { c.MemoryLimit, c.SegmentBytes = 60<<20, 8<<20 }
	w.link.BytesPerSecond = 30 << 20
	w.boot(1)
	w.create(&adminv1.Stream{Name: "big", MaxRecordBytes: 4 << 20, KeepLatest: 64})
	m := w.machines[0].node().Memory
	lines := []*memory.Line{&m.LargeIn, &m.LargeOut, &m.LargeTransit}
	go func() {
		for tick := time.Tick(time.Millisecond); w.ctx.Err() == nil; <-tick {
			for _, l := range lines {
				if l.Used() > l.Limit()+crowdedBytes+64<<10 { // a frame counts twice for a moment
					w.fail("memory", "%s has %d of %d bytes", l.Name(), l.Used(), l.Limit())
				}
			}
		}
	}()
	return w
}

// awaitEmptyLines checks that no reservation is left.
func (w *world) awaitEmptyLines() {
	w.t.Helper()
	w.await("memory", 5*time.Second, func() error {
		m := w.machines[0].node().Memory
		if in, out, transit := m.LargeIn.Used(), m.LargeOut.Used(), m.LargeTransit.Used(); in+out+transit > 0 {
			return fmt.Errorf("the lines keep %d, %d and %d bytes", in, out, transit)
		}
		return nil
	})
}

func (w *world) httpClient() *http.Client { return httpClientFrom(w.newHost()) }

func httpClientFrom(h *Host) *http.Client {
	return &http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
		return h.DialContext(ctx, address)
	}}}
}

func (w *world) logService() logv1.LogServiceClient { return w.logServiceFrom(w.newHost()) }

// bodyOf returns the body of an answer with the status 200.
func bodyOf(answer *http.Response, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if answer.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", answer.Status, body)
	}
	return body, err
}

// crowd calls do for more clients at once than the lines have room for. None may fail.
func (w *world) crowd(what string, do func(i int) error) {
	var all sync.WaitGroup
	for i := range 5 {
		all.Go(func() { w.ok(do(i), what) })
	}
	all.Wait()
	w.awaitEmptyLines()
}

func TestLargeRecordsWaitForMemory(t *testing.T) {
	w := newCrowdedCluster(t)
	value, url := sized(crowdedBytes).Value, "http://"+w.machines[0].address()
	same := func(got []byte, err error) error {
		if err == nil && !bytes.Equal(got, value) {
			return fmt.Errorf("got %d other bytes", len(got))
		}
		return err
	}
	w.crowd("native put", func(i int) error {
		c := w.connect()
		_, err := c.KV("big").Put(w.ctx, fmt.Sprint(i), value)
		if resent := c.Stats().Retries; resent > 0 {
			return fmt.Errorf("%d batches were sent again", resent)
		}
		return err
	})
	w.crowd("native get", func(i int) error {
		e, err := w.connect().KV("big").Get(w.ctx, fmt.Sprint(i))
		return same(e.Value, err)
	})
	w.crowd("native fetch", func(i int) error {
		got, err := w.connect().Fetch(w.ctx, "big", 0, client.FromOffset(uint64(i)))
		if err != nil {
			return err
		}
		return same(got.Records[0].Value, nil)
	})
	w.crowd("queue", func(int) error {
		q := must(w.connect().Queue(w.ctx, "workers", "big", client.FromFirst(), client.MaxInFlight(1)))
		for d, err := range q.All(w.ctx) {
			return same(d.Value, err) // it keeps the job, so each worker gets one
		}
		return w.ctx.Err()
	})
	w.crowd("HTTP put", func(i int) error {
		return errorOf(bodyOf(w.httpClient().Do(must(http.NewRequest(http.MethodPut, fmt.Sprint(url, "/v1/kv/big/", i), bytes.NewReader(value))))))
	})
	w.crowd("HTTP get", func(i int) error { return same(bodyOf(w.httpClient().Get(fmt.Sprint(url, "/v1/kv/big/", i)))) })
	w.crowd("gRPC put", func(i int) error {
		return errorOf(w.logService().PutValue(w.ctx, &logv1.PutValueRequest{Stream: "big", Key: fmt.Append(nil, i), Value: value}))
	})
	w.crowd("gRPC get", func(i int) error {
		got, err := w.logService().GetValue(w.ctx, &logv1.GetValueRequest{Stream: "big", Key: fmt.Append(nil, i)})
		return same(got.GetEntry().GetValue(), err)
	})
	w.crowd("gRPC stream", func(int) error {
		ctx, cancel := context.WithCancel(w.ctx)
		defer cancel()
		stream := must(w.logService().ConsumeStream(ctx))
		err := stream.Send(&logv1.ConsumeStreamRequest{Filter: "big", Start: &logv1.Start{From: &logv1.Start_Last{Last: 2}}})
		for read := 0; read < 2 && err == nil; {
			var got *logv1.ConsumeStreamResponse
			if got, err = stream.Recv(); len(got.GetRecords()) > 0 {
				read, err = read+1, same(got.Records[0].Value, err)
			}
		}
		return err
	})
}

// Clients that stop in the middle of a large record lose their connections, so the others continue.
func TestStalledClientsGiveUpTheirLargeRecords(t *testing.T) {
	w := newCrowdedCluster(t)
	value, c, url := sized(crowdedBytes).Value, w.connect(), "http://"+w.machines[0].address()
	must(c.KV("big").Put(w.ctx, "k", value))
	m := w.machines[0].node().Memory
	put := func() error { return errorOf(c.KV("big").Put(w.ctx, "k", value)) }
	get := func() error { return errorOf(c.KV("big").Get(w.ctx, "k")) }
	putHTTP := func() error {
		return errorOf(bodyOf(w.httpClient().Do(must(http.NewRequest(http.MethodPut, url+"/v1/kv/big/k", bytes.NewReader(value))))))
	}
	getGRPC := func() error {
		return errorOf(w.logService().GetValue(w.ctx, &logv1.GetValueRequest{Stream: "big", Key: []byte("k")}))
	}
	kafkaFrom := func(h *Host, options ...kgo.Opt) *kgo.Client {
		dial := func(ctx context.Context, _, address string) (net.Conn, error) { return h.DialContext(ctx, address) }
		return must(kgo.NewClient(append(options, kgo.SeedBrokers(w.machines[0].address()), kgo.Dialer(dial))...))
	}
	for _, tc := range []struct {
		name    string
		line    *memory.Line
		stalls  func(*Host)
		another func() error
		within  time.Duration
	}{
		{"native producer", &m.LargeIn, func(h *Host) { _, _ = w.connectFrom(h).KV("big").Put(w.ctx, "other", value) }, put, 10 * time.Second},
		{"native reader", &m.LargeOut, func(h *Host) { _, _ = w.connectFrom(h).KV("big").Get(w.ctx, "k") }, get, 10 * time.Second},
		{"gRPC producer", &m.LargeTransit, func(h *Host) {
			_, _ = w.logServiceFrom(h).PutValue(w.ctx, &logv1.PutValueRequest{Stream: "big", Key: []byte("other"), Value: value})
		}, putHTTP, 10 * time.Second},
		{"gRPC reader", &m.LargeTransit, func(h *Host) {
			_, _ = w.logServiceFrom(h).GetValue(w.ctx, &logv1.GetValueRequest{Stream: "big", Key: []byte("k")})
		}, getGRPC, 10 * time.Second},
		{"HTTP producer", &m.LargeTransit, func(h *Host) {
			_, _ = bodyOf(httpClientFrom(h).Do(must(http.NewRequestWithContext(w.ctx, http.MethodPut, url+"/v1/kv/big/other", bytes.NewReader(value)))))
		}, getGRPC, 10 * time.Second},
		{"HTTP reader", &m.LargeTransit, func(h *Host) {
			_, _ = bodyOf(httpClientFrom(h).Do(must(http.NewRequestWithContext(w.ctx, http.MethodGet, url+"/v1/kv/big/k", nil))))
		}, getGRPC, 20 * time.Second},
		{"Kafka producer", &m.LargeTransit, func(h *Host) {
			kafkaFrom(h, kgo.ProducerBatchMaxBytes(4<<20), kgo.ProducerBatchCompression(kgo.NoCompression())).
				ProduceSync(w.ctx, &kgo.Record{Topic: "big", Key: []byte("other"), Value: value})
		}, getGRPC, 10 * time.Second},
		{"Kafka reader", &m.LargeTransit, func(h *Host) { kafkaFrom(h, kgo.ConsumeTopics("big")).PollFetches(w.ctx) }, getGRPC, 20 * time.Second},
	} {
		for tc.line.Limit()-tc.line.Used() > crowdedBytes {
			before, h := tc.line.Used(), w.newHost()
			go tc.stalls(h)
			w.catch("reservation", time.Minute, time.Millisecond, func() bool { return tc.line.Used() > before })
			w.net.Cut(h.IP, w.machines[0].ip)
			w.net.Cut(w.machines[0].ip, h.IP)
			if tc.line == &m.LargeTransit {
				break
			}
		}
		began := time.Now()
		if err := tc.another(); err != nil || time.Since(began) > tc.within {
			t.Fatalf("after a stalled %s, another call takes %v: %v", tc.name, time.Since(began), err)
		} else if time.Since(began) < time.Second {
			t.Fatalf("the stalled %s has kept nobody waiting", tc.name)
		}
		w.await("memory", 2*time.Minute, func() error {
			if used := tc.line.Used(); used > 0 {
				return fmt.Errorf("a stalled %s keeps %d bytes", tc.name, used)
			}
			return nil
		})
	}
}

// curl sends a large body only after the node has asked for it.
func TestUploadIsAskedForAfterALongWait(t *testing.T) {
	w := newCrowdedCluster(t)
	line := &w.machines[0].node().Memory.LargeTransit
	time.AfterFunc(45*time.Second, line.Hold(int(line.Limit())).Release)
	c := w.httpClient()
	c.Transport.(*http.Transport).ExpectContinueTimeout = time.Minute
	put := must(http.NewRequest(http.MethodPut, "http://"+w.machines[0].address()+"/v1/kv/big/k", bytes.NewReader(sized(crowdedBytes).Value)))
	put.Header.Set("Expect", "100-continue")
	if _, err := bodyOf(c.Do(put)); err != nil {
		t.Fatal(err)
	}
}

// The node takes no more records from a gRPC producer that leaves many acks unread, so its request stays in memory.
func TestProducerThatReadsNoAcksGivesUpItsLargeRequest(t *testing.T) {
	w := newCrowdedCluster(t)
	w.create(&adminv1.Stream{Name: "small"})
	value := sized(crowdedBytes).Value
	request := &logv1.ProduceStreamRequest{Messages: []*logv1.Message{{Subject: "big", Key: []byte("k"), Value: value}}}
	for range 10_000 {
		request.Messages = append(request.Messages, &logv1.Message{Subject: "small"})
	}
	stream, lastSent := must(w.logService().ProduceStream(w.ctx)), time.Now()
	go func() {
		for stream.Send(request) == nil {
			lastSent = time.Now()
		}
	}()
	w.catch("stall", time.Minute, time.Second, func() bool { return time.Since(lastSent) > 5*time.Second })
	ctx, cancel := context.WithTimeout(w.ctx, 10*time.Second)
	defer cancel()
	began := time.Now()
	_, err := w.logService().PutValue(ctx, &logv1.PutValueRequest{Stream: "big", Key: []byte("other"), Value: value})
	if waited := time.Since(began); err != nil || waited < time.Second {
		t.Fatalf("another call takes %v, and should have waited for some seconds: %v", waited, err)
	}
	w.awaitEmptyLines()
}

func (w *world) connectFrom(h *Host) *client.Client {
	c := must(client.Connect(w.ctx, w.addresses(clientPort, nil), client.WithDialer(h.DialContext)))
	w.t.Cleanup(func() { go c.Close() })
	return c
}

func (w *world) logServiceFrom(h *Host) logv1.LogServiceClient {
	options := append(grpcOptions(h), grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(32<<20)))
	return logv1.NewLogServiceClient(must(grpc.NewClient("passthrough:///"+w.machines[0].address(), options...)))
}
