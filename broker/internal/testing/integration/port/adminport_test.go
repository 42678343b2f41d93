package port_test

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// Clients, however many, do not keep an operator from the admin address.
func TestAdminBesideAllClients(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.AdminAddress, c.MaxConnections = "127.0.0.1:0", 1 })
	Connect(t, n)
	resp, err := http.Get("http://" + n.Port.AdminAddr().String() + "/livez")
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		t.Errorf("status %d", resp.StatusCode)
	}
}

// With an admin address, HTTP and the admin API are served only there. Clients still use the client port, also over gRPC.
func TestAdminAddress(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.AdminAddress = "127.0.0.1:0" })
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	for at, want := range map[string]int{n.Port.AdminAddr().String(): http.StatusOK, n.Addr().String(): http.StatusMisdirectedRequest} {
		resp, err := http.Get("http://" + at + "/version")
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(resp.Body)
		resp.Body.Close()
		if resp.StatusCode != want || want != http.StatusOK && (!strings.Contains(string(body), n.Port.AdminAddr().String()) || resp.Header.Get("Tidewire-Admin") != n.Port.AdminAddr().String()) {
			t.Errorf("/version at %s: %d %q", at, resp.StatusCode, body)
		}
		cc, err := grpc.NewClient(at, grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			t.Fatal(err)
		}
		defer cc.Close()
		_, err = healthpb.NewHealthClient(cc).Check(ctx, &healthpb.HealthCheckRequest{})
		if here := want == http.StatusOK; (err == nil) != here || !here && (status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), n.Port.AdminAddr().String())) {
			t.Errorf("health at %s: %v", at, err)
		}
		if _, err := logv1.NewLogServiceClient(cc).Produce(ctx, &logv1.ProduceRequest{Message: &logv1.Message{Subject: "orders"}}); err != nil {
			t.Errorf("a record at %s: %v", at, err)
		}
	}
	Connect(t, n)

	// A connection on which nothing comes, or another protocol, is closed and not counted.
	for _, said := range []string{"", "SSH-2.0-x\r\n", "\xd7TWP"} {
		c, err := net.Dial("tcp", n.Port.AdminAddr().String())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.Write([]byte(said)); err != nil {
			t.Fatal(err)
		}
		if said == "" {
			c.(*net.TCPConn).CloseWrite()
		}
		if b, _ := io.ReadAll(c); len(b) != 0 {
			t.Errorf("the answer to %q is %q", said, b)
		}
		c.Close()
	}
}

func TestAdminAddressIsChecked(t *testing.T) {
	if _, err := TryStart(t.Context(), env.Config{DataDir: t.TempDir(), Address: "127.0.0.1:0", AdminAddress: "0.0.0.0:0"}); err == nil || !strings.Contains(err.Error(), "insecure") {
		t.Errorf("an admin address that others can reach: %v", err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if _, err := TryStart(t.Context(), env.Config{DataDir: t.TempDir(), Address: "127.0.0.1:0", AdminAddress: l.Addr().String()}); err == nil || !strings.Contains(err.Error(), "in use") {
		t.Errorf("an admin address in use: %v", err)
	}
}
