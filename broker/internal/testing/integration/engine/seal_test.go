package engine_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestSealedStreamTakesNothing(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	st := CreateOn(t, n, catalog.StreamSpec{Name: "a"})
	p := Connect(t, n)
	corr, _ := p.Open(p.StreamOf("a"), wire.Open{})
	if _, err := Operator(n).UpdateStream(t.Context(), "a", catalog.StreamUpdate{Seal: true}, false); err != nil {
		t.Fatal(err)
	}
	batch := Batch(t, 0, Message{Subject: "a", Value: "v"})
	p.Send(wire.AppendPublish(nil, corr, batch))
	if e := p.RecvError(wire.CodeUnsupported); e.Retriable() {
		t.Errorf("a publisher is told %+v", e)
	}
	if err := n.Engine.Forward(t.Context(), "a", nil, batch, nil); err == nil {
		t.Error("a dead letter was stored")
	}
	run := wire.Run{Time: 1, Batches: batch}
	if _, err := Operator(n).Restore(t.Context(), api.Restore{Stream: st.ID, Runs: run.AppendTo(nil)}); !errors.Is(err, catalog.ErrSealed) {
		t.Errorf("restore: %v", err)
	}
}

// A client with all rights to the subjects that are left has none to the records of a subject that was removed.
func TestRemovedSubjectKeepsItsRights(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	n := StartSecure(t, ca)
	AddRules(t, n, Allow("team", auth.RightAdmin, "open"), Allow("team", auth.RightRead, "open"), Allow("writer", auth.RightPublish, ">"))
	st := CreateOn(t, n, catalog.StreamSpec{Name: "a", Subjects: []string{"open", "secret"}})
	writer := ConnectTLS(t, n, ca.Client("writer"))
	writer.Fill(writer.StreamOf("open"), 0, []Message{{Subject: "secret", Value: "old"}}, []Message{{Subject: "open", Value: "v"}})
	if _, err := Operator(n).UpdateStream(t.Context(), "a", catalog.StreamUpdate{RemoveSubjects: true, Subjects: []string{"open"}}, false); err != nil {
		t.Fatal(err)
	}
	team, first := ConnectTLS(t, n, ca.Client("team")), wire.Start{From: wire.FromFirst}
	if got := team.Receive(team.Subscribe(wire.Subscribe{Filter: "open", Start: first, Credit: 1 << 20}), 1); got[0].Offset != 1 {
		t.Errorf("a subscription gets %v", got)
	}
	if code := team.Ask(&wire.Fetch{Stream: st.ID, Start: first, MaxBytes: 1 << 20}); code != wire.CodeDenied {
		t.Errorf("fetch without a filter: %v", code)
	}
	if code := team.Ask(&wire.DeleteStream{Name: "a"}); code != wire.CodeDenied {
		t.Errorf("delete: %v", code)
	}
}

func TestClientFollowsRemovedSubject(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 2)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "a", Subjects: []string{"a", "b"}, Replicas: 1})
	other := nodes[0]
	if LeaderOf(t, nodes, st) == other {
		other = nodes[1]
	}
	connect := func() *client.Client {
		c, err := client.Connect(t.Context(), other.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	c := connect()
	publish := func(subject, stream string, offset uint64) {
		t.Helper()
		if ack, err := c.Publish(Short(t), client.Message{Subject: subject}); err != nil || ack.Stream != stream || ack.Offset != offset {
			t.Fatalf("%s: %+v, %v", subject, ack, err)
		}
	}
	publish("b", "a", 0)
	if _, err := Operator(other).UpdateStream(t.Context(), "a", catalog.StreamUpdate{RemoveSubjects: true, Subjects: []string{"a"}}, false); err != nil {
		t.Fatal(err)
	}
	sub, err := connect().Subscribe(t.Context(), "b", client.FromFirst()) // at a node without a replica
	if err != nil {
		t.Fatal(err)
	}
	var first string
	for r, err := range sub.All(Short(t)) {
		first = fmt.Sprint(r.Stream, r.Offset, err)
		break
	}
	if first != "a0 <nil>" {
		t.Fatalf("the old record: %q", first)
	}
	CreateOn(t, other, catalog.StreamSpec{Name: "b", Replicas: 1})
	publish("b", "b", 0)
	publish("a", "a", 1)
}
