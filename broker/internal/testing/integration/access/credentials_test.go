package access_test

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/broker/internal/base/roster"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth/creds"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

func revokeCertificate(m *Matrix, certs *creds.Dir) {
	m.T.Helper()
	request := &adminv1.RevokeCertificateRequest{KeyId: creds.KeyID(certs.Leaf())}
	if _, err := adminv1.NewAccessServiceClient(m.Grpc(Administrator)).RevokeCertificate(Short(m.T), request); err != nil {
		m.T.Fatal(err)
	}
}

func openCerts(t *testing.T, dir string) *creds.Dir {
	t.Helper()
	certs, err := creds.Open(dir, creds.Client)
	if err != nil {
		t.Fatal(err)
	}
	return certs
}

// sendHTTP sends the head of a request, and returns a function that waits for the first response.
func sendHTTP(m *Matrix, r Role, request string, headers ...string) func() *http.Response {
	c := tls.Client(Dial(m.T, m.Node).Conn, m.Certs[r].ClientConfig("127.0.0.1", "http/1.1"))
	if _, err := fmt.Fprintf(c, "%s HTTP/1.1\r\nHost: localhost\r\n%s\r\n\r\n", request, strings.Join(headers, "\r\n")); err != nil {
		m.T.Fatal(err)
	}
	return func() *http.Response {
		m.T.Helper()
		defer c.Close()
		got, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil {
			return &http.Response{Status: err.Error()}
		}
		return got
	}
}

func TestNewCertificateAfterRevocation(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	m := NewMatrixOf(t, ca, StartSecure(t, ca))
	publish := func() {
		t.Helper()
		if code, text, _ := m.Browse(Publisher).Do(http.MethodPost, "/v1/publish/orders.new", "x"); code != http.StatusOK {
			t.Errorf("HTTP: %d %s", code, text)
		}
		ProduceTo(t, logv1.NewLogServiceClient(m.Grpc(Publisher)), "orders.new", "x")
	}
	publish()
	old := m.Certs[Publisher]
	revokeCertificate(m, old)
	m.Certs[Publisher] = openCerts(t, ca.Client(string(Publisher), func(c *x509.Certificate) { c.NotAfter = old.Leaf().NotAfter }))
	publish()
}

// No waiting read gets a record that is published after the node has applied a revocation. TestWhoAClientIs covers Kafka.
func TestRevocationEndsWaitingReads(t *testing.T) {
	t.Parallel()
	for _, revoked := range []string{"token", "certificate"} {
		t.Run(revoked, func(t *testing.T) {
			t.Parallel()
			ca := NewCA(t)
			m := NewMatrixOf(t, ca, StartSecure(t, ca, ServeNATS))
			m.Certs[Reader] = openCerts(t, ca.Client(string(Reader)))
			shop := logv1.NewLogServiceClient(m.Grpc(Publisher))
			ProduceTo(t, shop, "orders.new", "before")

			native := m.Greeted(Reader)
			native.Receive(native.Subscribe(wire.Subscribe{Filter: "orders.>", Start: wire.Start{From: wire.FromFirst}, Credit: 1 << 20}), 1)
			nats := ConnectNATS(t, m.Node, fmt.Sprintf(`,"auth_token":%q`, m.Token), NatsTLS(t, m.Certs[Reader].Path()))
			nats.Expect("PONG")
			nats.Say("SUB orders.> 2\r\nPING\r\n")
			nats.Expect("PONG")
			stream := ConsumeStream(t, logv1.NewLogServiceClient(m.Grpc(Reader)), &logv1.ConsumeStreamRequest{Filter: "orders.>", Start: FromFirst()})
			Next(t, stream, 1)
			poll := sendHTTP(m, Reader, "GET /v1/records/orders/0?from=1&wait=30s", "Authorization: Bearer "+m.Token.String())
			Eventually(t, "the node has accepted the HTTP read", func() bool {
				return len(m.Node.Clients.Answer(1, &roster.Query{Door: roster.HTTP, Limit: 1}, time.Now()).Clients) == 1
			})

			if revoked == "certificate" {
				revokeCertificate(m, m.Certs[Reader])
			} else if _, err := m.Node.Catalog.RevokeToken(t.Context(), m.Token.ID); err != nil {
				t.Fatal(err)
			}
			ProduceTo(t, shop, "orders.new", "after")

			// A revoked certificate also closes the connections of HTTP and gRPC, perhaps before the status.
			if got := poll(); got.StatusCode != http.StatusUnauthorized && (revoked == "token" || got.StatusCode != 0) {
				t.Errorf("HTTP: %s", got.Status)
			}
			got, err := stream.Recv()
			for err == nil && len(got.Records) == 0 {
				got, err = stream.Recv()
			}
			if err == nil || revoked == "token" && status.Code(err) != codes.Unauthenticated {
				t.Errorf("gRPC: %v, %v", got, err)
			}
			if line := nats.Line(); !strings.HasPrefix(line, "-ERR 'User Authentication Expired'") {
				t.Errorf("NATS: %s", line)
			}
			native.RecvError(wire.CodeAuth)
		})
	}
}

// An unknown sender is refused on the head of its request. These clients never send the body.
func TestUnknownSenderIsRefusedBeforeItsBody(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	m := NewMatrixOf(t, ca, StartSecure(t, ca, ServeNATS))
	rpc := m.Grpc(Stranger)
	for _, authorization := range []string{"", "Bearer " + creds.NewToken(creds.Fingerprint{}).String()} {
		for _, request := range []string{"POST /v1/publish/orders.new", "POST /v1/publish", "PUT /v1/kv/orders/k", "POST /console/api/Produce"} {
			got := sendHTTP(m, Stranger, request, "Authorization: "+authorization, "Content-Type: application/json",
				"Content-Length: 1000000", "Expect: 100-continue")()
			if got.StatusCode != http.StatusUnauthorized {
				t.Errorf("%s: %s", request, got.Status)
			}
		}
		ctx := metadata.AppendToOutgoingContext(Short(t), "authorization", authorization)
		for _, method := range []string{logv1.LogService_Produce_FullMethodName, logv1.LogService_ProduceStream_FullMethodName,
			adminv1.StreamService_RestoreRecords_FullMethodName} {
			call, err := rpc.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true}, method)
			if err == nil {
				err = call.RecvMsg(new(logv1.ProduceResponse))
			}
			if status.Code(err) != codes.Unauthenticated {
				t.Errorf("%s: %v", method, err)
			}
		}
	}
	ConnectNATS(t, m.Node, "", func(c net.Conn) net.Conn {
		c = NatsTLS(t, m.Certs[Stranger].Path())(c)
		_, _ = io.WriteString(c, "PUB orders.new 1000000\r\n") // before CONNECT
		return c
	}).Expect("-ERR 'Authorization Violation'")
}
