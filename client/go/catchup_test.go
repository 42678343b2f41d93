package client

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

// runCatchUp runs CatchUp to its end and returns what it yields.
func runCatchUp(t *testing.T, s *Subscription) <-chan result[[]string] {
	return async(func() (got []string, _ error) {
		for rec, err := range s.CatchUp(t.Context()) {
			if e := (*Error)(nil); errors.As(err, &e) {
				got = append(got, e.Code.String())
			} else if err != nil {
				return got, err
			} else {
				got = append(got, fmt.Sprintf("%d/%d=%s", rec.Partition, rec.Offset, rec.Value))
			}
		}
		return got, nil
	})
}

// ordersEndingAt returns the stream orders with one partition for each of these high watermarks.
func ordersEndingAt(ends ...uint64) wire.StreamInfo {
	s := orders(len(ends))
	for i, end := range ends {
		s.Partitions[i].HighWatermark = end
	}
	return s
}

// batchOf encodes records with these subjects and without values.
func batchOf(subjects ...string) []byte {
	var b wire.Builder
	b.Reset(nil, wire.MaxBatch)
	for _, subject := range subjects {
		if err := b.Append(subject, nil, nil, nil, 1); err != nil {
			panic(err)
		}
	}
	return b.Finish(0, false)
}

// CatchUp ends after the last existing record. Then All continues with new records.
func TestCatchUp(t *testing.T) {
	_, s, p, corr := subscription(t)
	p.send(recordsFrame(corr, 0, 0, 3, newBatch("0", "1", "2")))
	p.send(recordsFrame(corr, 1, 0, 1, newBatch("0")))
	arrived(t, s, 1, 1)
	r := runCatchUp(t, s)
	p.metadata(ordersEndingAt(3, 1))
	got := wait(t, r)
	wantRecords(t, got.value, "0/0=0", "0/1=1", "0/2=2", "1/0=0")
	r = runCatchUp(t, s)
	p.metadata(ordersEndingAt(3, 1))
	wantRecords(t, wait(t, r).value)
	p.send(recordsFrame(corr, 0, 3, 4, newBatch("3")))
	wantRecords(t, read(t, s, 1), "0/3=3")
}

// The node does not report records at the end that the filter leaves out. So the client checks whether another record will come.
func TestCatchUpWithFilter(t *testing.T) {
	for _, comes := range []bool{false, true} {
		t.Run(fmt.Sprintf("comes=%t", comes), func(t *testing.T) {
			_, s, p, corr := subscription(t)
			p.send(recordsFrame(corr, 0, 0, 3, newBatch("0", "1", "2")))
			arrived(t, s, 0, 3)
			r := runCatchUp(t, s)
			p.metadata(ordersEndingAt(6, 0))
			fetch, m := p.fetch()
			if m.Partition != 0 || m.Start != (wire.Start{From: wire.FromOffset, Value: 3}) {
				t.Fatalf("FETCH %+v", m)
			}
			if !comes {
				p.send(recordsFrame(fetch, 0, 3, 6, batchOf("other", "other", "other")))
				wantRecords(t, wait(t, r).value, "0/0=0", "0/1=1", "0/2=2")
				return
			}
			p.send(recordsFrame(fetch, 0, 3, 6, batchOf("other", "orders.new", "other")))
			p.send(recordsFrame(corr, 0, 4, 5, newBatch("4")))
			wantRecords(t, wait(t, r).value, "0/0=0", "0/1=1", "0/2=2", "0/4=4")
		})
	}
}

// CatchUp does not wait for a stream that is deleted meanwhile.
func TestCatchUpWithDeletedStream(t *testing.T) {
	_, s, p, corr := subscription(t)
	r := runCatchUp(t, s)
	p.metadata(ordersEndingAt(1, 0))
	fetch, _ := p.fetch()
	p.send(recordsFrame(fetch, 0, 0, 1, newBatch("0")))
	p.fail(corr, wire.Error{Code: wire.CodeUnknownStream})
	fetch, _ = p.fetch()
	p.fail(fetch, wire.Error{Code: wire.CodeUnknownStream, Bits: wire.ErrorEndsCorr})
	wantRecords(t, wait(t, r).value, "UNKNOWN_STREAM")
}

// The losses of two partitions usually end at the same offset.
func TestCatchUpReportsALossAtTheEnd(t *testing.T) {
	for noticed, want := range map[string]int{"": 1, "orders/0": 1, "orders/1": 2} {
		_, s, p, corr := subscription(t)
		if noticed != "" {
			p.fail(corr, wire.Error{Code: wire.CodeDataLoss, Value: 6, Message: noticed})
		}
		p.send(recordsFrame(corr, 1, 6, 7))
		arrived(t, s, 1, 7)
		r := runCatchUp(t, s)
		p.metadata(ordersEndingAt(6, 7))
		fetch, _ := p.fetch()
		p.fail(fetch, wire.Error{Code: wire.CodeDataLoss, Bits: wire.ErrorEndsCorr, Value: 6, Message: "orders/0"})
		wantRecords(t, wait(t, r).value, slices.Repeat([]string{"DATA_LOSS"}, want)...)
	}
}

func TestCatchUpBeyondTheEnd(t *testing.T) {
	_, s, p, corr := subscription(t)
	p.send(recordsFrame(corr, 0, 0, 2, newBatch("0", "1")))
	read(t, s, 2)
	r := runCatchUp(t, s)
	p.metadata(ordersEndingAt(1, 0))
	fetch, _ := p.fetch()
	p.fail(fetch, wire.Error{Code: wire.CodeOffsetRange, Bits: wire.ErrorEndsCorr, Value: 1})
	wantRecords(t, wait(t, r).value, wire.CodeOffsetRange.String())
}
