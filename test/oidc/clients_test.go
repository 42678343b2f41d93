//go:build oidc

package oidc

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// publishFunc publishes a record, and waits for the ack.
type publishFunc func(ctx context.Context, value string) error

// clients connect to an address with the tokens of a source, as the guides say. They end with the test.
var clients = map[string]func(t *testing.T, c *cluster, address string, s *tokenSource) publishFunc{
	"go": goClient, "franz-go": franz, "librdkafka": librdkafka, "nats.go": natsClient, "grpc": grpcClient, "curl": curl,
}

func goClient(t *testing.T, c *cluster, address string, s *tokenSource) publishFunc {
	cl := harness.Connect(t, address, client.WithCA(c.ca), client.WithTokenSource(s.token))
	return func(ctx context.Context, value string) error {
		_, err := cl.Publish(ctx, client.Message{Subject: "orders.go", Key: []byte(value), Value: []byte(value)})
		return err
	}
}

func newFranz(t *testing.T, c *cluster, address string, s *tokenSource, more ...kgo.Opt) *kgo.Client {
	t.Helper()
	cl, err := kgo.NewClient(append(more, kgo.SeedBrokers(address), kgo.DialTLSConfig(trust(t, c.ca)),
		kgo.SASL(oauth.Oauth(func(ctx context.Context) (oauth.Auth, error) {
			token, err := s.token(ctx)
			return oauth.Auth{Token: token}, err
		})))...)
	must(t, err)
	t.Cleanup(cl.Close)
	return cl
}

func franz(t *testing.T, c *cluster, address string, s *tokenSource) publishFunc {
	cl := newFranz(t, c, address, s)
	return func(ctx context.Context, value string) error {
		return cl.ProduceSync(ctx, &kgo.Record{Topic: "orders", Key: []byte(value), Value: []byte(value)}).FirstErr()
	}
}

// librdkafka asks the issuer by itself.
func librdkafka(t *testing.T, c *cluster, address string, s *tokenSource) publishFunc {
	cmd := exec.Command("kafka-python3", "publish.py", "bootstrap.servers="+address, "enable.idempotence=true",
		fmt.Sprint("message.timeout.ms=", harness.Timeout.Milliseconds()),
		"security.protocol=SASL_SSL", "ssl.ca.location="+c.ca, "sasl.mechanism=OAUTHBEARER", "sasl.oauthbearer.method=oidc",
		"sasl.oauthbearer.token.endpoint.url="+c.issuer.url+"/token", "https.ca.location="+c.issuer.ca,
		"sasl.oauthbearer.client.id="+s.client, "sasl.oauthbearer.client.secret=secret")
	cmd.Stderr = t.Output()
	in, err := cmd.StdinPipe()
	must(t, err)
	out, err := cmd.StdoutPipe()
	must(t, err)
	stop, outcomes := harness.Background(t, cmd), bufio.NewReader(out)
	return func(ctx context.Context, value string) error {
		defer context.AfterFunc(ctx, stop)()
		if _, err := fmt.Fprintln(in, value); err != nil {
			return err
		}
		outcome, err := outcomes.ReadString('\n')
		if outcome != "ok\n" {
			return errors.Join(errors.New(outcome), err)
		}
		return nil
	}
}

// natsClient repeats a publish that gets no answer. NATS cannot renew a token on a connection, so the node closes it at expiry, and an ack
// may be lost. The id keeps the node from storing the record twice.
func natsClient(t *testing.T, c *cluster, address string, s *tokenSource) publishFunc {
	nc, err := nats.Connect("tls://"+c.nats[address], nats.RootCAs(c.ca), nats.Timeout(harness.Timeout),
		nats.ReconnectWait(100*time.Millisecond), nats.TokenHandler(func() string {
			token, _ := s.token(t.Context()) // the node refuses an empty one
			return token
		}), nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) {
			if !errors.Is(err, nats.ErrAuthExpired) {
				t.Errorf("nats.go: %v", err)
			}
		}))
	must(t, err)
	t.Cleanup(nc.Close)
	js, err := jetstream.New(nc)
	must(t, err)
	return func(ctx context.Context, value string) error {
		for {
			attempt, cancel := context.WithTimeout(ctx, time.Second)
			_, err := js.Publish(attempt, "jobs.nats", []byte(value), jetstream.WithMsgID(value))
			cancel()
			if !errors.Is(err, context.DeadlineExceeded) || ctx.Err() != nil {
				return err
			}
		}
	}
}

// GetRequestMetadata implements credentials.PerRPCCredentials.
func (s *tokenSource) GetRequestMetadata(ctx context.Context, _ ...string) (map[string]string, error) {
	token, err := s.token(ctx)
	return map[string]string{"authorization": "Bearer " + token}, err
}

// RequireTransportSecurity implements credentials.PerRPCCredentials.
func (*tokenSource) RequireTransportSecurity() bool { return true }

func grpcClient(t *testing.T, c *cluster, address string, s *tokenSource) publishFunc {
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(credentials.NewTLS(trust(t, c.ca))), grpc.WithPerRPCCredentials(s))
	must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	log := logv1.NewLogServiceClient(conn)
	return func(ctx context.Context, value string) error {
		_, err := log.Produce(ctx, &logv1.ProduceRequest{Message: &logv1.Message{Subject: "orders.grpc", Key: []byte(value), Value: []byte(value)}})
		return err
	}
}

func curl(_ *testing.T, c *cluster, address string, s *tokenSource) publishFunc {
	return func(ctx context.Context, value string) error {
		token, err := s.token(ctx)
		if err != nil {
			return err
		}
		cmd := exec.CommandContext(ctx, "curl", "-sS", "--fail-with-body", "--cacert", c.ca, "-H", "@-", "-d", value, "https://"+address+"/v1/publish/orders.curl")
		cmd.Stdin = strings.NewReader("Authorization: Bearer " + token)
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	}
}
