package client

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// replicatedNetwork returns a cluster of the nodes 1, 2 and 3 at a:1, b:1 and c:1.
func replicatedNetwork(t *testing.T) *network {
	return newNetwork(t, "a:1", "b:1", "c:1")
}

// replicas returns a TOPOLOGY with the stream orders, whose one partition has replicas on these nodes.
func replicas(leader, epoch uint64, nodes ...uint64) *wire.Topology {
	s := orders(1)
	s.Partitions[0] = wire.PartitionInfo{Leader: leader, Epoch: epoch, Replicas: wire.NodeListOf(nodes...)}
	top := topologyOf(s)
	top.Version = 1
	top.Nodes = append(top.Nodes, wire.NodeInfo{ID: 3, Address: "c:1"})
	return top
}

// answerMetadata waits for a METADATA and answers it.
func (p *peer) answerMetadata(top *wire.Topology) {
	p.t.Helper()
	p.send(top.AppendTo(nil, p.next(wire.OpMetadata).Corr, 0))
}

func TestOlderCatalogDoesNotUndoAMove(t *testing.T) {
	var c Client
	c.topology.init(&c)
	for _, step := range []struct {
		catalog uint64
		top     *wire.Topology
		want    []uint64
	}{
		{7, replicas(3, 2, 3, 4, 5), []uint64{3, 4, 5}},
		{9, replicas(3, 4, 1, 3, 2), []uint64{1, 3, 2}},
		{8, replicas(1, 5, 3, 4, 5), []uint64{1, 3, 2}}, // the new leader has not applied the end of the move
		{8, replicas(4, 6, 4), []uint64{4}},             // a recovery from node 4
	} {
		step.top.MapVersion = step.catalog
		c.topology.learn(step.top)
		if _, at := c.topology.byID(step.top.Streams[0].ID).placeOf(0); !slices.Equal(at.replicas, step.want) {
			t.Errorf("after catalog %d, the replicas are %v, want %v", step.catalog, at.replicas, step.want)
		}
	}
}

// A deposed leader that does not know that it was replaced seems to have forgotten what was acknowledged since. The
// client does not use it. It keeps its producer id, and sends unacknowledged batches to the leader with the newer epoch.
func TestDeposedLeader(t *testing.T) {
	n := replicatedNetwork(t)
	c := n.connect("a:1")
	a := n.accept("a:1")
	c.topology.learn(replicas(1, 5, 1, 2))
	first := async(func() (Ack, error) { return c.Publish(t.Context(), message("0")) })
	corr, _ := a.open(0)
	a.publish()
	a.send((&wire.Ack{Quorum: 2, Voters: 2, Count: 1, Epoch: 5}).AppendTo(nil, corr))
	if got := wait(t, first); got.err != nil {
		t.Fatal(got.err)
	}
	second := async(func() (Ack, error) { return c.Publish(t.Context(), message("1")) })
	batch := a.publish().want(t, 1, "1")
	a.fail(corr, wire.Error{Code: wire.CodeNotLeader, Bits: wire.ErrorEndsCorr | wire.ErrorRetriable, Leader: "b:1"})

	b := n.accept("b:1")
	f := b.next(wire.OpOpen)
	b.send((&wire.Opened{Producer: 99, Epoch: 1, NextSequence: 0, LeaderEpoch: 4}).AppendTo(nil, f.Corr))
	b.next(wire.OpClose)
	for asked := false; !asked; { // the client asks one of the two for the leader
		select {
		case f := <-a.in:
			a.send(replicas(1, 6, 1, 2).AppendTo(nil, f.Corr, 0))
			asked = true
		case f := <-b.in:
			b.send(replicas(2, 4, 1, 2).AppendTo(nil, f.Corr, 0))
		case <-time.After(time.Minute):
			t.Fatal("the client does not ask for the leader")
		}
	}
	f = a.next(wire.OpOpen)
	var o wire.Open
	if err := o.Decode(f.Body); err != nil || o.Producer != 99 {
		t.Errorf("OPEN %+v: the id is lost", o)
	}
	a.send((&wire.Opened{Producer: 99, Epoch: 1, NextSequence: 1, LeaderEpoch: 6}).AppendTo(nil, f.Corr))
	if again := a.publish(); again.bytes != batch.bytes {
		t.Errorf("sent again with other bytes")
	}
	a.send((&wire.Ack{Quorum: 2, Voters: 2, Sequence: 1, Count: 1, Offset: 1, Epoch: 6}).AppendTo(nil, f.Corr))
	if got := wait(t, second); got.err != nil || got.value.Offset != 1 {
		t.Fatal(got)
	}
}

// Fetch asks the followers in turn. If they are behind what the client has seen, it asks the leader.
func TestFetchFromReplicas(t *testing.T) {
	n := replicatedNetwork(t)
	c := n.connect("a:1")
	a := n.accept("a:1")
	c.topology.learn(replicas(1, 5, 1, 2, 3))
	peers := map[string]*peer{"a:1": a}
	answer := func(address string, frame func(corr uint32) []byte) {
		t.Helper()
		if peers[address] == nil {
			peers[address] = n.accept(address)
		}
		corr, _ := peers[address].fetch()
		peers[address].send(frame(corr))
	}
	whole := func(corr uint32) []byte { return recordsFrame(corr, 0, 0, 2, newBatch("0", "1")) }
	for _, address := range []string{"c:1", "b:1", "c:1"} {
		r := fetching(t, c)
		answer(address, whole)
		if got := wait(t, r); got.err != nil || len(got.value.Records) != 2 {
			t.Fatal(got)
		}
	}
	r := fetching(t, c, FromOffset(1))
	for _, address := range []string{"b:1", "c:1"} {
		answer(address, func(corr uint32) []byte { return recordsFrame(corr, 0, 0, 1) }) // its high watermark is 1
	}
	answer("a:1", whole)
	if got := wait(t, r); got.err != nil || len(got.value.Records) != 1 {
		t.Fatal(got)
	}
}

