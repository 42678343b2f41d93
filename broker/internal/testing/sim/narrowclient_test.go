//go:build sim

package sim

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/twmb/franz-go/pkg/kgo"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/grpcbalance"
	"github.com/tidewire/tidewire/internal/auth/ca"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/network/link"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

var narrowClientLink = Link{Delay: 25 * time.Millisecond, Jitter: time.Millisecond, BytesPerSecond: 4 << 10}

// crossingTime is enough for one attempt to send a largeValue over that link, but not for two.
const crossingTime = 290 * time.Second

func largeValue() []byte {
	b := make([]byte, 990_000)
	must(rand.Read(b))
	return b
}

// crosses checks that a call succeeds within crossingTime.
func (w *world) crosses(name string, call func(context.Context) error) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.ctx, crossingTime)
	defer cancel()
	if err := call(ctx); err != nil {
		w.t.Fatalf("%s: %v", name, err)
	}
}

func (w *world) crossesWith(c *client.Client) {
	w.crosses("publish", func(ctx context.Context) error {
		return errorOf(c.Publish(ctx, client.Message{Subject: "a", Value: largeValue()}))
	})
	w.crosses("fetch, as a backup or a mirror does", func(ctx context.Context) error {
		ctx, cancel := link.WithStallTimeout(ctx, 30*time.Second, errors.New("stalled"))
		defer cancel()
		return errorOf(c.FetchRuns(ctx, "a", 0, 0))
	})
	w.crosses("consume", func(ctx context.Context) error {
		for _, err := range must(c.Consumer(ctx, "g", "a", client.FromFirst())).All(ctx) {
			return err
		}
		return ctx.Err()
	})
}

func (w *world) crossesWithGRPC(conn *grpc.ClientConn) {
	service := logv1.NewLogServiceClient(conn)
	w.crosses("produce", func(ctx context.Context) error {
		return errorOf(service.Produce(ctx, &logv1.ProduceRequest{Message: &logv1.Message{Subject: "a", Value: largeValue()}}))
	})
	w.crosses("consume", func(ctx context.Context) error {
		return errorOf(service.Consume(ctx, &logv1.ConsumeRequest{Stream: "a"}))
	})
}

func TestNarrowClientLink(t *testing.T) {
	w := newSpreadCluster(t, 3, shortLink, narrowClientLink)
	w.crossesWith(w.connect())
}

// newTLSCluster returns a cluster with the stream a on its first three nodes, a client, and that client's certificates.
func newTLSCluster(t *testing.T, nodes int) (*world, *client.Client, string) {
	w, authority := newWorld(t), must(ca.Init(t.TempDir()))
	w.configure = func(m *machine, c *env.Config) {
		c.Certs, c.Secret = t.TempDir(), ""
		w.ok(authority.WriteNode(c.Certs, "node", []string{m.ip.String()}), "certificate")
	}
	w.boot(nodes)
	c := w.connect(client.WithCertificates(authority.Dir()))
	must(c.CreateStream(w.ctx, client.StreamConfig{Name: "a"}))
	return w, c, authority.Dir()
}

func TestNarrowForwardingWithTLS(t *testing.T) {
	w, _, certs := newTLSCluster(t, 4)
	far, shared := w.machines[3], narrowClientLink
	shared.BytesPerSecond += 2500 // for heartbeats and gossip
	for _, m := range w.machines[:3] {
		w.net.SetRoute(m.ip, far.ip, shared)
	}
	secure := credentials.NewTLS(must(creds.Open(certs, creds.Client)).ClientConfig(far.ip.String(), "h2"))
	w.crossesWithGRPC(must(grpc.NewClient("passthrough:///"+far.address(), append(grpcOptions(w.newHost()), grpc.WithTransportCredentials(secure))...)))
}

// A TLS record takes four seconds, which is longer than a node may be silent.
func TestNarrowClientLinkWithTLS(t *testing.T) {
	w, c, _ := newTLSCluster(t, 3)
	for _, m := range w.machines {
		w.net.SetRoute(m.ip, w.clients[1].IP, narrowClientLink)
	}
	w.crossesWith(c)
}

