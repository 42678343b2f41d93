package engine_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// team is a role with a quota, a stream of its name, and one member that uses all doors.
type team struct {
	t     *testing.T
	nodes []*node.Node
	name  string
	certs string
}

func must[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

var teams atomic.Int64

func newTeam(t *testing.T, ca *TestCA, nodes []*node.Node, limits auth.Amounts) *team {
	m := &team{t: t, nodes: nodes, name: fmt.Sprint("team", teams.Add(1))}
	m.certs = ca.Client("of-" + m.name)
	AddRules(t, nodes[0], auth.Rule{Effect: auth.Member, Who: "of-" + m.name, Role: m.name},
		auth.Rule{Effect: auth.Allow, Who: m.name, Rights: []auth.Right{auth.RightPublish, auth.RightRead, auth.RightCreate}, Subject: m.name + ".>"})
	CreateOn(t, nodes[0], catalog.StreamSpec{Name: m.name, Subjects: []string{m.subject()}})
	m.limit(limits)
	return m
}

func (m *team) subject() string { return m.name + ".x" }

func (m *team) limit(limits auth.Amounts) {
	if err := m.nodes[0].Catalog.SetQuota(m.t.Context(), auth.Quota{Who: m.name, Limits: limits}); err != nil {
		m.t.Fatal(err)
	}
	for _, n := range m.nodes {
		Eventually(m.t, "the node knows the quota", func() bool {
			tabs := n.Usage.Meter("of-" + m.name).Tabs()
			return len(tabs) == 1 && tabs[0].Terms().Limits == limits
		})
	}
}

func (m *team) native(at int) (*client.Client, error) {
	c, err := client.Connect(m.t.Context(), m.nodes[at].Address, client.WithCertificates(m.certs), client.WithMaxBatchBytes(16<<10), client.WithCloseTimeout(0))
	if err == nil {
		m.t.Cleanup(func() { _ = c.Close() })
	}
	return c, err
}

func (m *team) nats(at int) (*nats.Conn, error) {
	config := must(creds.Open(m.certs, creds.Client))(m.t).ClientConfig("127.0.0.1", creds.ProtocolClient)
	config.NextProtos = nil
	c, err := nats.Connect(m.nodes[at].NATS.Addr().String(), nats.Secure(config), nats.Timeout(Patience), nats.NoReconnect(), nats.IgnoreDiscoveredServers(),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
	if err == nil {
		m.t.Cleanup(c.Close)
	}
	return c, err
}

func (m *team) jetStream(at int) nats.JetStreamContext {
	return must(must(m.nats(at))(m.t).JetStream(nats.MaxWait(Patience)))(m.t)
}

func (m *team) grpc(at int) *grpc.ClientConn {
	config := must(creds.Open(m.certs, creds.Client))(m.t).ClientConfig("127.0.0.1", "h2")
	c := must(grpc.NewClient(m.nodes[at].Address, grpc.WithTransportCredentials(credentials.NewTLS(config))))(m.t)
	m.t.Cleanup(func() { _ = c.Close() })
	return c
}

func (m *team) produce(c *grpc.ClientConn, value []byte) error {
	_, err := logv1.NewLogServiceClient(c).Produce(m.t.Context(), &logv1.ProduceRequest{Message: &logv1.Message{Subject: m.subject(), Value: value}})
	return err
}

// used returns what the team uses. It fails the test unless the admin API says that it has reached these limits, and nothing of other teams.
func (m *team) used(reached ...auth.Limit) *adminv1.QuotaAmounts {
	m.t.Helper()
	got := must(adminv1.NewQuotaServiceClient(m.grpc(0)).ListQuotas(m.t.Context(), &adminv1.ListQuotasRequest{Usage: true}))(m.t).Quotas
	if len(got) != 1 || got[0].Who != m.name || slices.ContainsFunc(reached, func(l auth.Limit) bool { return !slices.Contains(got[0].Reached, l.String()) }) {
		m.t.Fatalf("the quotas are %v, want that of %s, which has reached %s", got, m.name, reached)
	}
	return got[0].Used
}

// A flood of calls gets refusals. Other callers get none, whether the flood has no identity or that of a team.
func TestFloodsLeaveTheAdminRateToOthers(t *testing.T) {
	ca := NewCA(t)
	nodes := []*node.Node{StartSecure(t, ca)}
	stranger := &team{t: t, nodes: nodes, certs: t.TempDir()}
	ca.Write(stranger.certs, creds.CAFile, "CERTIFICATE", ca.Cert.Raw)
	admin := adminv1.NewNodeServiceClient((&team{t: t, nodes: nodes, certs: ca.Client("admin")}).grpc(0))
	for _, flooder := range []*team{stranger, newTeam(t, ca, nodes, auth.Amounts{auth.Streams: 1})} {
		ctx, stop := context.WithCancel(t.Context())
		var flood sync.WaitGroup
		flooded, overflow := context.WithTimeout(ctx, 2*time.Second) // a machine that is too slow for a flood makes the test weaker, not wrong
		for range 100 {
			c := adminv1.NewNodeServiceClient(flooder.grpc(0))
			flood.Go(func() {
				for ctx.Err() == nil {
					if _, err := c.GetNode(ctx, &adminv1.GetNodeRequest{}, grpc.WaitForReady(true)); status.Code(err) == codes.ResourceExhausted {
						overflow()
					}
				}
			})
		}
		<-flooded.Done()
		overflow()
		for call := range 20 {
			if _, err := admin.GetNode(ctx, &adminv1.GetNodeRequest{}); err != nil {
				t.Errorf("call %d of the administrator: %v", call, err)
			}
		}
		stop()
		flood.Wait()
	}
}
