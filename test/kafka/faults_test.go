package kafka

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	native "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
	"github.com/tidewire/tidewire/proto/wire"
)

// TestFaults kills leaders and the coordinator, and cuts them from the other nodes, while idempotent producers and a group of franz-go work.
// Both must go on during each fault. No acknowledged record may be lost, doubled or moved, and the group may skip none.
//
// TIDEWIRE_FAULTS is the number of faults. The first four are one of each kind.
func TestFaults(t *testing.T) {
	t.Parallel()
	sw := harness.NewSwitch(t)
	c := startCluster(t, harness.ClusterConfig{Switch: sw}, "")
	bypassSwitch(t, c)
	j := harness.NewJournal(harness.Seed(t), "orders", partitions)
	j.NewStream(t, c.nodes.Addresses())
	g := startGroup(t, c, j)
	finish := []func(){startProducer(t, g, kgo.NoCompression()), startProducer(t, g, kgo.SnappyCompression())}
	g.goesOn(t)

	for n := range harness.Count(t, "TIDEWIRE_FAULTS", 4) {
		victim, role := c.coordinator(t), "the coordinator"
		if n%2 == 1 { // of a partition that the coordinator does not lead, if there is one
			coordinator := victim
			for i := 0; i < partitions && victim == coordinator; i++ {
				victim, role = c.nodes.Leader(j, uint32(n+i)%partitions), "a leader"
			}
		}
		began := time.Now()
		if n%4 < 2 {
			victim.Kill()
			g.goesOn(t)
			t.Logf("the clients went on %.1f s after a kill of %s", time.Since(began).Seconds(), role)
			victim.Start()
		} else {
			sw.Isolate(victim.Address())
			g.goesOn(t)
			t.Logf("the clients went on %.1f s after a cut of %s", time.Since(began).Seconds(), role)
			sw.Heal()
		}
	}

	c.coordinator(t) // waits until the cluster is well
	for _, f := range finish {
		f()
	}
	for _, err := range j.Failures() {
		t.Error(err)
	}
	stored := c.nodes.MustCheck(j)
	if int64(stored.Acked) != j.Submitted() {
		t.Fatalf("%d of %d records are acknowledged", stored.Acked, j.Submitted())
	}
	g.finish(t, int64(stored.Acked))
}

// bypassSwitch has later clients connect to the nodes directly. The switch would accept a connection for a dead node: see proxy.kill.
func bypassSwitch(t *testing.T, c *cluster) {
	direct := make(map[string]string) // by advertised address
	await(t, func() error {
		all, err := kadm.NewClient(c.client).BrokerMetadata(t.Context())
		for _, b := range all.Brokers {
			direct[fmt.Sprint(b.Host, ":", b.Port)] = c.nodes.Nodes[b.NodeID-1].Address()
		}
		if len(direct) < len(c.nodes.Nodes) {
			return fmt.Errorf("the brokers are %v (%v)", direct, err)
		}
		return nil
	})
	c.options = append(c.options, kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, cmp.Or(direct[address], address))
	}))
	c.client = c.connect(t)
}

// startProducer produces the records of a new writer of the group's journal, about a thousand a second. finish waits for the last answer.
func startProducer(t *testing.T, g *group, codec kgo.CompressionCodec) (finish func()) {
	j := g.journal
	client := g.cluster.connect(t, kgo.ProducerBatchCompression(codec), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProduceRequestTimeout(2*time.Second),
		kgo.ProducerOnDataLossDetected(func(_ string, partition int32) {
			t.Errorf("partition %d has refused the sequence of a producer", partition)
		}))
	writer := j.Writer()
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		tick := time.NewTicker(time.Millisecond)
		defer tick.Stop()
		for ; ctx.Err() == nil; <-tick.C {
			sequence, m := writer.Next()
			g.produced(m.Time)
			r := &kgo.Record{Topic: j.Stream, Partition: int32(wire.PartitionOf(m.Subject, m.Key, partitions)), Key: m.Key, Value: slices.Clone(m.Value),
				Timestamp: m.Time, Headers: []kgo.RecordHeader{{Key: subjectHeader, Value: []byte(m.Subject)}}}
			for _, h := range m.Headers {
				r.Headers = append(r.Headers, kgo.RecordHeader{Key: h.Name, Value: h.Value})
			}
			client.Produce(t.Context(), r, func(r *kgo.Record, err error) {
				// Kafka's answer names no epoch and no quorum.
				writer.Complete(sequence, native.Ack{Stream: r.Topic, Partition: uint32(r.Partition), Offset: uint64(r.Offset), Epoch: 1, Quorum: 2, Voters: 3}, err)
			})
		}
	})
	return func() {
		stop()
		running.Wait()
		must(t, client.Flush(harness.Context(t)))
	}
}

