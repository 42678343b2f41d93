package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// cluster is a cluster in memory that follows the protocol and causes every fault that the
// protocol allows. A printed seed decides about the faults: leaders change, nodes stop and
// return, deposed leaders do not know that they were replaced, and replicas are behind.
//
// All nodes share the committed batches. Each node has its own high watermark and its own view of the leaders.
type cluster struct {
	t  *testing.T
	mu sync.Mutex

	rng      *rand.Rand
	nodes    []*clusterNode // node i+1 has the address "i+1:1"
	parts    []*clusterPart
	changed  chan struct{} // closed and replaced when a batch is committed or a partition is added
	noFaults bool          // no more faults
	faults   int
	version  uint64 // of the partition map
}

type clusterNode struct {
	id    uint64
	down  int // how many dials it refuses before it returns
	conns map[*clusterConn]bool
}

type clusterPart struct {
	stream       uint64
	partition    uint32
	replicas     []uint64
	leader       uint64
	epoch        uint64
	unanswered   int    // how many requests get no leader as their answer after an election
	deposed      uint64 // a former leader that does not know that it was replaced; 0: none
	deposedEpoch uint64 // its leader epoch
	deposedNext  map[uint64]uint64

	batches    [][]byte
	base       []uint64
	end        uint64
	watermarks map[uint64]uint64 // by node
	next       map[uint64]uint64
	stored     map[uint64]map[uint64]uint64
}

func newCluster(t *testing.T, seed uint64, nodes int) *cluster {
	c := &cluster{t: t, rng: rand.New(rand.NewPCG(seed, 0)), changed: make(chan struct{}), version: 1}
	for i := range nodes {
		c.nodes = append(c.nodes, &clusterNode{id: uint64(i + 1), conns: map[*clusterConn]bool{}})
	}
	return c
}

// add creates a partition. The first replica leads it.
func (c *cluster) add(stream uint64, replicas ...uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	partition := uint32(0)
	for _, p := range c.parts {
		if p.stream == stream {
			partition++
		}
	}
	c.parts = append(c.parts, &clusterPart{stream: stream, partition: partition, replicas: replicas, leader: replicas[0], epoch: 1,
		watermarks: map[uint64]uint64{}, next: map[uint64]uint64{}, stored: map[uint64]map[uint64]uint64{}})
	c.version++
	c.changedLocked()
}

func (c *cluster) changedLocked() {
	close(c.changed)
	c.changed = make(chan struct{})
}

func (c *cluster) fault(n int) bool {
	if c.noFaults || c.rng.IntN(n) != 0 {
		return false
	}
	c.faults++
	return true
}

func (c *cluster) find(stream uint64, partition uint32) *clusterPart {
	for _, p := range c.parts {
		if p.stream == stream && p.partition == partition {
			return p
		}
	}
	return nil
}

// stop takes a node down. Its partitions elect another leader if there is another replica.
func (c *cluster) stop(n *clusterNode, goaway bool) {
	if n.down > 0 {
		return
	}
	for _, p := range c.parts { // one replica of each partition must stay
		others := slices.DeleteFunc(slices.Clone(p.replicas), func(id uint64) bool { return id == n.id || c.nodes[id-1].down > 0 })
		if len(others) == 0 {
			return
		}
	}
	n.down = 1 + c.rng.IntN(4)
	for _, p := range c.parts {
		if p.leader == n.id {
			c.elect(p, n.id)
		}
	}
	for s := range n.conns {
		if goaway {
			s.send((&wire.Goaway{Code: wire.CodeShutdown, Drain: time.Minute}).AppendTo(nil, 0))
			s.draining = true
		} else {
			s.nc.Close()
		}
	}
}

// elect gives a partition another leader than old. If there is no other replica, the leader stays.
func (c *cluster) elect(p *clusterPart, old uint64) {
	others := slices.DeleteFunc(slices.Clone(p.replicas), func(id uint64) bool { return id == old || c.nodes[id-1].down > 0 })
	if len(others) == 0 {
		return
	}
	p.deposed = 0
	if c.rng.IntN(2) == 0 && c.nodes[old-1].down == 0 {
		p.deposed, p.deposedEpoch, p.deposedNext = old, p.epoch, maps.Clone(p.next)
	}
	p.leader, p.epoch = others[c.rng.IntN(len(others))], p.epoch+1
	p.unanswered = c.rng.IntN(6)
}

