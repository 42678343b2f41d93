package consume_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/admin"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/backup/saved"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/consumers"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestAddedFilterNeedsThePermissionOfAllMembers(t *testing.T) {
	s := startTeams(t)
	team := s.client("team")
	guest, err := s.client("guest").Queue(Short(t), "workers", "jobs.public")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.join(team, "workers", "jobs.public", client.MoreFilters("jobs.secret")); !errors.Is(err, client.ErrConsumerExists) {
		t.Fatalf("adding a filter: %v", err)
	}

	// The leader checks too, because a member can join after the survey.
	PutConsumer(t, s.node, s.jobs.ID, "workers", wire.ConsumerConfig{Kind: wire.KindQueue, Filters: []string{"jobs.public", "jobs.secret"}})
	if _, err := team.Publish(Short(t), client.Message{Subject: "jobs.secret"}); err != nil {
		t.Fatal(err)
	}
	if got, err := guest.Fetch(Short(t), 1, Patience); len(got) > 0 || !errors.Is(err, client.ErrDenied) {
		t.Errorf("the guest gets %v, %v", got, err)
	}
}

// The consumer gets a wider filter after the admin API has found it.
func TestCatalogChangesOnlyWhatIsAuthorized(t *testing.T) {
	s := startTeams(t)
	PutConsumer(t, s.node, s.jobs.ID, "billing", Positions("jobs.>"))
	remove := api.ConsumerChange{Name: "billing", ID: s.node.Catalog.State().Consumers.Named("billing")[0].ID, Remove: true}
	denied := consume.Applicant{May: func(auth.Action, string, ...string) error { return auth.ErrDenied }}
	if _, err := s.node.Definer.Change(t.Context(), &remove, denied); !errors.Is(err, auth.ErrDenied) {
		t.Error(err)
	}
}

// Each of the consumers has the id of a stream, and the guest may not see the last of these.
func TestRemovalByIDNeedsNoOtherPermission(t *testing.T) {
	s := startTeams(t)
	hidden := CreateOn(t, s.node, catalog.StreamSpec{Name: "hidden"})
	for i := range hidden.ID {
		PutConsumer(t, s.node, s.jobs.ID, fmt.Sprint("c", i+1), Positions("jobs.public"))
	}
	request := &adminv1.DeleteStreamConsumerRequest{Consumer: fmt.Sprint("c", hidden.ID), ConsumerId: hidden.ID}
	if _, err := adminv1.NewConsumerServiceClient(s.grpc("guest")).DeleteStreamConsumer(Short(t), request); err != nil {
		t.Error(err)
	}
}

func TestJoinWithoutAStreamNeedsPermissions(t *testing.T) {
	s := startTeams(t)
	AddRules(t, s.node, Allow("guest", auth.RightRead, "later.public"))
	if _, err := s.join(s.client("team"), "workers", "later.public", client.MoreFilters("later.secret")); err != nil {
		t.Fatal(err)
	}
	guest := s.client("guest")
	if _, err := s.join(guest, "workers", "later.public", client.MaxDeliveries(1)); !errors.Is(err, client.ErrDenied) {
		t.Errorf("joining a wider queue: %v", err)
	}
	if _, err := s.join(guest, "own", "later.public", client.DeadLetter("dead.secret")); !errors.Is(err, client.ErrDenied) {
		t.Errorf("with another team's dead-letter subject: %v", err)
	}
}

// The catalog is an older copy, which lacks the consumer.
func TestConsumerSurvivesAnOlderCatalog(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	st := CreateOn(t, n, catalog.StreamSpec{Name: "jobs"})
	Publish(t, n, st, Values("jobs", 5, "%d")...)
	lost := consumers.Bind{Definition: 7, Revision: 8, Name: "workers", Config: queueOf("jobs"), Offset: 3}
	lost.Config.MaxDeliveries = 9
	a := consume.Of(ReplicaOn(t, n, st))
	if err := a.Command(func(c *consumers.Commands) { c.Bind(&lost) }); err != nil {
		t.Fatal(err)
	}
	a.Changed("workers")
	Eventually(t, "the consumer has a new ID", func() bool { return a.View("workers").Definition > lost.Revision })
	if got := n.Catalog.State().Consumers.Named("workers"); len(got) != 1 || got[0].Config.MaxDeliveries != 9 || a.View("workers").Definition != got[0].ID {
		t.Errorf("the catalog has %v", got)
	}
	if floor := a.States("workers")[0].Floor; floor != 3 {
		t.Errorf("the queue continues at %d", floor)
	}
}

