package engine_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// A stream gets the records of a backup through a node that does not lead it. Meanwhile nobody can publish to it. All replicas then have the
// records with their offsets and times.
func TestRestoreRecords(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st, err := Operator(nodes[0]).CreateStream(t.Context(), catalog.StreamSpec{Name: "orders", Replicas: 3, Restoring: true, Retention: wire.Retention{MaxRecords: 1}}, false)
	if err != nil {
		t.Fatal(err)
	}
	var leader, other *node.Node
	Eventually(t, "the stream has a leader", func() bool {
		for _, n := range nodes {
			if p := n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}]; p != nil && p.Raft.IsLeader() {
				leader = n
			} else {
				other = n
			}
		}
		return leader != nil
	})
	publisher := Connect(t, leader)
	info := publisher.StreamOf("orders")
	publisher.Send((&wire.Open{Stream: info.ID, MapVersion: info.MapVersion}).AppendTo(nil, publisher.Next()))
	if e := publisher.RecvError(wire.CodeOverloaded); !e.Retriable() || e.RetryAfter == 0 {
		t.Fatalf("publishers are told %+v", e)
	}

	first := wire.Run{Base: 10, Time: 5000, Batches: slices.Concat(Batch(t, 3, Values("orders.old", 2, "a%d")...), Batch(t, 9, Values("orders.old", 1, "b%d")...))}
	second := wire.Run{Base: 20, Time: 6000, Batches: Batch(t, 0, Values("orders.old", 2, "c%d")...)}
	runs := second.AppendTo(first.AppendTo(nil))
	for range 2 { // the second time changes nothing
		end, err := Operator(other).Restore(t.Context(), api.Restore{Stream: st.ID, Runs: runs, End: 25, Start: 10})
		if err != nil || end != 25 {
			t.Fatal(end, err)
		}
	}
	if _, err := Operator(other).UpdateStream(t.Context(), "orders", catalog.StreamUpdate{Restored: true}, false); err != nil {
		t.Fatal(err)
	}
	if _, err := Operator(other).Restore(t.Context(), api.Restore{Stream: st.ID, Runs: runs, End: 30}); err == nil {
		t.Fatal("a stream that is complete took records of a backup")
	}
	publisher = Connect(t, leader)
	corr, _ := publisher.Open(publisher.StreamOf("orders"), wire.Open{})
	publisher.Send(wire.AppendPublish(nil, corr, Batch(t, 0, Values("orders", 1, "new%d")...)))
	var ack wire.Ack
	if err := ack.Decode(publisher.Recv(wire.OpAck).Body); err != nil || ack.Offset != 25 {
		t.Fatalf("the first new record has offset %d: %v", ack.Offset, err)
	}
	for _, n := range nodes {
		Eventually(t, "the replica is open", func() bool { return n.Replicas.Serves(st) }) // the others are a majority without it
		p := Connect(t, n)
		p.Send((&wire.Fetch{Stream: st.ID, MaxBytes: 1 << 20, Read: wire.ReadLinearizable}).AppendTo(nil, p.Next()))
		h, got := Records(t, p.Recv(wire.OpRecords))
		var found []string
		for _, r := range got {
			found = append(found, r.Value)
		}
		if want := []string{"a0", "a1", "b0", "c0", "c1", "new0"}; !slices.Equal(found, want) || h.LogStart != 10 || h.Next != 26 || got[3].Offset != 20 {
			t.Fatalf("%+v: %v", h, got)
		}
	}
}

