//go:build long

package test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
	"github.com/tidewire/tidewire/proto/wire"
)

// history is what the members of a consumer have seen. Each record has a key, and its number among the records of the key.
type history struct {
	t       *testing.T
	mu      sync.Mutex
	done    map[string]int  // how many records of a key were processed, in order
	settled map[string]bool // records that were answered; true: they must not come again
	floor   [3]uint64       // with positions: the settled position of each partition
	changed chan struct{}   // has one place
}

func (h *history) process(value string) {
	key, number, _ := strings.Cut(value, " ")
	n, _ := strconv.Atoi(number)
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.settled[value] {
		h.t.Errorf("record %q came again after it was settled", value)
	}
	if n > h.done[key] {
		h.t.Errorf("record %q came when only %d of its key were done", value, h.done[key])
	}
	h.done[key] = max(h.done[key], n+1)
}

func (h *history) settle(values []string) { h.answer(values, true) }

// answer notes that records were answered. sure: the answers are stored.
func (h *history) answer(values []string, sure bool) {
	h.mu.Lock()
	for _, v := range values {
		h.settled[v] = h.settled[v] || sure
	}
	h.mu.Unlock()
	select {
	case h.changed <- struct{}{}:
	default:
	}
}

// await waits until so many records are settled.
func (h *history) await(n int) {
	h.t.Helper()
	for late := time.After(harness.Timeout); ; {
		h.mu.Lock()
		now := len(h.settled)
		h.mu.Unlock()
		if now >= n {
			return
		}
		select {
		case <-h.changed:
		case <-late:
			h.t.Fatalf("%d of %d records were settled within %v", now, n, harness.Timeout)
		}
	}
}

// testMember is a client of one partition. It answers each record by itself, and connects again whenever that is necessary.
type testMember struct {
	*history
	nodes     []*harness.Server
	consume   wire.Consume
	conn      net.Conn
	in        []byte
	sent      []string // what each CONSUMED was about; "": not done
	next      uint64   // with positions: the offset that has to come
	unsettled []uint64 // with positions: the committed positions
}

func (m *testMember) run(ctx context.Context) {
	for i := 0; ctx.Err() == nil; i++ {
		err := m.session(ctx, m.nodes[i%len(m.nodes)].Address())
		var refused *wire.Error
		if errors.As(err, &refused) && !refused.Retriable() && refused.Code != wire.CodeNotLeader && refused.Code != wire.CodeUnknownStream {
			m.t.Error(err)
			return
		}
		select {
		case <-time.After(5 * time.Millisecond):
		case <-ctx.Done():
		}
	}
}

// read returns the next frame. While nothing comes, it sends PING.
func (m *testMember) read(ctx context.Context) (wire.Frame, error) {
	b := make([]byte, 64<<10)
	for {
		f, n, err := wire.Decode(m.in, wire.DefaultFrameLimit)
		if err == nil {
			f.Body = append([]byte(nil), f.Body...)
			m.in = m.in[n:]
			return f, nil
		}
		if !errors.Is(err, wire.ErrShort) {
			return f, err
		}
		_ = m.conn.SetReadDeadline(time.Now().Add(200 * time.Millisecond))
		n, err = m.conn.Read(b)
		m.in = append(m.in, b[:n]...)
		if errors.Is(err, os.ErrDeadlineExceeded) && ctx.Err() == nil {
			m.send(wire.Ping{}.AppendTo(nil, wire.OpPing, 0))
		} else if err != nil {
			return f, err
		}
	}
}

func (m *testMember) send(b []byte) { _, _ = m.conn.Write(b) } // if it fails, the next read fails

func (m *testMember) session(ctx context.Context, address string) (err error) {
	if m.conn, err = net.DialTimeout("tcp", address, time.Second); err != nil {
		return err
	}
	defer m.conn.Close()
	m.in, m.sent, m.unsettled = nil, nil, nil
	hello := wire.Hello{MinVersion: 1, MaxVersion: 1, Role: wire.RoleClient, Features: wire.FeatureConsumers, FrameLimit: wire.DefaultFrameLimit, Client: "member"}
	m.send(m.consume.AppendTo(hello.AppendTo([]byte(wire.Magic), 0), 1))
	for {
		f, err := m.read(ctx)
		if err != nil {
			return err
		}
		switch f.Op {
		case wire.OpError:
			e := new(wire.Error)
			if err := e.Decode(f.Body); err != nil {
				return err
			}
			if e.Code != wire.CodeNotHeld {
				return e
			}
			m.sent[e.Value-1] = ""
		case wire.OpOwner:
			var o wire.Ownership
			if err := o.Decode(f.Body); err != nil {
				return err
			}
			m.owner(o)
		case wire.OpRecords:
			if err := m.records(f); err != nil {
				return err
			}
		case wire.OpDeliver:
			if err := m.deliver(f); err != nil {
				return err
			}
		case wire.OpSettled:
			var s wire.Settled
			if err := s.Decode(f.Body); err != nil {
				return err
			}
			m.settled(s.Count)
		}
	}
}

func (m *testMember) settled(count uint64) {
	var values []string
	for i, v := range m.sent[:count] {
		if v != "" {
			values = append(values, strings.Split(v, "\n")...)
			m.sent[i] = ""
		}
	}
	m.mu.Lock()
	if n := uint64(len(m.unsettled)); n > 0 {
		m.floor[m.consume.Partition] = max(m.floor[m.consume.Partition], m.unsettled[min(count, n)-1])
	}
	m.mu.Unlock()
	m.settle(values)
}

