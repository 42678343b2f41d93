package access_test

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"net/http"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth/creds"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// A revocation ends the open connections of every door, and every door refuses new ones. Another certificate with the same name goes on.
func TestRevokedOnEveryDoor(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	m := NewMatrixOf(t, ca, StartSecure(t, ca, ServeNATS))
	certs := m.Certs[Publisher]
	native, nats := m.Greeted(Publisher), ConnectNATS(t, m.Node, "", NatsTLS(t, certs.Path()))
	nats.Expect("PONG")
	twin := ca.Client(string(Publisher), func(c *x509.Certificate) { c.NotAfter = certs.Leaf().NotAfter }) // only its key differs
	other, otherNATS := ConnectTLS(t, m.Node, twin), ConnectNATS(t, m.Node, "", NatsTLS(t, twin))
	otherNATS.Expect("PONG")
	publish := func(c *NatsClient) {
		var ack struct{ Stream string }
		if c.Ask("orders.new", "x", &ack); ack.Stream != "orders" {
			t.Errorf("a publish with NATS gets %+v", ack)
		}
	}
	publish(nats)
	publish(otherNATS)
	rpc := m.Grpc(Publisher)
	getNode := func() error {
		_, err := adminv1.NewNodeServiceClient(rpc).GetNode(Short(t), &adminv1.GetNodeRequest{})
		return err
	}
	if err := getNode(); err != nil {
		t.Fatal(err)
	}
	web := tls.Client(Dial(t, m.Node).Conn, certs.ClientConfig("127.0.0.1", "http/1.1"))
	if _, err := io.WriteString(web, "GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	if _, err := web.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}

	_, err := adminv1.NewAccessServiceClient(m.Grpc(Administrator)).RevokeCertificate(Short(t), &adminv1.RevokeCertificateRequest{KeyId: creds.KeyID(certs.Leaf())})
	if err != nil {
		t.Fatal(err)
	}

	if !rpc.WaitForStateChange(Short(t), connectivity.Ready) {
		t.Error("the connection of gRPC stays open")
	}
	if _, err := io.ReadAll(web); err != nil {
		t.Errorf("the connection of HTTP stays open: %v", err)
	}
	if e := native.RecvError(wire.CodeAuth); !strings.Contains(e.Message, "was revoked") {
		t.Error(e.Message)
	}
	native.RecvEnd()
	nats.Expect("-ERR 'User Authentication Expired'")
	Alive(t, other)
	publish(otherNATS)

	if _, code := m.Greet(Publisher); code != wire.CodeAuth {
		t.Errorf("HELLO: %v", code)
	}
	ConnectNATS(t, m.Node, "", NatsTLS(t, certs.Path())).Expect("-ERR 'Authorization Violation'")
	if err := getNode(); status.Code(err) != codes.Unauthenticated {
		t.Errorf("gRPC: %v", err)
	}
	if code, text, _ := m.Browse(Publisher).Do(http.MethodGet, "/metrics", ""); code != http.StatusUnauthorized || !strings.Contains(text, "was revoked") {
		t.Errorf("HTTP: %d %s", code, text)
	}
	m.Browse(Publisher).Call("GetCluster", "{}", http.StatusUnauthorized)
	m.Certs[Reader] = certs // a valid token does not help a revoked certificate
	if _, code := m.Greet(Reader); code != wire.CodeAuth {
		t.Errorf("HELLO with a token: %v", code)
	}
}
