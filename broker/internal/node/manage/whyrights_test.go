//go:build sim

package manage_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/diagnose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

func TestWhyShowsConsumersOnlyToReaders(t *testing.T) {
	t.Parallel()
	m := NewMatrix(t)
	AddRules(t, m.Node, Allow(NobodyKnown, auth.RightRead, "orders.eu"))
	records := logv1.NewLogServiceClient(m.Grpc(Administrator))
	for name, filter := range map[string]string{"billing": "orders.>", "europe": "orders.eu"} {
		ConsumeStream(t, records, &logv1.ConsumeStreamRequest{Filter: filter, Consumer: name})
	}
	ProduceTo(t, records, "orders.eu", "a")
	elapse(time.Second)
	for role, want := range map[Role][]string{Administrator: {"billing", "europe"}, NobodyKnown: {"europe"}, Publisher: nil} {
		why := adminv1.NewFindingServiceClient(m.Grpc(role))
		for _, target := range []string{"", "orders", "orders.eu"} {
			got, err := why.Examine(t.Context(), &adminv1.ExamineRequest{Target: target, WithState: true})
			if err != nil {
				t.Fatal(err)
			}
			text := got.String()
			for _, name := range []string{"billing", "europe"} {
				if strings.Contains(text, name) != slices.Contains(want, name) {
					t.Errorf("%s may see %v, and why %s says %s", role, want, target, text)
				}
			}
			if role == Publisher && (strings.Contains(text, "stream-unread") || !strings.Contains(text, "that you may see")) {
				t.Errorf("why %s tells a publisher that there are no consumers: %s", target, got.Report)
			}
		}
		got, err := why.Examine(t.Context(), &adminv1.ExamineRequest{Target: "secret.plan"})
		if strings.Contains(got.String(), "No stream that you may see") == (role == Administrator) {
			t.Errorf("%s asks about a secret subject: %v, %v", role, got, err)
		}
		_, err = why.Examine(t.Context(), &adminv1.ExamineRequest{Kind: diagnose.KindConsumer, Target: "billing"})
		if (status.Code(err) == codes.NotFound) == (role == Administrator) {
			t.Errorf("%s asks about billing: %v", role, err)
		}
	}
}

// A native consumer may have the name that a NATS consumer has within its stream.
func TestNATSDenialNamesItsConsumer(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	m := NewMatrixOf(t, ca, StartSecure(t, ca, ServeNATS))
	as := func(r Role) *NatsClient {
		c := ConnectNATS(t, m.Node, "", NatsTLS(t, ca.Client(string(r))))
		c.Expect("PONG")
		return c
	}
	as(Administrator).Ask("$JS.API.CONSUMER.CREATE.orders.billing", `{"config":{"durable_name":"billing","ack_policy":"explicit"}}`, new(any))
	shop := as(Publisher)
	shop.Ask("$JS.API.CONSUMER.INFO.orders.billing", "", new(any))
	shop.Say("PUB $JS.API.CONSUMER.MSG.NEXT.orders.billing " + shop.Inbox + " 0\r\n\r\n")
	shop.Violation("Publish")
	counted := make(map[string]uint64)
	for _, f := range m.Node.Failures.Recent() {
		counted[f.About.Consumer] += f.Total
	}
	if counted["orders.billing"] != 2 {
		t.Errorf("the refusals concern %v", counted)
	}
}