func (c *cluster) dial(_ context.Context, address string) (net.Conn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := c.nodes[address[0]-'1']
	if n.down > 0 {
		if n.down--; n.down > 0 || c.fault(2) {
			return nil, errors.New("refused")
		}
	}
	ours, theirs := net.Pipe()
	s := &clusterConn{c: c, n: n, nc: theirs, out: make(chan []byte, 1<<16), done: make(chan struct{}),
		producers: map[uint32]*clusterProducer{}, credit: map[uint32]chan int64{}}
	n.conns[s] = true
	go s.read()
	go s.write()
	return ours, nil
}

type clusterConn struct {
	c         *cluster
	n         *clusterNode
	nc        net.Conn
	out       chan []byte
	done      chan struct{}
	draining  bool
	producers map[uint32]*clusterProducer
	credit    map[uint32]chan int64
}

type clusterProducer struct {
	p  *clusterPart
	id uint64
}

func (s *clusterConn) send(b []byte) {
	select {
	case s.out <- b:
	case <-s.done:
	}
}

func (s *clusterConn) write() {
	for {
		select {
		case b := <-s.out:
			if _, err := s.nc.Write(b); err != nil {
				return
			}
		case <-s.done:
			return
		}
	}
}

func (s *clusterConn) read() {
	defer func() {
		s.c.mu.Lock()
		delete(s.n.conns, s)
		s.c.mu.Unlock()
		close(s.done)
		s.nc.Close()
	}()
	if _, err := io.ReadFull(s.nc, make([]byte, len(wire.Magic))); err != nil {
		return
	}
	r := frameReader{nc: s.nc, limit: wire.DefaultFrameLimit, buf: make([]byte, readBytes), idle: func() {}, got: func(int) {}}
	for {
		f, own, err := r.next()
		if err != nil {
			return
		}
		f.Body = slices.Clone(f.Body)
		own.free()
		if !s.handle(f) {
			return
		}
	}
}

// handle answers one frame. It returns false to close the connection.
func (s *clusterConn) handle(f wire.Frame) bool {
	c := s.c
	c.mu.Lock()
	defer c.mu.Unlock()
	refuse := func(code wire.Code, p *clusterPart) bool {
		e := wire.Error{Code: code, Bits: wire.ErrorEndsCorr | wire.ErrorRetriable}
		if p != nil && p.leader != s.n.id && p.unanswered == 0 && c.rng.IntN(2) == 0 {
			e.Leader = fmt.Sprintf("%d:1", p.leader)
		}
		s.send(e.AppendTo(nil, f.Corr))
		return true
	}
	if s.draining && (f.Op == wire.OpMetadata || f.Op == wire.OpOpen || f.Op == wire.OpFetch || f.Op == wire.OpSub) {
		return refuse(wire.CodeShutdown, nil)
	}
	switch f.Op {
	case wire.OpHello:
		s.send((&wire.Welcome{
			Version: 1, Node: s.n.id, FrameLimit: wire.DefaultFrameLimit, BatchLimit: wire.MaxBatch, InFlightBatches: 8,
			InFlightBytes: 1 << 20, CreditLimit: 1 << 20, Features: requiredFeatures,
		}).AppendTo(nil, f.Corr))
	case wire.OpPing:
		s.send(wire.Ping{}.AppendTo(nil, wire.OpPong, f.Corr))
	case wire.OpMetadata:
		s.send(s.topology(func(*clusterPart) bool { return true }).AppendFrames(nil, f.Corr))
	case wire.OpOpen:
		var o wire.Open
		o.Decode(f.Body)
		p := c.find(o.Stream, o.Partition)
		if o.Producer == 0 {
			o.Producer = c.rng.Uint64()>>1 | 1
		}
		if p.deposed == s.n.id { // it does not know what was stored since
			s.producers[f.Corr] = &clusterProducer{p, o.Producer}
			s.send((&wire.Opened{Producer: o.Producer, Epoch: o.Epoch, NextSequence: p.deposedNext[o.Producer], LeaderEpoch: p.deposedEpoch}).AppendTo(nil, f.Corr))
			return true
		}
		if p.leader != s.n.id || p.unanswered > 0 {
			p.unanswered = max(0, p.unanswered-1)
			return refuse(wire.CodeNotLeader, p)
		}
		s.producers[f.Corr] = &clusterProducer{p, o.Producer}
		s.send((&wire.Opened{Producer: o.Producer, Epoch: o.Epoch, NextSequence: p.next[o.Producer], LeaderEpoch: p.epoch}).AppendTo(nil, f.Corr))
	case wire.OpClose:
		delete(s.producers, f.Corr)
		s.send(wire.AppendEmpty(nil, wire.OpOK, f.Corr))
	case wire.OpPublish:
		return s.publish(f)
	case wire.OpFetch:
		var m wire.Fetch
		m.Decode(f.Body)
		p := c.find(m.Stream, m.Partition)
		if !slices.Contains(p.replicas, s.n.id) {
			return refuse(wire.CodeNotLeader, p)
		}
		s.send(s.records(f.Corr, p, m.Start.Value))
	case wire.OpSub:
		var sub wire.Subscribe
		if err := sub.DecodeVersion(f.Body, f.Version); err != nil {
			c.t.Error(err)
		}
		for _, ref := range sub.Partitions {
			if p := c.find(ref.Stream, ref.Partition); p == nil || !slices.Contains(p.replicas, s.n.id) {
				c.t.Errorf("SUBSCRIBE of %v at node %d", ref, s.n.id)
			}
		}
		credit := make(chan int64, 1<<12)
		s.credit[f.Corr] = credit
		s.send(wire.AppendEmpty(nil, wire.OpOK, f.Corr))
		go s.push(f.Corr, &sub, credit)
	case wire.OpCredit:
		var cr wire.Credit
		cr.Decode(f.Body)
		if credit := s.credit[f.Corr]; credit != nil {
			credit <- int64(cr.Bytes)
		}
	case wire.OpUnsub:
		if credit := s.credit[f.Corr]; credit != nil {
			close(credit)
			delete(s.credit, f.Corr)
		}
		s.send(wire.AppendEmpty(nil, wire.OpOK, f.Corr))
	default:
		c.t.Errorf("the client sent %s", f.Op)
	}
	return true
}

