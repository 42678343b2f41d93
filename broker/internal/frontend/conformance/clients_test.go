//go:build sim || faults

package conformance_test

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/broker/internal/base/roster"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// clients returns the connections of the user in the whole cluster.
func (c *cell) clients() []*adminv1.Client {
	var got *adminv1.ListClientsResponse
	Eventually(c.t, "all nodes answer", func() bool {
		var err error
		if got, err = c.admin.ListClients(c.ctx, &adminv1.ListClientsRequest{User: cmp.Or(c.user.name, c.name)}); err != nil {
			c.t.Fatal(err)
		}
		return len(got.Unlisted) == 0
	})
	return got.Clients
}

// listedAs returns the door under which the user is listed; empty if it is no client.
func (c *cell) listedAs() string {
	if c.op == restore { // a call of the admin API
		return ""
	}
	return map[door]string{nativeDoor: roster.Native, framesDoor: roster.Native, grpcDoor: roster.GRPC, natsDoor: roster.NATS, kafkaDoor: roster.Kafka,
		httpDoor: roster.HTTP}[c.door]
}

// The user is connected to a node that does not lead the stream, so most records pass two nodes and a client inside one of them.
func countsOnce(c *cell) {
	c.build()
	term := c.term()
	c.succeeds()
	all := c.clients()
	if (len(all) == 0) != (c.listedAs() == "") {
		c.t.Fatalf("the list has %v", all)
	}
	var published, delivered uint64
	var uses []*adminv1.ClientUse
	for _, one := range all {
		if one.Door != c.listedAs() || one.Method != "certificate" || !strings.HasPrefix(one.Address, "127.0.0.1:") ||
			(one.Published.Records > 0) != (one.Published.Bytes > 0) || (one.Read.Records > 0) != (one.Read.Bytes > 0) {
			c.t.Errorf("the list has %v", one)
		}
		published, delivered = published+one.Published.Records, delivered+one.Read.Records
		got, _ := c.admin.GetClient(c.ctx, &adminv1.GetClientRequest{ClientId: one.Id})
		uses = append(uses, got.GetClient().GetUses()...)
	}
	if len(all) == 0 || c.repeats > 0 || c.term() != term { // after an election, clients send and get records again
		return
	}
	var ok bool
	switch c.op {
	case publish, put: // the Go client reads a key before it changes it
		ok = published == 1 && (delivered == 0 || c.op == put && c.door == nativeDoor) && c.hasUsed(uses, roster.Publish)
	case read, consume:
		ok = published == 0 && delivered == 3 && (c.hasUsed(uses, roster.Subscribe, roster.Consume) || c.door == kafkaDoor && c.hasUsed(uses, roster.Fetch))
	default: // a fetch may also return the record after the target, and the node does not note what NATS gets
		ok = published == 0 && (delivered == 1 || delivered == 2) && (c.door == natsDoor || c.hasUsed(uses, roster.Fetch))
	}
	if !ok {
		c.t.Errorf("the user has published %d records, read %d, and used %v", published, delivered, uses)
	}
}

func (c *cell) hasUsed(uses []*adminv1.ClientUse, kinds ...string) bool {
	return slices.ContainsFunc(uses, func(u *adminv1.ClientUse) bool {
		return slices.Contains(kinds, u.Kind) && (u.Stream == c.name || u.Subject == c.filter()) && (u.Kind == roster.Consume) == (u.Consumer != "")
	})
}

// The old connections leave the list, and the user can go on. The clients of Go and gRPC connect again by themselves.
func goesOnAfterDisconnect(c *cell) {
	c.build()
	c.succeeds()
	got, err := c.admin.DisconnectClients(c.ctx, &adminv1.DisconnectClientsRequest{User: c.name})
	if err != nil || len(got.Unlisted) == 0 && (got.Count == 0) != (c.listedAs() == "") {
		c.t.Fatal(got, err)
	}
	for _, one := range c.clients() {
		if slices.ContainsFunc(got.Clients, func(gone *adminv1.Client) bool { return gone.Id == one.Id }) {
			c.t.Errorf("the list still has %v", one)
		}
	}
	if c.door == natsDoor || c.door == framesDoor {
		c.use = c.door.connect(c.user, c.way)
	}
	Eventually(c.t, "the user goes on", func() bool {
		_, err := c.do()
		return err == nil
	})
}

// whyHasRefusal checks that `tidewire why` tells the administrator why the user was refused, after the user has gone. The user
// learns only of its own refusals, without their reasons.
func (c *cell) whyHasRefusal() {
	refusals := func(asking *rpc) []*adminv1.Finding {
		got, err := asking.Examine(c.ctx, new(adminv1.ExamineRequest))
		c.must(nil, err)
		return slices.DeleteFunc(got.Report.Findings, func(f *adminv1.Finding) bool { return f.Kind != "client-refused" })
	}
	c.must(failure(c.admin.DisconnectClients(c.ctx, &adminv1.DisconnectClientsRequest{User: c.name})))
	Eventually(c.t, "why has the refusal", func() bool {
		return slices.ContainsFunc(refusals(c.admin), func(f *adminv1.Finding) bool {
			return strings.Contains(f.What, "at 127.0.0.1 (user "+c.name+")") && strings.Contains(f.Why, c.name+" may not")
		})
	})
	for _, f := range refusals(dialGRPC(c.user)) {
		if !strings.Contains(f.What, "(user "+c.name+")") || f.Why != "" {
			c.t.Errorf("a user who may not see clients gets %v", f)
		}
	}
}

// countsRefusal checks that a refused publish or read counts under the user's protocol, and not again in a gateway.
func (c *cell) countsRefusal() {
	if c.listedAs() == "" || !slices.Contains([]any{publish, put, read, consume}, any(c.op)) {
		return
	}
	counted := map[string]bool{}
	for _, n := range c.site.nodes {
		for _, f := range n.Failures.Recent() {
			if f.User == c.name && f.Reason == "DENIED" {
				counted[f.Protocol] = true
				c.isNamedBy(f.About)
			}
		}
	}
	if len(counted) != 1 || !counted[c.listedAs()] {
		c.t.Errorf("the refusal counts for %v", counted)
	}
}
