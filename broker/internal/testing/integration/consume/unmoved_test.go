package consume_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/admin"
	"github.com/tidewire/tidewire/internal/backup/saved"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/internal/consumers"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// stopped is a node with the stream "orders", whose consumers do not run. Its methods concern partition 1.
type stopped struct {
	*testing.T
	ctx    context.Context
	node   *node.Node
	client *client.Client
	admin  *admin.Admin
	stream *catalog.Stream
}

func startStopped(t *testing.T, dir string, partitions uint32, change ...func(*env.Config)) *stopped {
	return stoppedAt(t, StartNode(t, dir, change...), partitions)
}

func stoppedAt(t *testing.T, n *node.Node, partitions uint32) *stopped {
	s := &stopped{T: t, node: n}
	s.ctx, s.client = goClient(t, s.node)
	s.admin = admin.New(s.client)
	t.Cleanup(func() { _ = s.admin.Close() })
	s.stream = s.node.Catalog.State().Stream("orders")
	if s.stream == nil {
		s.stream = CreateOn(t, s.node, catalog.StreamSpec{Name: "orders", Partitions: partitions})
	}
	return s
}

func (s *stopped) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *stopped) create(name string, filters ...string) {
	s.Helper()
	s.must(s.admin.CreateConsumer(s.ctx, admin.Consumer{Name: name, Filters: filters}))
}

// createMany adds consumers to the catalog in one change, without any check.
func (s *stopped) createMany(count int, filter string) {
	s.Helper()
	var c definitions.Change
	for i := range count {
		one := &definitions.Consumer{Config: Positions(filter)}
		c.Edits = append(c.Edits, definitions.Edit{Name: fmt.Sprint("device-", i), Put: []*definitions.Consumer{one}})
	}
	s.must(s.node.Catalog.ChangeConsumers(s.ctx, &c))
}

func (s *stopped) partition() *consume.Partition {
	return consume.Of(s.node.Replicas.Partitions.All()[replica.Key{Stream: s.stream.ID, Number: 1}])
}

func (s *stopped) publish(count int) {
	p := Connect(s, s.node)
	corr := p.Next()
	p.Send((&wire.Open{Stream: s.stream.ID, Partition: 1, MapVersion: s.stream.MapVersion}).AppendTo(nil, corr))
	p.Recv(wire.OpOpened)
	p.Send(wire.AppendPublish(nil, corr, Batch(s, 0, Values("orders.new", count, "%d")...)))
	p.Recv(wire.OpAck)
}

func (s *stopped) deleteBelow(offset storage.Offset) {
	s.Helper()
	p := s.partition()
	p.CountLost(p.Replica().Raft.LocalStart(), offset)
	s.must(p.Replica().Raft.DeleteBelow(offset))
}

// stored returns the replicated state of the consumers.
func (s *stopped) stored() (state consumers.State) {
	s.Helper()
	s.must(s.partition().AwaitCatalog(s.ctx, ""))
	s.must(state.Restore(s.partition().Snapshot()))
	return state
}

func (s *stopped) wantStored(want ...string) {
	s.Helper()
	state := s.stored()
	if got := slices.Sorted(state.Names()); !slices.Equal(got, want) {
		s.Errorf("the partition stores %q, want %q", got, want)
	}
}

// show returns what `consumer show` says of the partition.
func (s *stopped) show(name string) *adminv1.ConsumerPartition {
	s.Helper()
	service := adminv1.NewConsumerServiceClient(Administer(s, s.node).Conn)
	got, err := service.GetConsumer(s.ctx, &adminv1.GetConsumerRequest{Consumer: name})
	s.must(err)
	for _, p := range got.Consumer.PartitionStates {
		if p.Stream == "orders" && p.Partition == 1 {
			return p
		}
	}
	s.Fatalf("consumer %s lacks the partition: %v", name, got)
	return nil
}