// topology returns what this node knows about some partitions.
func (s *clusterConn) topology(of func(*clusterPart) bool) *wire.Topology {
	c := s.c
	t := &wire.Topology{Version: 1, MapVersion: c.version}
	for _, n := range c.nodes {
		info := wire.NodeInfo{ID: n.id, Address: fmt.Sprintf("%d:1", n.id)}
		if n == s.n {
			info.Bits = wire.NodeSelf
		}
		t.Nodes = append(t.Nodes, info)
	}
	for _, p := range c.parts {
		if !of(p) {
			continue
		}
		at := slices.IndexFunc(t.Streams, func(st wire.StreamInfo) bool { return st.ID == p.stream })
		if at < 0 {
			at = len(t.Streams)
			name := fmt.Sprintf("s%d", p.stream)
			t.Streams = append(t.Streams, wire.StreamInfo{ID: p.stream, Name: name, MapVersion: 1, Subjects: []string{name}})
		}
		info := wire.PartitionInfo{Leader: p.leader, Epoch: p.epoch, Replicas: wire.NodeListOf(p.replicas...), HighWatermark: p.watermarks[s.n.id]}
		switch {
		case p.leader == s.n.id:
			info.HighWatermark = p.end
		case p.deposed == s.n.id:
			info.Leader, info.Epoch = s.n.id, p.deposedEpoch
		case p.unanswered > 0:
			info.Leader = 0
			p.unanswered--
		}
		t.Streams[at].Partitions = append(t.Streams[at].Partitions, info)
	}
	return t
}

