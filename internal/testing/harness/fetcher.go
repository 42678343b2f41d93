package harness

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// deliveries has the record that readers received at each offset, from any node and at any time. A record that was once
// readable must stay at its offset. If a node returns a record that is not committed, another node or the final check
// contradicts it.
type deliveries struct {
	mu         sync.Mutex
	partitions [][]delivery // by offset
}

type delivery struct {
	recordID
	any bool
}

// delivered notes what a reader received, and returns an error if a reader received another record at that offset before.
func (j *Journal) delivered(partition uint32, offset uint64, id recordID) error {
	j.deliveries.mu.Lock()
	defer j.deliveries.mu.Unlock()
	if partition >= j.Partitions {
		return fmt.Errorf("the stream has no partition %d", partition)
	}
	p := &j.deliveries.partitions[partition]
	for uint64(len(*p)) <= offset {
		*p = append(*p, delivery{})
	}
	s := &(*p)[offset]
	if s.any && s.recordID != id {
		return fmt.Errorf(
			"partition %d, offset %d: one reader received record %d of producer %d, another received record %d of producer %d",
			partition, offset, s.sequence, s.producer, id.sequence, id.producer)
	}
	*s = delivery{recordID: id, any: true}
	return nil
}

// Fetcher reads everything from one node, and only from that node, while faults happen. It uses the three kinds of read
// in turn, and compares each answer with what was acknowledged before the request.
type Fetcher struct {
	journal *Journal
	address string
	cancel  context.CancelFunc
	done    chan struct{}
	next    []uint64      // by partition
	reads   [3]int        // by wire.Read: how many were answered
	varied  chan struct{} // closed when each kind was answered
	err     error
}

// StartFetcher begins to read. If the node does not answer, the Fetcher tries again until Finish or the end of the test.
func StartFetcher(t testing.TB, j *Journal, address string) *Fetcher {
	ctx, cancel := context.WithCancel(context.Background())
	w := &Fetcher{
		journal: j,
		address: address,
		cancel:  cancel,
		done:    make(chan struct{}),
		varied:  make(chan struct{}),
		next:    make([]uint64, j.Partitions),
	}
	t.Cleanup(func() { cancel(); <-w.done })
	go w.run(ctx)
	return w
}

// errWrong marks answers that no node may give. Other errors only mean that the node does not answer.
var errWrong = errors.New("a wrong answer")

func (w *Fetcher) run(ctx context.Context) {
	defer close(w.done)
	again := time.NewTicker(20 * time.Millisecond)
	defer again.Stop()
	for {
		if err := w.session(ctx); errors.Is(err, errWrong) {
			w.err = err
			w.journal.fail(err)
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-again.C:
		}
	}
}

// session reads through one connection until that fails.
func (w *Fetcher) session(ctx context.Context) error {
	r, err := dialReader(w.journal.Dial, w.address, 10*time.Second) // the network may lose the answer
	if err != nil {
		return err
	}
	defer r.Close()
	defer context.AfterFunc(ctx, func() { _ = r.Close() })()
	info, err := r.Stream(w.journal.Stream)
	if err != nil {
		return err
	}
	for turn := 0; ctx.Err() == nil && !r.goaway; turn++ {
		partition := uint32(turn) % w.journal.Partitions
		err := w.read(r, info.ID, partition, wire.Read(turn/int(w.journal.Partitions)%3))
		var refused *wire.Error
		if errors.As(err, &refused) && refused.Retriable() && refused.Bits&wire.ErrorEndsConnection == 0 {
			continue // the node may refuse a read that it cannot serve now
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (w *Fetcher) read(r *Reader, stream uint64, partition uint32, kind wire.Read) error {
	j := w.journal
	acked := j.ackedEnds[partition].Load() // before the request
	ask := wire.Fetch{
		Stream:    stream,
		Partition: partition,
		Start:     wire.Start{From: wire.FromOffset, Value: w.next[partition]},
		MaxBytes:  64 << 10,
		MaxWait:   100 * time.Millisecond,
		Read:      kind,
	}
	if kind == wire.ReadMinOffset {
		if acked == 0 {
			return nil
		}
		ask.MinOffset = acked - 1
	}
	h, next, err := r.Fetch(ask, math.MaxUint64, func(offset uint64, rec *wire.Record) error {
		writer, sequence, err := j.identify(rec)
		if err == nil {
			err = j.delivered(partition, offset, recordID{producer: writer.number, sequence: sequence})
		}
		if err != nil {
			return fmt.Errorf("%w of %s at offset %d of partition %d: %w", errWrong, w.address, offset, partition, err)
		}
		return nil
	})
	if err != nil {
		return err
	}
	hasRecords := next > w.next[partition]
	w.next[partition] = next
	switch {
	case h.HighWatermark >= acked:
	case kind == wire.ReadLinearizable, kind == wire.ReadMinOffset && hasRecords:
		return fmt.Errorf(
			"%w of %s: a read of kind %d in partition %d was served up to high watermark %d, but offset %d was acknowledged before",
			errWrong, w.address, kind, partition, h.HighWatermark, acked-1)
	}
	w.reads[kind]++
	if w.reads[kind] == 1 && !slices.Contains(w.reads[:], 0) {
		close(w.varied)
	}
	return nil
}

// Finish stops the Fetcher. The test fails if an answer was wrong, or if the node never answered one of the kinds of read.
func (w *Fetcher) Finish(t testing.TB) {
	t.Helper()
	select { // a short load can end before the Fetcher has tried each kind
	case <-w.varied:
	case <-w.done:
	case <-time.After(Timeout):
	}
	w.cancel()
	<-w.done
	if w.err != nil {
		t.Error(w.err)
		return
	}
	for kind, n := range w.reads {
		if n == 0 {
			t.Errorf("%s answered no read of kind %d", w.address, kind)
		}
	}
}