func (s *stopped) want(name string, position, lag, lost uint64) {
	s.Helper()
	if p := s.show(name); p.Position != position || p.Lag.Records != lag || p.Lost != lost {
		s.Errorf("%s is at %d with a lag of %d and has lost %d, want %d, %d and %d",
			name, p.Position, p.Lag.Records, p.Lost, position, lag, lost)
	}
}

// Each consumer loses what retention deletes after it has begun to read the stream, and no more.
func TestUnmovedConsumersKeepTheirLosses(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := startStopped(t, dir, 2)
	CreateOn(t, s.node, catalog.StreamSpec{Name: "other"})
	s.publish(20)
	s.create("early", "orders.>")
	s.create("rare", "orders.rare")
	s.create("widened", "other")
	s.create("captured", "other", "refunds")
	s.deleteBelow(5)
	s.want("rare", 0, 0, 0)

	s.create("late", "orders.>")
	s.must(s.admin.UpdateConsumer(s.ctx, admin.Consumer{Name: "widened", Filters: []string{"other", "orders.>"}}))
	update := catalog.StreamUpdate{Subjects: []string{"orders", "orders.>", "refunds"}}
	_, err := Operator(s.node).UpdateStream(s.ctx, "orders", update, false)
	s.must(err)
	s.want("captured", 5, 0, 0)
	s.deleteBelow(8)
	s.must(s.admin.PauseConsumer(s.ctx, "early"))
	s.must(s.admin.UpdateConsumer(s.ctx, admin.Consumer{Name: "early", Filters: []string{"other", "orders.>"}}))
	s.create("last", "orders.>")
	check := func() {
		s.want("early", 0, 12, 8)
		s.want("late", 5, 12, 3)
		s.want("widened", 5, 12, 3)
		s.want("last", 8, 12, 0)
		if s.show("early").PausedUntil == nil || s.show("late").PausedUntil != nil {
			t.Error("the wrong consumer is paused")
		}
		s.wantStored()
	}
	check()
	StopNode(t, s.node)
	s = startStopped(t, dir, 2)
	check()

	offset, told := finishOne(s.ctx, t, s.client, wire.KindPositions, "orders.>")
	if offset != 8 || len(told) != 0 {
		t.Errorf("a new consumer gets offset %d, and is told %q", offset, told)
	}
	member, err := s.client.Consumer(s.ctx, "late", "orders.>")
	s.must(err)
	for r, err := range member.All(s.ctx) {
		if !errors.Is(err, client.ErrOffsetRange) || !strings.Contains(err.Error(), "offsets 5 to 7 ") {
			t.Errorf("the member first gets offset %d, %v", r.Offset, err)
		}
		break
	}
	s.wantStored("billing", "late")
}

func TestUnmovedConsumerKeepsItsLossAfterOlderCatalog(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	catalogDir := filepath.Join(dir, "catalog")
	older := filepath.Join(t.TempDir(), "catalog")
	s := startStopped(t, dir, 2)
	StopNode(t, s.node)
	s.must(os.CopyFS(older, os.DirFS(catalogDir)))

	s = startStopped(t, dir, 2)
	s.publish(20)
	s.create("early", "orders.>")
	s.deleteBelow(5)
	s.create("late", "orders.>")
	s.deleteBelow(8)
	StopNode(t, s.node)
	s.must(os.RemoveAll(catalogDir))
	s.must(os.Rename(older, catalogDir))

	s = startStopped(t, dir, 2)
	Eventually(t, "the catalog has the consumers again", func() bool {
		table := s.node.Catalog.State().Consumers
		return table.Named("early") != nil && table.Named("late") != nil
	})
	s.want("early", 0, 12, 8)
	s.want("late", 5, 12, 3)
}

func TestUnusedStartsAreForgotten(t *testing.T) {
	t.Parallel()
	s := startStopped(t, t.TempDir(), 2)
	s.publish(20)
	s.create("stays", "orders.>")
	s.deleteBelow(1)
	for i := range storage.Offset(5) {
		s.create("passing", "orders.>")
		s.deleteBelow(2 + i)
		s.must(s.admin.DeleteConsumer(s.ctx, "passing"))
	}
	if state := s.stored(); len(state.Starts()) != 2 {
		t.Errorf("the partition has the starts %v", state.Starts())
	}
	s.want("stays", 0, 14, 6)
}