// The caller learns what is wrong with its records, and does not hear that the node has failed.
func TestRestoreOfWrongRecords(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	st, api := CreateOn(t, n, catalog.StreamSpec{Name: "orders", Restoring: true}), Administer(t, n)
	good := Batch(t, 0, Values("orders", 2, "a%d")...)
	flipped := slices.Clone(good)
	flipped[len(flipped)-1] ^= 1
	for reason, batch := range map[string][]byte{
		"SUBJECT_MISMATCH": Batch(t, 0, Values("bills", 1, "b%d")...),
		"BAD_CHECKSUM":     flipped,
		"MALFORMED":        good[:len(good)-1],
	} {
		run := wire.Run{Time: 5000, Batches: batch}
		_, err := api.RestoreRecords(api.Ctx, &adminv1.RestoreRecordsRequest{Id: st.ID, Runs: run.AppendTo(nil)})
		api.Refused(err, codes.InvalidArgument, reason)
	}
	early, late := wire.Run{Base: 2, Time: 4000, Batches: good}, wire.Run{Time: 5000, Batches: good}
	_, err := api.RestoreRecords(api.Ctx, &adminv1.RestoreRecordsRequest{Id: st.ID, Runs: early.AppendTo(late.AppendTo(nil))})
	api.Refused(err, codes.InvalidArgument, "BAD_BATCH")
	const tooFar = 1<<48 + 1
	far := wire.Run{Base: tooFar, Time: 5000, Batches: good}
	for _, r := range []*adminv1.RestoreRecordsRequest{{Id: st.ID, EndOffset: tooFar}, {Id: st.ID, Runs: far.AppendTo(nil)}} {
		_, err = api.RestoreRecords(api.Ctx, r)
		api.Refused(err, codes.InvalidArgument, "BAD_BATCH")
	}
	for _, r := range []*adminv1.RestoreRecordsRequest{
		{Id: st.ID, Ahead: &adminv1.RecordsAhead{EndOffset: 5}},
		{Id: st.ID, EndOffset: 5, Ahead: &adminv1.RecordsAhead{AfterOffset: 1}},
	} {
		_, err = api.RestoreRecords(api.Ctx, r)
		api.Refused(err, codes.InvalidArgument, "BAD_REQUEST")
	}
	if end := ReplicaOn(t, n, st).Raft.HighWatermark(); end != 0 {
		t.Errorf("the partition ends at %d, want 0", end)
	}
	if got, err := api.RestoreRecords(api.Ctx, &adminv1.RestoreRecordsRequest{Id: st.ID, EndOffset: 1 << 40}); err != nil || got.EndOffset != 1<<40 {
		t.Errorf("an end within the limit: %v, %v", got, err)
	}
}