func TestStoppedConsumerIsToldOfLossInANewStream(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	PutConsumer(t, n, CreateOn(t, n, catalog.StreamSpec{Name: "eu"}).ID, "billing", Positions("*"))
	us := CreateOn(t, n, catalog.StreamSpec{Name: "us"})
	Publish(t, n, us, Values("us", 5, "%d")...)
	DeleteBelow(t, n, us.ID, 5)
	Eventually(t, "the records are deleted", func() bool { return ReplicaOn(t, n, us).Start() == 5 })
	Publish(t, n, us, Values("us", 1, "%d")...)
	ctx, c := goClient(t, n)
	member, err := c.Consumer(ctx, "billing", "*")
	if err != nil {
		t.Fatal(err)
	}
	for r, err := range member.All(ctx) {
		if !errors.Is(err, client.ErrOffsetRange) {
			t.Errorf("the member first gets offset %d, %v", r.Offset, err)
		}
		break
	}
}

func TestOnlyTheFirstJoinWritesToTheCatalog(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	st := CreateOn(t, n, catalog.StreamSpec{Name: "jobs", Partitions: 8})
	ctx, c := goClient(t, n)
	for range 2 {
		Publish(t, n, st, Values("jobs", 1, "%d")...)
		q := joinWorkers(t, c, client.MaxDeliveries(3), client.JoinAll())
		fetchJobs(t, q, 1)[0].Ack()
		if err := q.Close(); err != nil {
			t.Fatal(err)
		}
	}
	a := admin.New(c)
	defer a.Close()
	if lag, err := a.ConsumerLag(ctx, "workers"); err != nil || lag.Records != 0 || n.Catalog.State().Consumers.Last != 1 {
		t.Errorf("lag %d, %v, after %d changes", lag.Records, err, n.Catalog.State().Consumers.Last)
	}
}

func TestConsumerLosesNothingBeforeTheStartOfAMirror(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	source := CreateOn(t, n, catalog.StreamSpec{Name: "source"})
	PutConsumer(t, n, source.ID, "billing", Positions("*"))
	var b wire.Builder
	b.Reset(nil, wire.MaxBatch)
	for range 60 {
		if err := b.Append("batch", nil, nil, nil, 0); err != nil {
			t.Fatal(err)
		}
	}
	run := wire.Run{Epoch: 1, Time: 1767225600000, Batches: b.Finish(0, false)}
	for name, first := range map[string]api.Restore{"empty": {End: 50}, "batch": {Runs: run.AppendTo(nil)}} {
		st := CreateOn(t, n, catalog.StreamSpec{Name: name, Mirror: &catalog.Mirror{Source: "127.0.0.1:7420"}})
		first.Stream, first.Start = st.ID, 50
		if _, err := Operator(n).Restore(t.Context(), first); err != nil {
			t.Fatal(err)
		}
		if got := stateOf(n, st.ID, "billing"); got.Start != 50 || got.Lost != 0 {
			t.Errorf("%s: the mirror starts at %d, and the consumer has lost %d records", name, got.Start, got.Lost)
		}
	}
}

// restoring creates a stream that is being restored, with the consumer "w" at offset 5. The result ends the restore, and
// returns that consumer.
func restoring(t *testing.T, n *node.Node, name string, config wire.ConsumerConfig) (end func() consume.State) {
	st := CreateOn(t, n, catalog.StreamSpec{Name: name, Restoring: true})
	_, err := Operator(n).Restore(t.Context(), api.Restore{Stream: st.ID, End: 9})
	if c := (saved.Consumer{Name: "w", Config: config, Floor: 5}); err == nil {
		_, err = Operator(n).RestoreConsumer(t.Context(), st.ID, 0, c.Encode())
	}
	if err != nil {
		t.Fatal(err)
	}
	return func() consume.State {
		if _, err := Operator(n).UpdateStream(t.Context(), name, catalog.StreamUpdate{Restored: true}, false); err != nil {
			t.Fatal(err)
		}
		Eventually(t, "the catalog has the consumer", func() bool { return stateOf(n, st.ID, "w").Definition != 0 })
		return stateOf(n, st.ID, "w")
	}
}

