//go:build sim || faults

package manage_test

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestClientsOfThreeNodes(t *testing.T) {
	nodes := StartCluster(t, 3, ServeNATS)
	CreateOn(t, nodes[0], catalog.StreamSpec{Name: "orders"})
	frames, nats := Connect(t, nodes[0]), ConnectNATS(t, nodes[1], `,"name":"shop","lang":"go","version":"1.2"`, nil)
	nats.Expect("PONG")
	Eventually(t, "the node knows the stream", func() bool { return nodes[2].Catalog.State().Stream("orders") != nil })
	call := ConsumeStream(t, LogClient(t, nodes[2], grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithUserAgent("mail")),
		&logv1.ConsumeStreamRequest{Filter: "orders.>"})
	a := clientsAt(t, nodes[0])
	all := a.await(3)
	for i, want := range []string{"1 native " + Hello().Client, "2 nats shop go 1.2", "3 grpc mail grpc-go/"} {
		if c := all[i]; !strings.HasPrefix(fmt.Sprint(c.Node, " ", c.Door, " ", c.Name), want) || c.Method != "none" || c.User != "" {
			t.Errorf("%v, want %s", c, want)
		}
	}
	if all[0].Address != frames.Conn.LocalAddr().String() || all[1].Address != nats.LocalAddr().String() {
		t.Errorf("the addresses are wrong: %v", all)
	}

	for want, r := range map[int]*adminv1.ListClientsRequest{0: {Door: "native"}, 1: {Node: 2}, 2: {Stream: "orders"}} {
		if got, err := a.ListClients(a.Ctx, r); err != nil || len(got.Clients) != 1 || got.Clients[0].Id != all[want].Id {
			t.Errorf("%v: %v, %v", r, got, err)
		}
	}
	for i, token := 0, ""; i < len(all); i++ { // each page from another node
		got, err := clientsAt(t, nodes[i]).ListClients(a.Ctx, &adminv1.ListClientsRequest{PageSize: 1, PageToken: token})
		if token = got.GetNextPageToken(); err != nil || len(got.Clients) != 1 || got.Clients[0].Id != all[i].Id || (token == "") != (i == 2) {
			t.Fatalf("page %d: %v, %v", i, got, err)
		}
	}

	if got := a.disconnect(all[0].Id, all[1].Id, all[2].Id, "9-aaaaaaaaaa"); got.Count != 3 || len(got.Clients) != 3 || len(got.Unlisted) != 0 {
		t.Error(got)
	}
	if e := frames.RecvError(wire.CodeDisconnected); e.Bits != wire.ErrorRetriable|wire.ErrorEndsConnection {
		t.Errorf("%+v", e)
	}
	frames.RecvEnd()
	if rest, err := io.ReadAll(nats.In); err != nil || len(rest) > 0 {
		t.Errorf("the client of NATS gets %q, %v", rest, err)
	}
	_, err := call.Recv()
	a.Refused(err, codes.Unavailable, "DISCONNECTED")
	a.await(0)
	_, err = a.GetClient(a.Ctx, &adminv1.GetClientRequest{ClientId: all[1].Id})
	a.Refused(err, codes.NotFound, "UNKNOWN_CLIENT")
	Eventually(t, "the node closes the connection of gRPC", func() bool { return nodes[2].Port.HTTP2.Open.Load() == 1 }) // that of the last page stays
}

func TestClientsOfMissingNodes(t *testing.T) {
	nodes := StartCluster(t, 3)
	a := clientsAt(t, nodes[0])
	Connect(t, nodes[0])
	a.await(1)
	StopNode(t, nodes[2])
	const want = "3 false, "
	named := func(all []*adminv1.UnlistedNode) (s string) {
		for _, u := range all {
			s += fmt.Sprint(u.Node, u.Outdated, ", ")
		}
		return s
	}
	if got, err := a.ListClients(a.Ctx, new(adminv1.ListClientsRequest)); err != nil || len(got.Clients) != 1 || named(got.Unlisted) != want {
		t.Error(got, err)
	}
	if got, err := a.ListClients(a.Ctx, &adminv1.ListClientsRequest{Node: 1}); err != nil || len(got.Unlisted) != 0 {
		t.Error(got, err)
	}
	ids := []string{"2-aaaaaaaaaa", "3-aaaaaaaaaa"}
	if got := a.disconnect(ids...); got.Count != 0 || named(got.Unlisted) != want {
		t.Error(got)
	}
	_, err := a.GetClient(a.Ctx, &adminv1.GetClientRequest{ClientId: ids[1]})
	a.Refused(err, codes.Unavailable, "CLIENTS_UNLISTED")
}