func TestMovesOfUnmovedConsumers(t *testing.T) {
	t.Parallel()
	s := startStopped(t, t.TempDir(), 2)
	s.must(s.admin.CreateConsumer(s.ctx, admin.Consumer{Name: "first", Filters: []string{"orders.>"}, FromNext: true}))
	s.wantStored() // the partition is empty, so the next record is its first
	s.publish(20)
	s.must(s.admin.CreateConsumer(s.ctx, admin.Consumer{Name: "next", Filters: []string{"orders.>"}, FromNext: true}))
	s.create("one", "orders.>")
	s.deleteBelow(5)
	s.want("first", 0, 15, 5)
	s.want("next", 20, 0, 0)

	service := adminv1.NewConsumerServiceClient(Administer(t, s.node).Conn)
	seek := func(r *adminv1.SeekConsumerRequest) (skipped uint64) {
		got, err := service.SeekConsumer(s.ctx, r)
		s.must(err)
		for _, one := range got.Seeks {
			skipped += one.Skipped
		}
		return skipped
	}
	toEnd := &adminv1.SeekConsumerRequest{Consumer: "first", To: &adminv1.SeekConsumerRequest_Next{Next: true}, ValidateOnly: true}
	if skipped := seek(toEnd); skipped != 15 {
		t.Errorf("the preview skips %d records", skipped)
	}
	s.wantStored("next")
	toEnd.ValidateOnly = false
	seek(toEnd)
	s.want("first", 20, 0, 5)
	seek(&adminv1.SeekConsumerRequest{Consumer: "one", Stream: "orders", Partition: new(uint32(1)), To: &adminv1.SeekConsumerRequest_Offset{Offset: 9}})
	s.want("one", 9, 11, 5)
	s.wantStored("first", "next", "one")
}

// The sources of Forward rely on the ID.
func TestJoinedConsumerStaysStored(t *testing.T) {
	t.Parallel()
	s := startStopped(t, t.TempDir(), 2)
	s.create("billing", "orders.>")
	p := ConnectConsumer(t, s.node)
	p.Consume(p.StreamOf("orders"), 1, "billing", "a", Positions("orders.>"))
	before := s.stored()
	s.must(p.Conn.Close())
	s.must(s.admin.PauseConsumer(s.ctx, "billing"))
	if after := s.stored(); after.Consumer("billing") == nil || after.Consumer("billing").ID != before.Consumer("billing").ID {
		t.Errorf("the state was %v, and is %v", before.Consumer("billing"), after.Consumer("billing"))
	}
}

func TestKafkaClientUsesUnmovedConsumer(t *testing.T) {
	t.Parallel()
	s := startStopped(t, t.TempDir(), 2)
	s.publish(20)
	s.deleteBelow(3)
	s.create("billing", "orders", "orders.>")
	s.create("other", "orders.>")
	s.deleteBelow(5)
	who := Operator(s.node).Applicant()
	at := func(next uint64) []*consume.Offset {
		return []*consume.Offset{{Stream: s.stream, Partition: 1, Next: next}}
	}
	fetched := at(0)
	s.node.Consumers.FetchOffsets(s.ctx, "billing", fetched, who)
	if o := fetched[0]; o.Err != nil || !o.Found || o.Next != 3 {
		t.Errorf("fetched %+v", o)
	}
	s.wantStored()

	committed := at(12)
	s.node.Consumers.CommitOffsets(s.ctx, "billing", consume.Generation{Alone: true}, committed, who, nil)
	s.must(committed[0].Err)
	s.want("billing", 12, 8, 2)

	removed := at(0)
	s.node.Consumers.RemoveOffsets(s.ctx, "billing", consume.Generation{Alone: true}, removed, who)
	s.must(removed[0].Err)
	s.want("billing", 5, 15, 0)
}

