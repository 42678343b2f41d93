package consume

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/record/offsets"
)

// A failed job ends with its record. If retention deletes the record, or all its copies are corrupt, the job counts as
// lost. If the record is erased, has expired, is replaced by compaction or does not match the queue's filters, the job
// is discarded, as an unprocessed one is skipped. The queue does not read these records, so the leader looks for them.

// pruneShare limits the search for missing records to one part in so many of the time.
const pruneShare = 20

// pruning is the state of the search for failed jobs without a record. Partition.mu guards it.
type pruning struct {
	running   bool
	notBefore time.Time
	searched  map[uint64]pruneCause // by the ID of the consumer
}

// pruneCause changes when failed jobs may have lost their records.
type pruneCause struct {
	elected   time.Time
	revision  uint64 // of the consumer
	erasures  uint64
	removals  uint64
	gapsBelow uint64
	corrupt   uint64 // offsets
}

// pruneSoonLocked counts the failed jobs that retention has deleted as lost, and starts a search for those whose
// records may be missing otherwise. The node calls it periodically.
func (p *Partition) pruneSoonLocked(now time.Time) {
	if !p.leads || p.pruning.running || p.part.Stream().RefusesConsumers() != nil {
		return
	}
	var due []string
	var causes map[uint64]pruneCause
	for c := range p.state.All() {
		if !c.HasFailed() {
			continue
		}
		p.loseFailedLocked(c)
		cause := pruneCause{
			elected:   p.election.since,
			revision:  c.Revision,
			erasures:  p.part.Erasures.Changes(),
			removals:  p.part.Erasures.Removals(),
			gapsBelow: p.part.GapsBelow(),
			corrupt:   p.part.CountCorrupt(),
		}
		if causes == nil {
			causes = make(map[uint64]pruneCause)
		}
		causes[c.ID] = cause
		hasAll := p.part.Gapless() && env.CoversAll(p.part.Stream(), c.Config.Filters)
		anyTime := p.part.Hides() || p.part.Latest() != nil // records expire or are compacted without a change of cause
		changed := anyTime || cause != p.pruning.searched[c.ID]
		if changed && !hasAll {
			due = append(due, c.Name)
		}
	}
	if len(due) == 0 || now.Before(p.pruning.notBefore) {
		return
	}
	p.pruning.running = p.node.Requests.Go(func() {
		err := p.prune(p.node.Ctx, due)
		if err != nil && p.part.Leads() && p.node.Ctx.Err() == nil {
			p.part.TaskFailed("failed_jobs", err)
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		p.pruning = pruning{notBefore: now.Add(pruneShare * time.Since(now))}
		if err == nil {
			p.pruning.searched = causes
		}
	})
}

// loseFailedLocked counts the failed jobs below the start of the log as lost.
func (p *Partition) loseFailedLocked(c *consumers.Consumer) {
	start := p.part.Start()
	count := c.CountFailed(consumers.Range{End: start})
	if count == 0 {
		return
	}
	p.node.Log.Warn("retention has deleted failed jobs that nobody had redriven or discarded",
		zap.String("consumer", c.Name), zap.String("stream", p.part.Stream().Name),
		zap.Uint32("partition", p.part.Number), zap.Uint64("records", count))
	p.commands.LoseFailed(c.ID, consumers.Range{End: start})
	if g := p.groups[c.Name]; g != nil && g.queue != nil {
		g.afterLocked(g.pumpLocked) // the queue may have been full of them
	}
	p.flushLocked()
}

// loseCorruptLocked counts the failed jobs in r as lost, because no replica has a good copy of their records.
func (p *Partition) loseCorruptLocked(c *consumers.Consumer, r consumers.Range) {
	count := c.CountFailed(r)
	if count == 0 {
		return
	}
	p.node.Log.Error("failed jobs are lost, because their records are corrupt",
		zap.String("consumer", c.Name), zap.String("stream", p.part.Stream().Name),
		zap.Uint32("partition", p.part.Number), zap.Uint64("offset", r.Start), zap.Uint64("records", count))
	p.part.Count.Lost.Add(count)
	p.commands.LoseFailed(c.ID, r)
}

// PruneFailedJobs discards the failed jobs whose records are missing, with their reasons. An erasure calls it before it
// ends.
func (p *Partition) PruneFailedJobs(ctx context.Context) error {
	var names []string
	p.mu.Lock()
	for name := range p.state.Names() {
		if p.state.Progress(name).HasFailed() {
			names = append(names, name)
		}
	}
	p.mu.Unlock()
	return p.prune(ctx, names)
}

func (p *Partition) prune(ctx context.Context, names []string) error {
	for _, name := range names {
		for from := uint64(0); from < math.MaxUint64; {
			var err error
			from, err = p.pruneFrom(ctx, name, from)
			if err != nil {
				return fmt.Errorf("queue %s: %w", name, err)
			}
		}
	}
	return nil
}

// pruneFrom checks the first failed jobs of a queue from an offset on. It returns where to continue, or the highest
// offset if there are no more.
func (p *Partition) pruneFrom(ctx context.Context, name string, from uint64) (next uint64, err error) {
	var jobs []consumers.Range
	var filters []string
	p.mu.Lock()
	c := p.state.Progress(name)
	if c != nil {
		jobs = c.FirstFailedJobs(from, rangesAtOnce)
		filters = c.Config.Filters
	}
	p.mu.Unlock()
	if len(jobs) == 0 {
		return math.MaxUint64, nil
	}
	next = jobs[len(jobs)-1].End
	var found offsets.Set
	var corrupt []consumers.Range
	visit := func(rec *replica.Record) bool {
		if env.Matches(filters, rec.Subject) {
			found.Append(offsets.Range{Start: rec.Offset, End: rec.Offset + 1})
		}
		return true
	}
	err = p.readRangesAndLosses(ctx, jobs, visit, func(r consumers.Range) { corrupt = append(corrupt, r) })
	missing := without(jobs, found)
	if err != nil || len(missing) == 0 {
		return next, err
	}
	return next, p.Command(func(out *consumers.Commands) {
		if !slices.Equal(c.Config.Filters, filters) {
			return // the next search has the new filters
		}
		p.loseFailedLocked(c)
		for _, r := range corrupt {
			p.loseCorruptLocked(c, r)
		}
		out.Discard(c.ID, missing)
		if g := p.groups[name]; g != nil && g.queue != nil {
			g.afterLocked(g.pumpLocked)
		}
	})
}
