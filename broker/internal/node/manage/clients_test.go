package manage_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// clientAPI is ClientService at one node.
type clientAPI struct {
	*Api
	adminv1.ClientServiceClient
}

func clientsAt(t *testing.T, n *node.Node) clientAPI {
	a := Administer(t, n)
	return clientAPI{a, adminv1.NewClientServiceClient(a.Conn)}
}

// await waits until all nodes answer and have so many clients together, and returns them.
func (a clientAPI) await(count int) (all []*adminv1.Client) {
	a.T.Helper()
	Eventually(a.T, fmt.Sprint(count, " clients are listed"), func() bool {
		got, err := a.ListClients(a.Ctx, new(adminv1.ListClientsRequest))
		all = got.GetClients()
		return err == nil && len(got.Unlisted) == 0 && len(all) == count
	})
	return all
}

func (a clientAPI) disconnect(ids ...string) *adminv1.DisconnectClientsResponse {
	a.T.Helper()
	got, err := a.DisconnectClients(a.Ctx, &adminv1.DisconnectClientsRequest{ClientIds: ids})
	if err != nil {
		a.T.Fatal(err)
	}
	return got
}

func TestWrongRequestsAboutClients(t *testing.T) {
	n := StartNode(t, t.TempDir())
	a := clientsAt(t, n)
	Connect(t, n)
	id := a.await(1)[0].Id
	for _, r := range []*adminv1.ListClientsRequest{{PageSize: -1}, {PageToken: "x"}, {Door: "smtp"}, {Node: 2}} {
		_, err := a.ListClients(a.Ctx, r)
		a.Refused(err, codes.InvalidArgument, "BAD_REQUEST")
	}
	_, err := a.ListClients(a.Ctx, &adminv1.ListClientsRequest{Stream: "none"})
	a.Refused(err, codes.NotFound, "UNKNOWN_STREAM")
	_, err = a.GetClient(a.Ctx, new(adminv1.GetClientRequest))
	a.Refused(err, codes.InvalidArgument, "BAD_REQUEST")
	for _, r := range []*adminv1.DisconnectClientsRequest{{}, {ClientIds: []string{""}}, {ClientIds: []string{id, "1"}}, {ClientIds: []string{id}, User: "a"},
		{ClientIds: slices.Repeat([]string{id}, 1001)}} {
		_, err := a.DisconnectClients(a.Ctx, r)
		a.Refused(err, codes.InvalidArgument, "BAD_REQUEST")
	}
	a.await(1)
}

// Each front end takes a client off the roster when it goes.
func TestClientsThatLeave(t *testing.T) {
	n := StartNode(t, t.TempDir(), ServeNATS)
	CreateOn(t, n, catalog.StreamSpec{Name: "orders"})
	a, calls := clientsAt(t, n), Administer(t, n).Conn
	ProduceTo(t, logv1.NewLogServiceClient(calls), "orders.new", "a")
	nats := ConnectNATS(t, n, "", nil)
	all := []io.Closer{calls, Connect(t, n).Conn, nats}
	a.await(3)
	for _, c := range all {
		_ = c.Close()
	}
	a.await(0)
}

// Messages between clients of NATS count. The statuses of the node do not, and inboxes stay secret.
func TestMessagesOfNATSClients(t *testing.T) {
	n := StartNode(t, t.TempDir(), ServeNATS)
	a, c := clientsAt(t, n), ConnectNATS(t, n, "", nil)
	c.Expect("PONG")
	c.Say(fmt.Sprintf("SUB chat.* 2\r\nPUB chat.a 2\r\nhi\r\nPUB nobody %s 0\r\n\r\n", c.Inbox))
	c.Message()
	c.Message()
	got, err := a.GetClient(a.Ctx, &adminv1.GetClientRequest{ClientId: a.await(1)[0].Id})
	if err != nil {
		t.Fatal(err)
	}
	if one := got.Client; one.Published.Records != 2 || one.Read.Records != 1 || one.Read.Bytes != uint64(len("chat.ahi")) ||
		usesOf(one) != "subscribe chat.*, publish chat.a, publish nobody, " {
		t.Error(one)
	}
}

func usesOf(c *adminv1.Client) (s string) {
	for _, u := range c.GetUses() {
		s += u.Kind + " " + u.Stream + u.Subject + ", "
	}
	return s
}

