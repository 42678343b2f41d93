package engine_test

import (
	"strings"
	"testing"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// A worker may go on only as long as it may publish the dead letters of its queue, with their keys.
func TestWorkerLosesItsDeadLetters(t *testing.T) {
	t.Parallel()
	for _, what := range []string{"the right is withdrawn", "a store captures the subject"} {
		ca := NewCA(t)
		n := StartSecure(t, ca)
		rules := AddRules(t, n, Allow("worker", auth.RightPublish, "dead.jobs"), Allow("worker", auth.RightRead, "jobs"))
		jobs := CreateOn(t, n, catalog.StreamSpec{Name: "jobs"})
		CreateOn(t, n, catalog.StreamSpec{Name: "dead"})
		p, err := DialTLS(t, n, creds.Client, ca.Client("worker"), creds.ProtocolClient)
		if err != nil {
			t.Fatal(err)
		}
		h := Hello()
		h.Features = wire.FeatureConsumers
		p.Send(h.AppendTo([]byte(wire.Magic), 0))
		p.Recv(wire.OpWelcome)
		config := wire.ConsumerConfig{Kind: wire.KindQueue, Filters: []string{"jobs"}, DeadLetter: "dead.jobs"}
		p.Send((&wire.Consume{Stream: jobs.ID, Consumer: "q", Member: "a", Config: config, MaxInFlight: 1, Session: Patience}).AppendTo(nil, p.Next()))
		p.Recv(wire.OpOK)
		if what == "the right is withdrawn" {
			RemoveRules(t, n, rules[:1])
		} else {
			if _, err := Operator(n).DeleteStream(t.Context(), "dead", false); err != nil {
				t.Fatal(err)
			}
			CreateOn(t, n, catalog.StreamSpec{Name: "dead", KeepLatest: 1})
		}
		if e := p.RecvError(wire.CodeDenied); strings.Contains(e.Message, "KV bucket") != strings.Contains(what, "store") {
			t.Errorf("%s: %v", what, &e)
		}
	}
}
