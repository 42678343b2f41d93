package consume

import (
	"errors"
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

// redriveTracker tracks which dead letters of a partition are redriven or discarded. It stores that as the progress
// of a queue on the dead-letter subject: such a letter counts as acked.
type redriveTracker struct {
	*Partition
	name   string // of the tracking queue
	dryRun bool   // a dry run: store nothing
	from   uint64 // the records from this offset on are not marked yet
}

// trackerName returns the name of the tracking queue of r. It includes a hash of the dead-letter subject if a consumer
// with another filter has the plain name, or if the queue with the hash exists already.
func trackerName(p *Partition, r *api.Redrive) string {
	ours := func(c *View) bool {
		return c != nil && slices.Equal(c.Config.Filters, []string{r.DeadLetter})
	}
	plain := r.Consumer + api.RedriveSuffix
	hashed := fmt.Sprintf("%s-%08x%s", r.Consumer, crc32.ChecksumIEEE([]byte(r.DeadLetter)), api.RedriveSuffix)
	c := p.View(plain)
	plainTaken := c != nil && !ours(c)
	if plainTaken || ours(p.View(hashed)) {
		return hashed
	}
	return plain
}

// begin creates the tracking queue, unless it exists. It refuses if another consumer or a worker uses the name.
func (t *redriveTracker) begin(r *api.Redrive) error {
	defer t.Claim(t.name)()
	c := t.View(t.name)
	used := c != nil && c.Live
	missing := c == nil || c.Dormant
	isQueue := c == nil || c.Config.Kind == wire.KindQueue
	ours := c == nil || slices.Equal(c.Config.Filters, []string{r.DeadLetter})
	t.from = t.nextUnprocessed(t.name, t.from)
	switch {
	case !ours: // that consumer has skipped the letters, and the caller may lack the permission to move it
		return &wire.Error{Code: wire.CodeConsumerExists, Message: fmt.Sprintf(
			"the redrive needs the name %s for a queue of %s, but a consumer with another filter has it: remove that with `tidewire consumer rm %[1]s`",
			t.name, r.DeadLetter)}
	case used:
		return &wire.Error{Code: wire.CodeConsumerExists,
			Message: "workers read the queue " + t.name +
				", which remembers the letters that were published again: stop them first"}
	case !isQueue:
		return &wire.Error{Code: wire.CodeConsumerExists,
			Message: t.name + " is a consumer group, but the redrive needs a queue of this name: remove the group"}
	case missing && !t.dryRun:
		return t.Command(func(out *consumers.Commands) {
			out.Configure(t.name, t.from, &wire.ConsumerConfig{Kind: wire.KindQueue, Filters: []string{r.DeadLetter}})
		})
	}
	return nil
}

// letters returns the dead letters of a chunk that are not redriven yet.
func (t *redriveTracker) letters(chunk replica.Chunk, r *api.Redrive) (all []letter, err error) {
	var failed error
	err = chunk.Records(func(rec *replica.Record) {
		offset := rec.Offset
		isLetter := offset >= t.from && string(rec.Subject) == r.DeadLetter
		if failed == nil && isLetter && !t.published(offset) {
			var l *letter
			l, failed = letterOf(t.Replica(), offset, rec.Record, r)
			if l != nil {
				l.stored = rec.Stored
				all = append(all, *l)
			}
		}
	})
	return all, errors.Join(err, failed)
}

func (t *redriveTracker) published(offset uint64) bool {
	return t.nextUnprocessed(t.name, offset) != offset
}

// markUpTo marks the records of [from, to) as redriven, and advances from.
func (t *redriveTracker) markUpTo(to uint64) error {
	r := consumers.Range{Start: t.from, End: to}
	t.from = max(t.from, to)
	if t.dryRun || r.Start >= r.End {
		return nil
	}
	return t.edit(t.name, func(c *consumers.Consumer, out *consumers.Commands) {
		if c.Next(r.Start) < r.End {
			out.Done(c.ID, r)
		}
	})
}

// mark marks single letters as redriven.
func (t *redriveTracker) mark(letters []uint64) error {
	if len(letters) == 0 {
		return nil
	}
	return t.edit(t.name, func(c *consumers.Consumer, out *consumers.Commands) {
		for _, r := range offsets.Of(letters...) {
			out.Done(c.ID, consumers.Range(r))
		}
	})
}
