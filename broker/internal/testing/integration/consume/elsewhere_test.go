package consume_test

import (
	"errors"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/consume"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// A program always asks to begin with the next record. That holds only for the streams that existed when the queue got its filter.
func TestStartIsNotForLaterStreams(t *testing.T) {
	s := startTeams(t)
	team := s.client("team")
	publish := func(st *catalog.Stream) {
		if _, err := team.Publish(Short(t), client.Message{Subject: st.Name + ".new"}); err != nil {
			t.Fatal(err)
		}
	}
	filter := "jobs.new"
	beginsAt := func(st *catalog.Stream, want uint64) {
		t.Helper()
		a, q := consume.Of(ReplicaOn(t, s.node, st)), &wire.Consume{Consumer: "wide", Config: queueOf(filter), Start: wire.Start{From: wire.FromNext}}
		if _, err := a.Configure(t.Context(), q, consume.Applicant{May: Operator(s.node).MayIndirectly}); err != nil {
			t.Fatal(err)
		}
		if got := a.States("wide")[0].Floor; got != want {
			t.Errorf("in stream %s the queue begins at %d, want %d", st.Name, got, want)
		}
	}
	publish(s.jobs)
	publish(s.dead)
	beginsAt(s.jobs, 1)
	filter = "*.new"
	beginsAt(s.jobs, 1)
	later := CreateOn(t, s.node, catalog.StreamSpec{Name: "later"})
	publish(later)
	beginsAt(s.dead, 1)
	beginsAt(later, 0)

	last := CreateOn(t, s.node, catalog.StreamSpec{Name: "last"})
	publish(last)
	for _, st := range []*catalog.Stream{s.jobs, s.dead, later} {
		ReplicaOn(t, s.node, st).Raft.Close()
	}
	beginsAt(last, 0)
}

// Two streams have a queue with the same name. The filter of one must not come to match the other stream.
func TestNewSubjectUnitesNoConsumers(t *testing.T) {
	s := startTeams(t)
	for _, name := range []string{"a", "b"} {
		st := CreateOn(t, s.node, catalog.StreamSpec{Name: name, Subjects: []string{name + ".x"}})
		PutConsumer(t, s.node, st.ID, "workers", queueOf(name+".>"))
	}
	for subject, refused := range map[string]bool{"a.y": true, "b.y": false, "c": false} {
		_, err := Operator(s.node).UpdateStream(t.Context(), "b", catalog.StreamUpdate{Subjects: []string{"b.x", subject}}, true)
		if (err != nil) != refused || refused && !errors.Is(err, &wire.Error{Code: wire.CodeConsumerExists}) {
			t.Errorf("stream b gets %s: %v", subject, err)
		}
	}
	got, err := adminv1.NewConsumerServiceClient(s.grpc("team")).GetConsumer(Short(t), &adminv1.GetConsumerRequest{Consumer: "workers", Stream: "b"})
	if err != nil || !slices.Equal(got.Consumer.Filters, []string{"b.>"}) {
		t.Errorf("a mirror of stream b sees %v, %v", got, err)
	}
}
