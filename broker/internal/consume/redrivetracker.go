package consume

import (
	"errors"
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// redriveTracker tracks which dead letters of a partition a redrive has published again. It stores that as the progress of
// a queue on the dead-letter subject: a redriven letter counts as acked.
type redriveTracker struct {
	*Partition
	name   string // of the tracking queue
	dryRun bool   // a dry run: store nothing
	from   uint64 // the records from this offset on are not marked yet
}

// trackerName returns the name of the tracking queue of r. It includes a hash of the dead-letter subject if a consumer
// with another filter has the plain name, or if the queue with the hash exists already.
func trackerName(a *Partition, r *api.Redrive) string {
	ours := func(c *View) bool {
		return c != nil && slices.Equal(c.Config.Filters, []string{r.DeadLetter})
	}
	plain := r.Consumer + api.RedriveSuffix
	hashed := fmt.Sprintf("%s-%08x%s", r.Consumer, crc32.ChecksumIEEE([]byte(r.DeadLetter)), api.RedriveSuffix)
	c := a.View(plain)
	plainTaken := c != nil && !ours(c)
	if plainTaken || ours(a.View(hashed)) {
		return hashed
	}
	return plain
}

// begin creates the tracking queue, unless it exists. It refuses if another consumer or a worker uses the name.
func (n *redriveTracker) begin(r *api.Redrive) error {
	defer n.Claim(n.name)()
	c := n.View(n.name)
	used := c != nil && c.Live
	missing := c == nil || c.Dormant
	isQueue := c == nil || c.Config.Kind == wire.KindQueue
	ours := c == nil || slices.Equal(c.Config.Filters, []string{r.DeadLetter})
	n.from = n.nextUnprocessed(n.name, n.from)
	switch {
	case !ours: // that consumer has skipped the letters, and the caller may lack the permission to move it
		return &wire.Error{Code: wire.CodeConsumerExists, Message: fmt.Sprintf(
			"the redrive needs the name %s for a queue of %s, but a consumer with another filter has it: remove that with `tidewire consumer rm %[1]s`",
			n.name, r.DeadLetter)}
	case used:
		return &wire.Error{Code: wire.CodeConsumerExists,
			Message: "workers read the queue " + n.name +
				", which remembers the letters that were published again: stop them first"}
	case !isQueue:
		return &wire.Error{Code: wire.CodeConsumerExists,
			Message: n.name + " is a consumer group, but the redrive needs a queue of this name: remove the group"}
	case missing && !n.dryRun:
		return n.Command(func(out *consumers.Commands) {
			out.Configure(n.name, n.from, &wire.ConsumerConfig{Kind: wire.KindQueue, Filters: []string{r.DeadLetter}})
		})
	}
	return nil
}

// letters returns the dead letters of a chunk that are not redriven yet.
func (n *redriveTracker) letters(chunk replica.Chunk, r *api.Redrive) (all []letter, err error) {
	var failed error
	err = chunk.Records(func(rec *replica.Record) {
		offset := rec.Offset
		isLetter := offset >= n.from && string(rec.Subject) == r.DeadLetter
		if failed == nil && isLetter && !n.published(offset) {
			var l *letter
			l, failed = letterOf(n.Replica(), offset, rec.Record, r)
			if l != nil {
				l.stored = rec.Stored
				all = append(all, *l)
			}
		}
	})
	return all, errors.Join(err, failed)
}

func (n *redriveTracker) published(offset uint64) bool {
	return n.nextUnprocessed(n.name, offset) != offset
}

// markUpTo marks all records below the offset as redriven.
func (n *redriveTracker) markUpTo(to uint64) error {
	r := consumers.Range{Start: n.from, End: to}
	n.from = max(n.from, to)
	if n.dryRun || r.Start >= r.End {
		return nil
	}
	return n.edit(n.name, func(c *consumers.Consumer, out *consumers.Commands) {
		if c.Next(r.Start) < r.End {
			out.Done(c.ID, r)
		}
	})
}