// A program has saved positions. Then the stream is restored from a backup that is older than some of them, and gets new records.
func TestPositionsFromBeforeARestore(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	c, err := client.Connect(t.Context(), n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	publish := func(from, to int) {
		t.Helper()
		for i := from; i < to; i++ {
			if _, err := c.Publish(t.Context(), client.Message{Subject: "orders", Value: fmt.Append(nil, i)}); err != nil {
				t.Fatal(err)
			}
		}
	}
	read := func(count int, options ...client.SubscribeOption) (values []string, at []client.Position, err error) {
		t.Helper()
		s, err := c.Subscribe(t.Context(), "orders", options...)
		if err != nil {
			return nil, nil, err
		}
		defer s.Close()
		for r, err := range s.All(t.Context()) {
			if err != nil {
				return values, nil, err
			}
			if values = append(values, string(r.Value)); len(values) == count {
				return values, s.Positions(), nil
			}
		}
		return values, nil, nil
	}
	st, err := Operator(n).CreateStream(t.Context(), catalog.StreamSpec{Name: "orders"}, false)
	if err != nil {
		t.Fatal(err)
	}
	publish(0, 5)
	_, early, err := read(3, client.FromFirst())
	if err != nil {
		t.Fatal(err)
	}
	got, err := c.FetchRuns(t.Context(), "orders", 0, 0)
	if err != nil {
		t.Fatal(err)
	}
	var backup []byte
	for i := range got.Runs {
		backup = got.Runs[i].AppendTo(backup)
	}
	publish(5, 10)
	_, late, err := read(8, client.FromFirst())
	if err != nil {
		t.Fatal(err)
	}
	running := must(c.Subscribe(t.Context(), "orders", client.FromFirst()))(t)
	unread := must(c.Subscribe(t.Context(), "orders"))(t)
	away, reconnect := subscribeAndDisconnect(t, n, "orders")
	for r := range running.All(t.Context()) {
		if r.Offset == 9 {
			break
		}
	}
	if _, err := n.Catalog.PurgeStream(t.Context(), st.ID, catalog.WithForce()); err != nil {
		t.Fatal(err)
	}
	Eventually(t, "the number of the stream is free", func() bool { return n.Catalog.State().Purged[st.ID] == nil })
	again, err := Operator(n).CreateStream(t.Context(), catalog.StreamSpec{Name: "orders", Restoring: true, ID: st.ID}, false)
	if err != nil || again.ID != st.ID {
		t.Fatal("the stream did not get its number back", err)
	}
	if _, err := Operator(n).Restore(t.Context(), api.Restore{Stream: st.ID, Runs: backup}); err != nil {
		t.Fatal(err)
	}
	if _, err := Operator(n).UpdateStream(t.Context(), "orders", catalog.StreamUpdate{Restored: true}, false); err != nil {
		t.Fatal(err)
	}
	if _, _, err := read(1, client.FromPositions(late)); !errors.Is(err, client.ErrOffsetRange) {
		t.Errorf("a position above the end: %v", err)
	}
	publish(20, 30)
	reconnect()
	unwanted := func(r client.Record) error { return fmt.Errorf("the record %s", r.Value) }
	if err := away.Each(t.Context(), unwanted); !errors.Is(err, client.ErrOtherRecords) {
		t.Errorf("a subscription that was disconnected meanwhile gets %v", err)
	}
	for _, want := range []error{client.ErrUnknownStream, client.ErrOtherRecords, client.ErrOtherRecords} {
		for _, s := range []*client.Subscription{running, unread} {
			if err := s.Each(t.Context(), unwanted); !errors.Is(err, want) {
				t.Errorf("a subscription that ran meanwhile gets %v, want %v", err, want)
			}
		}
	}
	if values, _, err := read(3, client.FromPositions(early)); err != nil || !slices.Equal(values, []string{"3", "4", "20"}) {
		t.Errorf("a position from before the backup continues with %v: %v", values, err)
	}
	_, _, err = read(1, client.FromPositions(late))
	e, ok := errors.AsType[*client.Error](err)
	if !ok || !errors.Is(err, client.ErrOtherRecords) || !errors.Is(err, client.ErrOffsetRange) || e.Value != 5 {
		t.Fatalf("a position from after the backup: %v", err)
	}
	late[0].Offset, late[0].Seen, late[0].SeenTime = e.Value, 0, 0
	if values, _, err := read(1, client.FromPositions(late)); err != nil || values[0] != "20" {
		t.Errorf("the program continues with %v: %v", values, err)
	}
}

func subscribeAndDisconnect(t *testing.T, n *node.Node, filter string) (s *client.Subscription, reconnect func()) {
	var down sync.Mutex
	var conns []net.Conn
	c := must(client.Connect(t.Context(), n.Addr().String(), client.WithDialer(func(_ context.Context, address string) (net.Conn, error) {
		down.Lock()
		defer down.Unlock()
		conn, err := net.Dial("tcp", address)
		conns = append(conns, conn)
		return conn, err
	})))(t)
	s = must(c.Subscribe(t.Context(), filter))(t)
	down.Lock()
	reconnect = sync.OnceFunc(down.Unlock)
	t.Cleanup(func() { reconnect(); _ = c.Close() })
	for _, conn := range conns {
		_ = conn.Close()
	}
	return s, reconnect
}

// A stream has got tiering after a record with a time to live.
func TestRestoreOfExpiringRecordsWithTiering(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), Tiers(filepath.Join(t.TempDir(), "store")))
	c, err := client.Connect(t.Context(), n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	CreateOn(t, n, catalog.StreamSpec{Name: "orders"})
	if _, err := c.Publish(t.Context(), client.Message{Subject: "orders.new", TTL: time.Hour}); err != nil {
		t.Fatal(err)
	}
	got, err := c.FetchRuns(t.Context(), "orders", 0, 0)
	if err = errors.Join(err, c.DeleteStream(t.Context(), "orders", true)); err != nil {
		t.Fatal(err)
	}
	st := CreateOn(t, n, catalog.StreamSpec{Name: "orders", Restoring: true, Tiering: &catalog.Tiering{Bytes: 1}})
	end, err := Operator(n).Restore(t.Context(), api.Restore{Stream: st.ID, Runs: got.Runs[0].AppendTo(nil)})
	if err != nil || end != 1 || !ReplicaOn(t, n, st).Erasures.Expire.Load() {
		t.Errorf("the partition ends at %d: %v; want one record that expires", end, err)
	}
}