func (s *clusterConn) publish(f wire.Frame) bool {
	c := s.c
	pr := s.producers[f.Corr]
	if pr == nil {
		s.send((&wire.Error{Code: wire.CodeState, Bits: wire.ErrorEndsCorr}).AppendTo(nil, f.Corr))
		return true
	}
	p := pr.p
	b, err := wire.ParseBatch(f.Body)
	if err != nil || b.Verify() != nil {
		c.t.Errorf("a damaged batch: %v", err)
		return false
	}
	refuse := func(e wire.Error) bool {
		e.Bits |= wire.ErrorOneBatch | wire.ErrorRetriable
		e.Sequence = b.Sequence
		s.send(e.AppendTo(nil, f.Corr))
		return true
	}
	switch {
	case c.fault(15): // the leader changes
		c.elect(p, p.leader)
	case c.fault(40):
		c.stop(c.nodes[c.rng.IntN(len(c.nodes))], c.rng.IntN(2) == 0)
	}
	if s.draining {
		return refuse(wire.Error{Code: wire.CodeShutdown})
	}
	if p.deposed == s.n.id {
		p.deposed = 0
		return refuse(wire.Error{Code: wire.CodeUnknownOutcome})
	}
	if p.leader != s.n.id {
		e := wire.Error{Code: wire.CodeNotLeader}
		if c.rng.IntN(2) == 0 {
			e.Leader = fmt.Sprintf("%d:1", p.leader)
		}
		return refuse(e)
	}
	offset, duplicate := p.stored[pr.id][b.Sequence]
	switch next := p.next[pr.id]; {
	case duplicate:
	case b.Sequence < next:
		c.t.Errorf("sequence %d overlaps, %d is next", b.Sequence, next)
		return false
	case b.Sequence > next:
		return refuse(wire.Error{Code: wire.CodeSequenceGap, Value: next})
	default:
		offset = p.end
		p.batches = append(p.batches, b.Bytes)
		p.base = append(p.base, offset)
		p.end += uint64(b.Count)
		p.next[pr.id] = b.Sequence + uint64(b.Count)
		if p.stored[pr.id] == nil {
			p.stored[pr.id] = map[uint64]uint64{}
		}
		p.stored[pr.id][b.Sequence] = offset
		c.changedLocked()
	}
	if c.fault(80) {
		return false // the connection is lost after the batch was stored
	}
	s.send((&wire.Ack{Quorum: 2, Voters: 3, Sequence: b.Sequence, Count: uint64(b.Count), Offset: offset, Epoch: p.epoch}).AppendTo(nil, f.Corr))
	return true
}

// records returns what this node has of a partition from an offset on. A follower may be behind, but only once.
func (s *clusterConn) records(corr uint32, p *clusterPart, from uint64) []byte {
	end := p.watermarks[s.n.id]
	if p.leader == s.n.id || s.c.rng.IntN(2) == 0 {
		end = p.end
	}
	p.watermarks[s.n.id] = p.end
	h := wire.RecordsHeader{Stream: p.stream, Partition: p.partition, HighWatermark: end, First: from, Next: from}
	if from >= end {
		dst, at := wire.BeginRecords(nil, corr, &h)
		return wire.EndRecords(dst, at)
	}
	at, _ := slices.BinarySearch(p.base, from+1)
	first := at - 1 // the batch with the record at from
	last := min(len(p.batches), at+s.c.rng.IntN(3))
	h.Next = p.end
	if last < len(p.batches) {
		h.Next = p.base[last]
	}
	h.HighWatermark = max(end, h.Next)
	dst, begin := wire.BeginRecords(nil, corr, &h)
	run := wire.Run{Base: p.base[first], Epoch: 3, Time: 5000, Batches: slices.Concat(p.batches[first:last]...)}
	return wire.EndRecords(run.AppendTo(dst), begin)
}

func (s *clusterConn) push(corr uint32, sub *wire.Subscribe, credit <-chan int64) {
	c := s.c
	next := map[partitionKey]uint64{}
	for _, p := range sub.Positions {
		next[partitionKey{p.Stream, p.Partition}] = p.Offset
	}
	have := int64(sub.Credit)
	told := uint64(0)
	for {
		c.mu.Lock()
		changed := c.changed
		if len(sub.Partitions) == 0 && told != c.version {
			told = c.version
			lacking := s.topology(func(p *clusterPart) bool { return !slices.Contains(p.replicas, s.n.id) })
			if len(lacking.Streams) > 0 { // TOPOLOGY has all partitions of these streams
				s.send(s.topology(func(p *clusterPart) bool {
					return slices.ContainsFunc(lacking.Streams, func(st wire.StreamInfo) bool { return st.ID == p.stream })
				}).AppendFrames(nil, 0))
			}
		}
		var frame []byte
		for _, p := range c.parts {
			key := partitionKey{p.stream, p.partition}
			if have <= 0 || next[key] >= p.end || !slices.Contains(p.replicas, s.n.id) ||
				len(sub.Partitions) > 0 && !slices.Contains(sub.Partitions, wire.PartitionRef{Stream: p.stream, Partition: p.partition}) {
				continue
			}
			p.watermarks[s.n.id] = p.end
			frame = s.records(corr, p, next[key])
			var h wire.RecordsHeader
			h.Decode(frame[wire.HeaderBytes:])
			next[key] = h.Next
			break
		}
		hangUp := frame != nil && c.fault(100)
		c.mu.Unlock()
		if frame != nil {
			have -= int64(len(frame))
			s.send(frame)
			if hangUp {
				s.nc.Close()
				return
			}
			continue
		}
		select {
		case n, ok := <-credit:
			if !ok {
				return
			}
			have += n
		case <-changed:
		case <-s.done:
			return
		}
	}
}