// A Go client that is disconnected again and again stores each record once, and reads each once.
func TestDisconnectedGoClientGoesOn(t *testing.T) {
	n := StartNode(t, t.TempDir())
	CreateOn(t, n, catalog.StreamSpec{Name: "orders"})
	a := clientsAt(t, n)
	c, err := client.Connect(a.Ctx, n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	sub, err := c.Subscribe(a.Ctx, "orders.>", client.FromFirst())
	if err != nil {
		t.Fatal(err)
	}
	const rounds, each = 3, 500
	for i := range rounds * each {
		if i%each == each/2 {
			a.disconnect(a.await(1)[0].Id)
		}
		err := c.PublishAsync(a.Ctx, client.Message{Subject: "orders.new", Value: fmt.Append(nil, i)}, func(_ client.Ack, err error) {
			if err != nil {
				t.Error(err)
			}
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	next := 0
	for r, err := range sub.All(a.Ctx) {
		if err != nil || string(r.Value) != fmt.Sprint(next) {
			t.Fatalf("record %d is %q, %v", next, r.Value, err)
		}
		if next++; next == rounds*each {
			return
		}
	}
	t.Errorf("the subscription has ended after %d records", next)
}

func TestRightsToClients(t *testing.T) {
	path, ca := filepath.Join(t.TempDir(), "audit.log"), NewCA(t)
	m := NewMatrixOf(t, ca, StartSecure(t, ca, func(c *env.Config) { c.AuditLog, c.Dev = path, false }))
	dial := func(r Role) *grpc.ClientConn {
		conn, err := grpc.NewClient(m.Node.Addr().String(), grpc.WithTransportCredentials(credentials.NewTLS(m.Certs[r].ClientConfig("127.0.0.1", "h2"))))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		return conn
	}
	conn, ctx := dial(Administrator), Short(t)
	records, admin, guest := logv1.NewLogServiceClient(conn), adminv1.NewClientServiceClient(dial(Administrator)), adminv1.NewClientServiceClient(dial(NobodyKnown))
	ProduceTo(t, records, "secret.plan", "a")
	ConsumeStream(t, records, &logv1.ConsumeStreamRequest{Filter: "secret.*"})
	ConsumeStream(t, records, &logv1.ConsumeStreamRequest{Filter: "orders.*"})

	// A token on the same connection is another client. What the node refuses is no use.
	_, err := records.Consume(metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+m.Token.String()), &logv1.ConsumeRequest{Stream: "secret"})
	if err == nil {
		t.Fatal("the token may read the secret stream")
	}
	show := func(as adminv1.ClientServiceClient, user string) *adminv1.Client {
		all, err := as.ListClients(ctx, &adminv1.ListClientsRequest{User: user, Door: "grpc"})
		if err != nil || len(all.Clients) != 1 || len(all.Clients[0].Uses) > 0 {
			t.Fatal(all, err)
		}
		got, err := as.GetClient(ctx, &adminv1.GetClientRequest{ClientId: all.Clients[0].Id})
		if err != nil {
			t.Fatal(err)
		}
		return got.Client
	}
	if got := show(admin, "report"); got.Method != "token" || got.TokenId != m.Token.ID || len(got.Uses) > 0 {
		t.Error(got)
	}
	one := show(admin, "admin")
	if got := usesOf(one); got != "publish secret, subscribe secret.*, subscribe orders.*, " {
		t.Errorf("the administrator sees %q", got)
	}
	if _, err := guest.ListClients(ctx, new(adminv1.ListClientsRequest)); status.Code(err) != codes.PermissionDenied {
		t.Errorf("the guest lists the clients: %v", err)
	}

	request := fmt.Sprintf(`{"clientIds": [%q]}`, one.Id)
	if got := m.Browse(Administrator).Call("Disconnect", request, http.StatusForbidden); !strings.Contains(got, "read-only") {
		t.Error(got)
	}
	setConsole(t, m.Node, env.ConsoleWrite, "")
	m.Browse(NobodyKnown).Call("Disconnect", request, http.StatusForbidden)
	if got := m.Browse(Administrator).Call("Disconnect", request, http.StatusOK); !strings.Contains(got, `"count":"1"`) {
		t.Error(got)
	}
	StopNode(t, m.Node)
	lines, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for line := range strings.Lines(string(lines)) {
		if e := new(access.AuditEntry); json.Unmarshal([]byte(line), e) == nil && strings.Contains(e.Action, "isconnect") {
			got = append(got, fmt.Sprint(e.Who, " ", e.Outcome, " ", strings.Contains(line, one.Id)))
		}
	}
	if slices.Sort(got); !slices.Equal(got, []string{"admin ok true", "admin refused false", "guest refused false"}) {
		t.Errorf("the audit log has %q", got)
	}
}