// bufferedConn is a proxy that fills a large buffer, and passes it on at 4 KiB/s.
type bufferedConn struct {
	net.Conn
	buffer *bufio.Reader
}

func (c bufferedConn) Read(b []byte) (int, error) {
	time.Sleep(time.Second / 4)
	return c.buffer.Read(b[:min(len(b), 1<<10)])
}

func TestNarrowClientLinkBehindAProxy(t *testing.T) {
	w := newSpreadCluster(t, 1, shortLink, shortLink)
	h := w.newHost()
	w.crossesWith(must(client.Connect(w.ctx, w.machines[0].address(), client.WithDialer(func(ctx context.Context, address string) (net.Conn, error) {
		c, err := h.DialContext(ctx, address)
		return bufferedConn{c, bufio.NewReaderSize(c, 256<<10)}, err
	}))))
}

// Promise 17 also holds within a large frame.
func TestNarrowClientLeavesADeadLeader(t *testing.T) {
	w := newSpreadCluster(t, 3, shortLink, narrowClientLink)
	c := w.connect()
	w.ok(c.PublishAsync(w.ctx, client.Message{Subject: "a", Value: largeValue()}, nil), "publish")
	time.Sleep(time.Minute)
	w.leader("a").cutPower()
	w.net.SetLink(LAN)
	began := time.Now()
	if err := c.Flush(w.ctx); err != nil || time.Since(began) > 5*time.Second {
		t.Errorf("got %v after %v, want an ack within 5s", err, time.Since(began))
	}
}

func TestNarrowClientLinkWithOtherProtocols(t *testing.T) {
	run := func(name string, test func(*world)) {
		t.Run(name, func(t *testing.T) { test(newSpreadCluster(t, 1, shortLink, narrowClientLink)) })
	}
	run("gRPC", func(w *world) {
		w.crossesWithGRPC(must(grpcbalance.NewClient("tidewire:///"+w.addresses(clientPort, nil), grpcOptions(w.newHost())...)))
	})
	run("Kafka", func(w *world) {
		c := w.connectKafka(kgo.RequestTimeoutOverhead(crossingTime))
		w.crosses("produce", func(ctx context.Context) error {
			defer context.AfterFunc(ctx, c.Close)()
			return c.ProduceSync(ctx, &kgo.Record{Topic: "a", Value: largeValue()}).FirstErr()
		})
		reader := w.connectKafka(kgo.RequestTimeoutOverhead(crossingTime), kgo.ConsumeTopics("a"))
		w.crosses("fetch", func(ctx context.Context) error { return reader.PollRecords(ctx, 1).Err() })
	})
	run("NATS", func(w *world) {
		nc := must(nats.Connect(w.addresses(natsPort, nil), nats.SetCustomDialer(natsDialer{w.newHost()}), nats.SkipHostLookup(),
			nats.NoReconnect(), nats.FlusherTimeout(crossingTime), nats.PingInterval(crossingTime)))
		w.crosses("publish", func(ctx context.Context) error { return errorOf(nc.RequestWithContext(ctx, "a", largeValue())) })
		sub := must(must(nc.JetStream()).SubscribeSync("a", nats.AckNone()))
		w.crosses("consume", func(ctx context.Context) error { return errorOf(sub.NextMsgWithContext(ctx)) })
		w.crosses("ping", nc.FlushWithContext)
	})
	run("HTTP", func(w *world) {
		h := w.newHost()
		transport := &http.Transport{DialContext: func(ctx context.Context, _, address string) (net.Conn, error) { return h.DialContext(ctx, address) }}
		request := func(method, path string, body []byte) {
			w.crosses(method, func(ctx context.Context) error {
				answer, err := transport.RoundTrip(must(http.NewRequestWithContext(ctx, method, "http://"+w.machines[0].address()+path, bytes.NewReader(body))))
				if err != nil {
					return err
				}
				defer answer.Body.Close()
				if answer.StatusCode != http.StatusOK {
					return errors.New(answer.Status)
				}
				return errorOf(io.ReadAll(answer.Body))
			})
		}
		request(http.MethodPost, "/v1/publish/a", bytes.Repeat([]byte("x"), 990_000))
		request(http.MethodGet, "/v1/records/a/0", nil)
	})
}
