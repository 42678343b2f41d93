//go:build !sim

package access_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"runtime"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/testing/issuertest"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// BenchmarkCredentials publishes records of 128 bytes to one node, with about 32 calls in flight.
func BenchmarkCredentials(b *testing.B) {
	is, ca := issuertest.New(b), NewCA(b)
	n := StartSecure(b, ca, Trusts(is))
	AddRules(b, n, Allow("shop", auth.RightPublish, "orders"), Allow("corp:group:web", auth.RightPublish, "orders"))
	if _, err := Operator(n).CreateStream(b.Context(), catalog.StreamSpec{Name: "orders"}, false); err != nil {
		b.Fatal(err)
	}
	dir, err := creds.Open(ca.Client("nobody"), creds.Client)
	if err != nil {
		b.Fatal(err)
	}
	address, value := n.Addr().String(), strings.Repeat("x", 128)
	protocols := map[string]func(b *testing.B, token string) func(context.Context) error{
		"native": func(b *testing.B, token string) func(context.Context) error {
			c, err := client.Connect(b.Context(), address, client.WithCertificates(dir.Path()), client.WithToken(token))
			if err != nil {
				b.Fatal(err)
			}
			b.Cleanup(func() { _ = c.Close() })
			return func(ctx context.Context) error {
				_, err := c.Publish(ctx, client.Message{Subject: "orders", Value: []byte(value)})
				return err
			}
		},
		"gRPC": func(b *testing.B, token string) func(context.Context) error {
			conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(credentials.NewTLS(dir.ClientConfig("127.0.0.1", "h2"))))
			if err != nil {
				b.Fatal(err)
			}
			b.Cleanup(func() { _ = conn.Close() })
			c, header := logv1.NewLogServiceClient(conn), metadata.Pairs("authorization", "Bearer "+token)
			return func(ctx context.Context) error {
				_, err := c.Produce(metadata.NewOutgoingContext(ctx, header), &logv1.ProduceRequest{Message: &logv1.Message{Subject: "orders", Value: []byte(value)}})
				return err
			}
		},
		"HTTP": func(b *testing.B, token string) func(context.Context) error {
			transport, header := &http.Transport{TLSClientConfig: dir.ClientConfig("127.0.0.1", "http/1.1"), MaxIdleConnsPerHost: 64}, "Bearer "+token
			b.Cleanup(transport.CloseIdleConnections)
			return func(ctx context.Context) error {
				r, _ := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+address+"/v1/publish/orders", strings.NewReader(value))
				r.Header.Set("Authorization", header)
				answer, err := transport.RoundTrip(r)
				if err != nil {
					return err
				}
				defer answer.Body.Close()
				if text, _ := io.ReadAll(answer.Body); answer.StatusCode/100 != 2 {
					return fmt.Errorf("%s: %s", answer.Status, text)
				}
				return nil
			}
		},
	}
	tokens := map[string]string{"own": AddToken(b, n, "shop").String(), "jwt": is.Token("ann", time.Hour, "web"),
		"jwt200": is.Token("bob", time.Hour, append(issuertest.Groups(199), "web")...)}
	for protocol, connect := range protocols {
		for kind, token := range tokens {
			b.Run(fmt.Sprintf("protocol=%s/token=%s", protocol, kind), func(b *testing.B) {
				publish := connect(b, token)
				b.SetParallelism(max(32/runtime.GOMAXPROCS(0), 1))
				b.ResetTimer()
				b.RunParallel(func(pb *testing.PB) {
					for pb.Next() {
						if err := publish(b.Context()); err != nil {
							b.Error(err)
							return
						}
					}
				})
			})
		}
	}
}