const subjectHeader = "Tidewire-Record-Subject"

// group is two members that read the stream of a journal. The group has the name of the stream.
type group struct {
	cluster *cluster
	journal *harness.Journal
	stop    func()

	mu   sync.Mutex
	came []*kgo.Record     // with those that came again
	next [partitions]int64 // all records before this offset have come

	// The times of the journal's records rise with their sequences.
	newest time.Time         // of all records that producers have got
	since  time.Time         // newest, when goesOn began
	fresh  [partitions]int64 // the offset after the first record with a later time; 0 until it has come
}

func startGroup(t *testing.T, c *cluster, j *harness.Journal) *group {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	g := &group{cluster: c, journal: j, stop: func() { cancel(); running.Wait() }}
	t.Cleanup(g.stop)
	for range 2 {
		member := c.connect(t, franzMember([]string{j.Stream}, j.Stream)...)
		running.Go(func() {
			if err := franzPoll(ctx, member, func(r *kgo.Record) { g.got(t, r) }); err != nil {
				t.Errorf("a member has ended: %v", err)
			}
		})
	}
	return g
}

// produced notes the time of a record that a producer is about to get.
func (g *group) produced(at time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if at.After(g.newest) {
		g.newest = at
	}
}

func (g *group) got(t *testing.T, r *kgo.Record) {
	g.mu.Lock()
	defer g.mu.Unlock()
	next := &g.next[r.Partition]
	if r.Offset > *next {
		t.Errorf("the group has skipped from offset %d to %d of partition %d", *next, r.Offset, r.Partition)
	}
	if g.fresh[r.Partition] == 0 && r.Timestamp.After(g.since) {
		g.fresh[r.Partition] = r.Offset + 1
	}
	g.came, *next = append(g.came, r), max(*next, r.Offset+1)
}

func (g *group) read() [partitions]int64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.next
}

// committed is cluster.committed, and checks that the group has read what it has committed.
func (g *group) committed(t *testing.T) ([partitions]int64, error) {
	t.Helper()
	offsets, err := g.cluster.committed(t, g.journal.Stream, g.journal.Stream)
	for p, next := range g.read() {
		if offsets[p] > next {
			t.Fatalf("the group has committed offset %d of partition %d, but read only up to %d", offsets[p], p, next)
		}
	}
	return offsets, err
}

// goesOn waits until the group has committed, in each partition, a record that was produced after the call.
func (g *group) goesOn(t *testing.T) {
	t.Helper()
	g.mu.Lock()
	g.since, g.fresh = g.newest, [partitions]int64{}
	g.mu.Unlock()
	await(t, func() error {
		if failures := g.journal.Failures(); len(failures) > 0 {
			t.Fatal(failures[0])
		}
		offsets, err := g.committed(t)
		g.mu.Lock()
		defer g.mu.Unlock()
		for p, fresh := range g.fresh {
			if fresh == 0 || offsets[p] < fresh {
				return fmt.Errorf("partition %d stalls: the group has read up to %v and committed %v (%v)", p, g.next, offsets, err)
			}
		}
		return nil
	})
}

// finish waits until the group has read and committed all records. Then it compares each that has come with the journal.
func (g *group) finish(t *testing.T, records int64) {
	t.Helper()
	await(t, func() error {
		offsets, err := g.committed(t)
		if sum(offsets) != records {
			return fmt.Errorf("the group has committed %v of %d records (%v)", offsets, records, err)
		}
		return nil
	})
	g.stop()
	for _, r := range g.came {
		must(t, g.journal.Published(uint64(r.Offset), uint32(r.Partition), nativeRecord(t, r)))
	}
	t.Logf("%d records, and %d came again", records, int64(len(g.came))-records)
}

func sum(offsets [partitions]int64) (all int64) {
	for _, o := range offsets {
		all += o
	}
	return all
}

// nativeRecord returns a record in the form that the journal checks. Only a batch can give it headers.
func nativeRecord(t *testing.T, r *kgo.Record) *wire.Record {
	subject, headers := r.Topic, []wire.Header(nil)
	for _, h := range r.Headers {
		if h.Key == subjectHeader {
			subject = string(h.Value)
		} else {
			headers = append(headers, wire.Header{Name: []byte(h.Key), Value: h.Value})
		}
	}
	var b wire.Builder
	b.Reset(nil, wire.MaxBatch)
	must(t, b.Append(subject, r.Key, r.Value, headers, r.Timestamp.UnixMilli()))
	batch, err := wire.ParseBatch(b.Finish(0, false))
	must(t, err)
	raw, err := batch.Raw(nil)
	must(t, err)
	out, records := new(wire.Record), batch.Iterate(raw)
	records.Next(out)
	must(t, records.Err())
	return out
}