func (m *testMember) owner(o wire.Ownership) {
	if o.Change == wire.OwnershipRecalled {
		m.send(wire.Ownership{Change: wire.OwnershipReturned}.AppendTo(nil, 1))
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if floor := m.floor[m.consume.Partition]; o.Offset < floor {
		m.t.Errorf("partition %d is granted from %d, but %d was settled", m.consume.Partition, o.Offset, floor)
	}
	m.next = o.Offset
}

// values returns the records of a frame from offset first on.
func values(runs []byte, first uint64) (offsets []uint64, all []string, err error) {
	for len(runs) > 0 {
		var run wire.Run
		if run, runs, err = wire.NextRun(runs); err != nil {
			return nil, nil, err
		}
		base := run.Base
		for rest := run.Batches; len(rest) > 0; {
			b, err := wire.ParseBatch(rest)
			if err == nil {
				err = b.Verify()
			}
			if err != nil {
				return nil, nil, err
			}
			raw, err := b.Raw(nil)
			if err != nil {
				return nil, nil, err
			}
			it := b.Iterate(raw)
			for rec := (wire.Record{}); it.Next(&rec); {
				if at := base + uint64(rec.OffsetDelta); at >= first {
					offsets, all = append(offsets, at), append(all, string(rec.Value))
				}
			}
			base += uint64(b.Span)
			rest = rest[len(b.Bytes):]
		}
	}
	return offsets, all, nil
}

func (m *testMember) records(f wire.Frame) error {
	var h wire.RecordsHeader
	runs, err := h.Decode(f.Body)
	if err != nil {
		return err
	}
	offsets, all, err := values(runs, h.First)
	if err != nil {
		return err
	}
	for i, at := range offsets {
		if at != m.next {
			m.t.Errorf("partition %d: record %d came, want %d", h.Partition, at, m.next)
		}
		m.next = at + 1
		m.process(all[i])
	}
	m.sent, m.unsettled = append(m.sent, strings.Join(all, "\n")), append(m.unsettled, h.Next)
	c := wire.Consumed{Stream: h.Stream, Partition: h.Partition, Offset: h.First, Count: h.Next - h.First, Outcome: wire.OutcomeDone}
	m.send(wire.Credit{Bytes: uint64(len(f.Body) + wire.HeaderBytes)}.AppendTo(c.AppendTo(nil, 1), 1))
	return nil
}

func (m *testMember) deliver(f wire.Frame) error {
	var h wire.DeliverHeader
	runs, err := h.Decode(f.Body)
	if err != nil {
		return err
	}
	offsets, all, err := values(runs, 0)
	if err != nil {
		return err
	}
	var out []byte
	for i, at := range offsets {
		c := wire.Consumed{Stream: h.Records.Stream, Partition: h.Records.Partition, Offset: at, Count: 1, Outcome: wire.OutcomeDone}
		if h.Deliveries == 1 && at%50 == 7 { // it fails now and then
			c.Outcome, c.Delay, all[i] = wire.OutcomeRetry, time.Millisecond, ""
		} else {
			m.process(all[i])
		}
		m.sent = append(m.sent, all[i])
		out = c.AppendTo(out, 1)
	}
	m.send(wire.Credit{Bytes: uint64(len(f.Body) + wire.HeaderBytes)}.AppendTo(out, 1))
	return nil
}

// TestClusterConsumers kills the leaders of a stream with SIGKILL while members process its records. Each record is processed, none after it
// was settled, and those of a key in their order.
func TestClusterConsumers(t *testing.T) {
	t.Parallel()
	for name, config := range map[string]wire.ConsumerConfig{
		"positions": {Kind: wire.KindPositions, Filters: []string{"jobs.>"}},
		"queue":     {Kind: wire.KindQueue, Filters: []string{"jobs.>"}, AckWait: 5 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			testClusterConsumers(t, config)
		})
	}
}

func testClusterConsumers(t *testing.T, config wire.ConsumerConfig) {
	const keys, each = 40, 50
	c := harness.NewCluster(t, harness.ClusterConfig{})
	cl := harness.Connect(t, c.Addresses())
	ctx, cancel := context.WithCancel(harness.Context(t))
	st, err := cl.CreateStream(ctx, client.StreamConfig{Name: "jobs", Subjects: []string{"jobs.>"}, Partitions: 3})
	if err != nil {
		t.Fatal(err)
	}
	h := &history{t: t, done: map[string]int{}, settled: map[string]bool{}, changed: make(chan struct{}, 1)}
	var members sync.WaitGroup
	defer members.Wait()
	defer cancel()
	for i := range 6 {
		m := &testMember{history: h, nodes: c.Nodes, consume: wire.Consume{Stream: st.ID, Partition: uint32(i % 3), Consumer: "workers",
			Member: fmt.Sprint("member-", i/3), Config: config, Credit: 1 << 20, Session: 2 * time.Second}}
		if config.Kind == wire.KindQueue {
			m.consume.MaxInFlight = 20
		}
		members.Go(func() { m.run(ctx) })
	}
	journal := harness.NewJournal(1, "jobs", 3)
	for n := range each {
		for k := range keys {
			key := fmt.Sprint("key-", k)
			if err := cl.PublishAsync(ctx, client.Message{Subject: "jobs.new", Key: []byte(key), Value: fmt.Appendf(nil, "%s %d", key, n)}, nil); err != nil {
				t.Fatal(err)
			}
		}
		if err := cl.Flush(ctx); err != nil {
			t.Fatal(err)
		}
		if n == each/3 || n == 2*each/3 {
			h.await(keys * n / 2)
			leader := c.Leader(journal, 0)
			leader.Kill()
			h.await(keys * n * 3 / 4)
			c.Start(leader)
		}
	}
	h.await(keys * each)
}