// A subscription reads partitions that its node does not have from
// other nodes. If such a node fails, it continues at another one.
func TestSubscribeToSeveralNodes(t *testing.T) {
	n := replicatedNetwork(t)
	c := n.connect("a:1")
	a := n.accept("a:1")
	both := replicas(1, 5, 1)
	r := async(func() (*Subscription, error) { return c.Subscribe(t.Context(), "orders.>", FromFirst()) })
	a.answerMetadata(both)
	corr, _ := a.subscribe()
	s := wait(t, r).value
	both.Streams[0].Partitions = append(both.Streams[0].Partitions, wire.PartitionInfo{Leader: 2, Epoch: 1, Replicas: wire.NodeListOf(2, 3)})
	a.send(both.AppendTo(nil, 0, 0))

	at := "c:1" // a follower
	other := n.accept(at)
	for offset := range uint64(2) {
		more, m := other.acceptSubscribe()
		if fmt.Sprint(m.Partitions) != "[{7 1}]" || len(m.Positions) != int(offset) || m.Filter != "orders.>" {
			t.Fatalf("SUBSCRIBE %+v", m)
		}
		a.send(recordsFrame(corr, 0, offset, offset+1, newBatch("a")))
		wantRecords(t, read(t, s, 1), fmt.Sprintf("0/%d=a", offset))
		other.send(recordsFrame(more, 1, offset, offset+1, newBatch("b")))
		wantRecords(t, read(t, s, 1), fmt.Sprintf("1/%d=b", offset))
		if offset == 0 {
			n.setDown(at, true)
			other.hangUp()
			other = n.accept("b:1")
		}
	}
	s.Close()
	a.next(wire.OpUnsub)
	other.next(wire.OpUnsub)
}

// The main node gets a replica of a partition that the client reads at another node, and sends its records too. The client drops them. If the
// other node then stops serving the partition, the main node is ahead of what the program has.
func TestMainNodeIsAheadOfTheOtherOne(t *testing.T) {
	n := replicatedNetwork(t)
	c := n.connect("a:1")
	a := n.accept("a:1")
	top := replicas(1, 5, 1)
	r := async(func() (*Subscription, error) { return c.Subscribe(t.Context(), "orders.>", FromFirst()) })
	a.answerMetadata(top)
	corr, _ := a.subscribe()
	s := wait(t, r).value
	top.Streams[0].Partitions = append(top.Streams[0].Partitions, wire.PartitionInfo{Leader: 2, Epoch: 1, Replicas: wire.NodeListOf(2, 3)})
	a.send(top.AppendTo(nil, 0, 0))
	other := n.accept("c:1")
	more, _ := other.acceptSubscribe()
	other.send(recordsFrame(more, 1, 0, 1, newBatch("first")))
	wantRecords(t, read(t, s, 1), "1/0=first")

	a.send(recordsFrame(corr, 1, 0, 2, newBatch("first", "second")))
	a.send(recordsFrame(corr, 0, 0, 1, newBatch("a")))
	wantRecords(t, read(t, s, 1), "0/0=a")
	eventually(t, "the client has stopped looking for partitions", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return !s.findingMissing
	})
	other.fail(more, wire.Error{Code: wire.CodeNotLeader, Bits: wire.ErrorEndsCorr | wire.ErrorRetriable, RetryAfter: time.Hour})
	eventually(t, "the other session has ended", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return len(s.extra) == 0
	})
	a.send(recordsFrame(corr, 1, 2, 3, newBatch("third")))
	a.send(recordsFrame(corr, 0, 1, 2, newBatch("b")))
	wantRecords(t, read(t, s, 1), "0/1=b") // not the third record without the second
	s.Close()
	a.next(wire.OpUnsub)
}

// During an election all nodes may refuse the client. After that, it must not keep to the node that is cut off, although that leads nothing.
func TestAllNodesHaveRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &Client{cfg: config{backoffMax: time.Minute}, penalties: make(map[uint64]penalty)}
		c.topology.init(c)
		c.topology.nodes = map[uint64]string{1: "a:1", 2: "b:1", 3: "c:1"}
		at := place{leader: 2, replicas: []uint64{1, 2, 3}}
		st := &stream{places: []place{at}}
		places := map[partitionKey]place{{7, 0}: at, {7, 1}: {leader: 3, replicas: at.replicas}}
		for _, node := range []uint64{2, 2, 2, 3, 3, 1} {
			c.avoid(&conn{welcome: wire.Welcome{Node: node}})
			<-time.After(time.Second) // in the bubble, this takes no time
		}
		want := []uint64{2, 3, 1}
		if got := c.rankNodes(places); !slices.Equal(got, want) {
			t.Errorf("a subscription asks the nodes %v, want %v", got, want)
		}
		if got := st.readOrder(c, 0); !slices.Equal(got, want) {
			t.Errorf("a fetch asks the nodes %v, want %v", got, want)
		}
	})
}
