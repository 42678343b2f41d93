package copies

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/mirror"
	"github.com/tidewire/tidewire/internal/backup"
	"github.com/tidewire/tidewire/internal/backup/objects"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

func sure[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// heldTarget is a node at which calls with records wait for each other. So a copy gets on only if it has several in flight.
type heldTarget struct {
	anyNode
	*restoreTarget
	free, together int // the first calls pass, and so many of the next ones must be in flight at once

	mu      sync.Mutex
	calls   int
	arrived chan struct{}
}

func startHeld(t *testing.T, free, together int) *heldTarget {
	address := clitest.StartNode(t, t.TempDir(), false).Addr().String()
	nodes := &restoreTarget{cn: &cli.Connection{App: new(cli.App), Timeout: time.Minute}, addresses: []string{address}, client: sure(client.Connect(t.Context(), address))}
	t.Cleanup(func() { nodes.close(); _ = nodes.client.Close() })
	return &heldTarget{anyNode: anyNode{nodes}, restoreTarget: nodes, free: free, together: together, arrived: make(chan struct{})}
}

func (h *heldTarget) cluster() mirror.Cluster { return mirror.Cluster{Admin: h, Client: h.client} }

func (h *heldTarget) Invoke(ctx context.Context, method string, request, answer any, options ...grpc.CallOption) error {
	if r, is := request.(*adminv1.RestoreRecordsRequest); is && (len(r.Runs) > 0 || r.Ahead != nil) {
		h.mu.Lock()
		h.calls++
		number := h.calls
		h.mu.Unlock()
		if number == h.free+h.together {
			close(h.arrived)
		} else if number > h.free {
			select {
			case <-h.arrived:
			case <-time.After(time.Minute):
				return fmt.Errorf("fewer than %d calls are in flight", h.together)
			}
		}
	}
	return h.anyNode.Invoke(ctx, method, request, answer, options...)
}

func (h *heldTarget) RestoreRecords(ctx context.Context, r *adminv1.RestoreRecordsRequest) (*adminv1.RestoreRecordsResponse, error) {
	return adminv1.NewStreamServiceClient(h).RestoreRecords(ctx, r)
}

// fill publishes records with different keys to a new stream.
func (h *heldTarget) fill(t *testing.T, partitions, records, size int) client.Stream {
	sure(h.client.CreateStream(t.Context(), client.StreamConfig{Name: "a", Partitions: partitions}))
	for i := range records {
		if err := h.client.PublishAsync(t.Context(), client.Message{Subject: "a", Key: fmt.Append(nil, i), Value: make([]byte, size)}, nil); err != nil {
			t.Fatal(err)
		}
	}
	if err := h.client.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	return sure(h.client.Stream(t.Context(), "a"))
}

func (h *heldTarget) has(t *testing.T, want client.Stream) {
	t.Helper()
	for _, p := range want.Partitions {
		for at := uint64(0); at < p.HighWatermark; {
			got := sure(h.client.Fetch(t.Context(), "a", p.Number, client.FromOffset(at)))
			if at += uint64(len(got.Records)); got.Next != at || got.HighWatermark != p.HighWatermark {
				t.Fatalf("partition %d has %d records below offset %d, and ends at %d", p.Number, at, got.Next, got.HighWatermark)
			}
		}
	}
}

// countedReads counts the round trips for records.
type countedReads struct {
	mirror.Source
	*client.Client
	reads int
}

func (c *countedReads) Read(ctx context.Context, st *mirror.Stream, partition int, from, end uint64) ([]wire.Run, uint64, error) {
	c.reads++
	return c.Source.Read(ctx, st, partition, from, end)
}

func (c *countedReads) FetchRuns(ctx context.Context, stream string, partition uint32, from uint64) (*client.Runs, error) {
	c.reads++
	return c.Client.FetchRuns(ctx, stream, partition, from)
}

func newMirror(t *testing.T, from, to *heldTarget) *mirror.Mirror {
	m := &mirror.Mirror{Name: "a", Target: to.cluster(), TargetAddress: "target", SkipConsumers: true, Note: func(text string) { t.Log(text) }}
	m.Source = m.FromTidewire(from.cluster())
	sure(m.Create(t.Context(), "source", 0))
	return m
}

func TestCopiesNeedFewRoundTrips(t *testing.T) {
	const records, size = 10, 1_000_000
	source := startHeld(t, 0, 0)
	st := source.fill(t, 1, records, size)

	t.Run("mirror", func(t *testing.T) {
		target := startHeld(t, 4, 2)
		m := newMirror(t, source, target)
		counted := &countedReads{Source: m.Source}
		m.Source = counted
		if err := m.Round(t.Context()); err != nil || counted.reads > records/2 || m.Progress().Copied != records {
			t.Fatalf("%d reads, %+v, %v", counted.reads, m.Progress(), err)
		}
		target.has(t, st)
	})

	t.Run("backup", func(t *testing.T) {
		store, counted := sure(objects.Open(t.TempDir())), &countedReads{Client: source.client}
		made := sure((&backup.Creation{Source: counted, Cluster: "c", Began: time.Now(),
			Streams: []backup.Stream{{ID: st.ID, Name: "a", Partitions: []backup.Partition{{End: records}}}}}).Create(t.Context(), store))
		if counted.reads > records/2 {
			t.Errorf("%d reads", counted.reads)
		}
		target := startHeld(t, 4, 2)
		into := sure(adminv1.NewStreamServiceClient(target).CreateStream(t.Context(),
			&adminv1.CreateStreamRequest{Stream: &adminv1.Stream{Name: "a", Restoring: true}}))
		sure((&backup.Restoration{Manifest: made.Manifest, Stream: &made.Streams[0], Target: target, ID: into.Stream.Id, Name: "a"}).Restore(t.Context(), store))
		target.has(t, st)
	})
}

func TestMirrorCopiesManyPartitionsAtOnce(t *testing.T) {
	const partitions = 12
	source, target := startHeld(t, 0, 0), startHeld(t, partitions/2, partitions/2)
	st := source.fill(t, partitions, 200, 10)
	m := newMirror(t, source, target)
	for range 2 { // the second round has nothing to copy
		if err := m.Round(t.Context()); err != nil || target.calls != partitions {
			t.Fatalf("%d calls, %v", target.calls, err)
		}
	}
	target.has(t, st)
}