func TestRestoredOffsetsMustFitTheConsumer(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	PutConsumer(t, n, CreateOn(t, n, catalog.StreamSpec{Name: "live"}).ID, "w", Positions("*.x"))
	for name, x := range map[string]struct {
		saved wire.ConsumerConfig
		want  uint64
	}{"same": {Positions("*.x"), 5}, "wider": {Positions(">"), 5}, "other": {Positions("*.y"), 0}, "queue": {queueOf("*.x"), 0}} {
		if got := restoring(t, n, name, x.saved)(); got.Floor != x.want || got.Config.Filters[0] != "*.x" {
			t.Errorf("%s: the consumer reads %q from %d, want %d", name, got.Config.Filters, got.Floor, x.want)
		}
	}
}

func TestRestoredOffsetsLackOnlyAnAddedFilter(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	live := CreateOn(t, n, catalog.StreamSpec{Name: "live"}).ID
	reading := func(filters ...string) wire.ConsumerConfig {
		return wire.ConsumerConfig{Kind: wire.KindPositions, Filters: filters}
	}
	PutConsumer(t, n, live, "w", reading("*.x", "*.y"))
	PutConsumer(t, n, live, "w", reading("*.x", "*.y", "*.z"))
	if own, other := restoring(t, n, "a", reading("*.x", "*.y"))(), restoring(t, n, "b", reading("*.x"))(); own.Floor != 5 || other.Floor != 0 {
		t.Errorf("its own backup continues at %d, and that of an earlier consumer at %d", own.Floor, other.Floor)
	}
}

func TestImportDoesNotDependOnTheOrderOfStreams(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	endA, endB := restoring(t, n, "a", Positions("*.x")), restoring(t, n, "b", Positions("b.y"))
	if a, b := endA(), endB(); a.Floor != 5 || b.Floor != 5 || a.Config.Filters[0] != "*.x" || b.Config.Filters[0] != "b.y" {
		t.Errorf("a has %q at %d, and b %q at %d", a.Config.Filters, a.Floor, b.Config.Filters, b.Floor)
	}
}

func TestBackupHasTheOffsetsOfARemovedFilter(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	b := restoring(t, n, "b", Positions("*.x"))().StreamID
	PutConsumer(t, n, b, "w", Positions("a.x"))
	page, err := Operator(n).SavePartition(t.Context(), b, 0, "")
	if err != nil || len(page.Consumers) != 1 {
		t.Fatal(page, err)
	}
	if c, err := saved.Decode(page.Consumers[0]); err != nil || c.Floor != 5 || c.Config.Filters[0] != "*.x" {
		t.Errorf("%+v, %v", c, err)
	}
}

// The filter in stream a may be the older or the newer one, so no restore may narrow it.
func TestRestoreOfOneStreamAfterTheOther(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	a := restoring(t, n, "a", Positions("*.>"))().StreamID
	if b := restoring(t, n, "b", Positions("b.y"))(); b.Floor != 5 || b.Config.Filters[0] != "b.y" {
		t.Errorf("b has %q at %d", b.Config.Filters, b.Floor)
	}
	later := CreateOn(t, n, catalog.StreamSpec{Name: "later"})
	if got := stateOf(n, a, "w"); got.Floor != 5 || n.Catalog.State().Consumers.Reading("w", later.ForConsumers()) == nil {
		t.Errorf("a has %q at %d, or the consumer does not read a new stream", got.Config.Filters, got.Floor)
	}
}

func TestProvisionalConsumerYieldsToABackup(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	q := &wire.Consume{Consumer: "w", Member: "m", Config: Positions("b.x")}
	if _, _, err := n.Definer.DeclareWaiting(t.Context(), q, Operator(n).Applicant()); err != nil {
		t.Fatal(err)
	}
	if b := restoring(t, n, "b", Positions("b.>"))(); b.Floor != 5 || b.Config.Filters[0] != "b.>" {
		t.Errorf("b has %q at %d", b.Config.Filters, b.Floor)
	}
}

// The backup of stream b is older than the filter of the consumer.
func TestRestoreChangesNoConsumerInUse(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	restoring(t, n, "a", Positions("*.>"))()
	ctx, c := goClient(t, n)
	member, err := c.Consumer(ctx, "w", "*.>")
	if err != nil {
		t.Fatal(err)
	}
	defer member.Close()
	restoring(t, n, "b", Positions("b.y"))()
	if got := n.Catalog.State().Consumers.Named("w"); len(got) != 1 || !slices.Equal(got[0].Config.Filters, []string{"*.>"}) {
		t.Errorf("%d consumers, the first is %+v", len(got), got[0])
	}
}