// saved returns the floors that a backup gets of the partition.
func (s *stopped) saved() map[string]uint64 {
	s.Helper()
	page, err := s.node.Consumers.Save(s.ctx, s.stream, 1, "")
	s.must(err)
	floors := make(map[string]uint64)
	for _, one := range page.Consumers {
		c, err := saved.Decode(one.Data)
		s.must(err)
		floors[c.Name] = c.Floor
	}
	return floors
}

func TestBackupHasUnmovedConsumers(t *testing.T) {
	t.Parallel()
	s := startStopped(t, t.TempDir(), 2)
	s.publish(20)
	s.create("early", "orders.>")
	s.deleteBelow(5)
	s.create("late", "orders.>")
	if got := fmt.Sprint(s.saved()); got != "map[early:0 late:5]" {
		t.Errorf("the backup has %s", got)
	}
	s.createMany(2100, "orders.>")
	if got := len(s.saved()); got != 2102 {
		t.Errorf("of very many consumers, the backup has %d", got)
	}
}

// `why` calls a consumer abandoned by its idle time.
func TestUnmovedConsumerIsIdleSinceItsCreation(t *testing.T) {
	t.Parallel()
	s := startStopped(t, t.TempDir(), 2)
	s.publish(1)
	s.partition().SamplePace(time.Now())
	before := time.Now().Truncate(time.Millisecond)
	s.create("billing", "orders.>")
	Eventually(t, "the consumer is idle", func() bool { return s.show("billing").Idle.AsDuration() > 0 })
	if idle := s.show("billing").Idle.AsDuration(); idle > time.Since(before) {
		t.Errorf("it is idle for %s, longer than it exists", idle)
	}
	s.must(s.admin.PauseConsumer(s.ctx, "billing"))
	if idle := s.show("billing").Idle.AsDuration(); idle != 0 {
		t.Errorf("it is paused, and idle for %s", idle)
	}
}

func leastMemory(c *env.Config) { c.MemoryLimit = env.LeastMemory }

// 0.3.0 reads neither starts nor arrivals, and needs each consumer in each partition.
func TestHeldFormatStoresAllConsumers(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := startStopped(t, dir, 2, func(c *env.Config) { c.MaxFormat = catalog.FloorFormat })
	CreateOn(t, s.node, catalog.StreamSpec{Name: "other"})
	s.publish(20)
	s.create("billing", "other")
	s.must(s.admin.UpdateConsumer(s.ctx, admin.Consumer{Name: "billing", Filters: []string{"other", "orders.>"}}))
	s.deleteBelow(5)
	s.wantStored("billing")
	state := s.stored()
	if c := s.node.Catalog.State().Consumers.Named("billing")[0]; c.Arrivals != nil || state.Starts() != nil {
		t.Errorf("the arrivals are %v, and the starts %v", c.Arrivals, state.Starts())
	}
	StopNode(t, s.node)

	s = startStopped(t, dir, 2)
	Eventually(t, "the format has begun", func() bool { return s.node.Catalog.State().DerivesConsumers() })
	s.create("late", "orders.>")
	s.wantStored("billing")
	s.want("billing", 0, 15, 5)
}

// The floor of an unmoved consumer stays, as that of a stored one does.
func TestUnmovedConsumerKeepsItsFloorInFrozenStream(t *testing.T) {
	t.Parallel()
	s := startStopped(t, t.TempDir(), 2)
	s.publish(10)
	s.publish(10)
	s.create("billing", "orders.>")
	s.wantStored()
	_, err := s.node.Catalog.UpdateStream(s.ctx, "orders", catalog.StreamUpdate{ReadOnly: &catalog.ReadOnly{MovesTo: "paris"}})
	s.must(err)
	part := s.partition().Replica()
	Eventually(t, "the stream is frozen", func() bool { return part.Stream().Frozen() })
	Eventually(t, "the deletion", func() bool { return s.node.Jobs.MoveStart(part, 10) == nil })
	if got := fmt.Sprint(part.Start(), s.saved()); got != "10 map[billing:0]" {
		t.Errorf("the log start and the floors are %s", got)
	}
}