// Many goroutines publish, one subscribes, and then all partitions are fetched, while
// leaders change and nodes stop and return. The cluster stores each record once. Each reader
// gets it once and in order. No node has all partitions, and one stream is created later.
func TestClusterStorm(t *testing.T) {
	const publishers, each = 6, 300
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	m := newCluster(t, seed, 4)
	m.add(1, 1, 2, 3)
	m.add(1, 2, 3, 4)
	m.add(2, 3, 4, 1)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c, err := Connect(ctx, "1:1", WithDialer(m.dial), WithBackoff(time.Microsecond, time.Millisecond), WithMaxBatchRecords(7))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	sub, err := c.Subscribe(ctx, ">", FromFirst(), Window(4000))
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	var mu sync.Mutex
	acked := map[string]Ack{}
	for g := range publishers {
		wg.Go(func() {
			for i := range each {
				if g == 0 && i == each/2 {
					m.add(3, 4, 2)
				}
				value := fmt.Sprintf("%d %d", g, i)
				msg := Message{Subject: fmt.Sprintf("s%d", 1+i%2), Key: []byte(fmt.Sprint(i % 5)), Value: []byte(value)}
				if g == 0 && i >= each/2 {
					msg.Subject = "s3"
				}
				note := func(a Ack, err error) {
					if err != nil {
						t.Errorf("%s: %v", value, err)
					}
					mu.Lock()
					acked[value] = a
					mu.Unlock()
				}
				if i%20 == 0 {
					a, err := c.Publish(ctx, msg)
					note(a, err)
				} else if err := c.PublishAsync(ctx, msg, note); err != nil {
					t.Error(err)
				}
			}
			if err := c.Flush(ctx); err != nil {
				t.Error(err)
			}
		})
	}
	got := map[string]Ack{}
	last := map[string]int{}
	for rec, err := range sub.All(ctx) {
		if err != nil {
			t.Fatalf("%d records: %v", len(got), err)
		}
		value := string(rec.Value)
		if _, twice := got[value]; twice {
			t.Fatalf("%q at %d and %d", value, got[value].Offset, rec.Offset)
		}
		got[value] = Ack{Stream: rec.Stream, Partition: rec.Partition, Offset: rec.Offset}
		var g, i int
		fmt.Sscan(value, &g, &i)
		order := fmt.Sprintf("%s/%d/%d", rec.Stream, rec.Partition, g)
		if before, ok := last[order]; ok && before > i {
			t.Fatalf("%q after %d in %s", value, before, order)
		}
		last[order] = i
		if len(got) == publishers*each {
			break
		}
	}
	wg.Wait()
	for value, a := range got {
		if b := acked[value]; b.Offset != a.Offset || b.Partition != a.Partition || b.Stream != a.Stream {
			t.Errorf("%q is at %v, acknowledged at %v", value, a, b)
		}
	}
	// Fetch returns every record that was acknowledged to this client, whichever replica it asks.
	fetchedAll := map[string]bool{}
	for name, partitions := range map[string]uint32{"s1": 2, "s2": 1, "s3": 1} {
		for partition := range partitions {
			next := uint64(0)
			for {
				f, err := c.Fetch(ctx, name, partition, FromOffset(next))
				if err != nil {
					t.Fatal(err)
				}
				if len(f.Records) == 0 {
					break
				}
				for _, rec := range f.Records {
					if rec.Offset != next {
						t.Fatalf("%s/%d: offset %d, want %d", name, partition, rec.Offset, next)
					}
					next++
					fetchedAll[string(rec.Value)] = true
				}
			}
		}
	}
	if len(fetchedAll) != publishers*each {
		t.Errorf("Fetch returned %d records of %d", len(fetchedAll), publishers*each)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	total := uint64(0)
	for _, p := range m.parts {
		total += p.end
	}
	if total != publishers*each {
		t.Errorf("%d records stored, %d published", total, publishers*each)
	}
	t.Logf("%d faults", m.faults)
}
