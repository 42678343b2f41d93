package consume

import (
	"context"
	"errors"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/internal/sources"
)

// A partition that stores the results of a consumer asks the leader of the consumer's partition, its input, which
// records are finished (package sources). This file has the question and its answer. sourcewatch.go decides when to ask.

// endedPageRanges is how many ranges one answer has.
const endedPageRanges = 1 << 15

// endedRequest asks the leader of a partition which records a consumer has finished.
type endedRequest struct {
	Stream    uint64
	Partition uint32
	Consumer  string
	From      uint64
}

// endedPage answers an endedRequest.
type endedPage struct {
	sources.Progress
	More bool `json:",omitempty"`
}

// generationOf returns the generation of a consumer as a source. It changes with a seek, and when the consumer or its
// stream is created again.
func (p *Partition) generationOf(c *consumers.Consumer) uint64 {
	const lowBits = 24 // those of the ID, above which the stream's creation time begins
	return max(uint64(p.part.Stream().Created)<<lowBits+c.ID, 1)
}

// Generation returns the generation of the member's consumer as a source, or 0 if the catalog lacks the consumer.
func (m *Member) Generation() uint64 {
	m.partition.mu.Lock()
	defer m.partition.mu.Unlock()
	if m.group.consumer.Definition == 0 {
		return 0
	}
	return m.partition.generationOf(m.group.consumer)
}

// endedHere serves an endedRequest at the leader.
func (cs *Consumers) endedHere(ctx context.Context, r endedRequest) (page endedPage, err error) {
	part, err := cs.replicas.FindLed(r.Stream, r.Partition)
	if err != nil {
		return page, err
	}
	if part.Confirm(ctx) != nil { // a deposed leader may not know that a record was delivered again
		return page, part.NotLeader()
	}
	p := Of(part)
	page, claimed := p.endedPage(r)
	// A job that a worker still runs has not ended if only the removal of its record has made it done. If the record
	// exists, the worker has stalled, and another one has finished the job.
	var finished []uint64
	var ranges []consumers.Range
	for _, offset := range claimed {
		ranges = append(ranges, consumers.Range{Start: offset, End: offset + 1})
	}
	err = p.readRanges(ctx, ranges, func(rec *replica.Record) bool {
		finished = append(finished, rec.Offset)
		return true
	})
	page.Ended = page.Ended.Without(offsets.Of(claimed...).Without(offsets.Of(finished...)))
	return page, err
}

// endedPage answers a request from the replicated state. claimed are the offsets of Queue.RunningRemoved.
func (p *Partition) endedPage(r endedRequest) (page endedPage, claimed []uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := p.state.Progress(r.Consumer)
	if c == nil {
		return page, nil
	}
	ended := c.Ended(r.From, endedPageRanges)
	page.Generation = p.generationOf(c)
	page.Carried = c.Carried()
	page.More = len(ended) == endedPageRanges
	for _, r := range ended {
		page.Ended.Append(offsets.Range(r))
	}
	if g := p.groups[r.Consumer]; g != nil && g.queue != nil {
		claimed = slices.Compact(g.queue.RunningRemoved())
	}
	return page, claimed
}

var (
	errInputDeleted = errors.New("the stream is deleted, and may return")
	errInputMoved   = errors.New("the consumer was moved during the query")
)

// progressOf returns the progress of a source, with all acks, commits, seeks and redrives that were confirmed before
// the call.
func (cs *Consumers) progressOf(ctx context.Context, key sources.Key) (progress sources.Progress, err error) {
	if st := cs.Catalog.State().Stream(key.Stream); st == nil || int(key.Partition) >= len(st.Partitions) {
		if err := cs.Catalog.Confirm(ctx); err != nil { // the stream may be new, or have grown
			return progress, err
		}
	}
	state := cs.Catalog.State()
	st := state.Stream(key.Stream)
	switch {
	case st == nil && len(state.DeletedStreams(key.Stream)) > 0:
		return progress, errInputDeleted
	case st == nil || int(key.Partition) >= len(st.Partitions):
		return progress, nil
	}
	r := endedRequest{Stream: st.ID, Partition: key.Partition, Consumer: key.Consumer}
	for {
		var page endedPage
		if err := cs.replicas.AtLeader(ctx, st, key.Partition, peer.AskEnded, r, &page); err != nil {
			return progress, err
		}
		if r.From > 0 && page.Generation != progress.Generation {
			return progress, errInputMoved
		}
		progress.Generation = page.Generation
		progress.Carried = page.Carried
		for _, ended := range page.Ended {
			progress.Ended.Append(ended)
		}
		if !page.More {
			return progress, nil
		}
		r.From = progress.Ended.End()
	}
}
