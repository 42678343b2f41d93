//go:build sim

package sim

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/sources"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

const importPartitions = 2

var importSource = wire.Source{Import: wire.IDOf("a file"), Subject: "imported"}

// importing is the import of a file that grows. The lines go to the partitions in turn.
type importing struct {
	*trial
	lines    uint64                   // that the file has
	acked    ledger                   // the lines with an ack
	stored   map[uint64]bool          // those, and the lines that a partition has listed
	finished uint64                   // the highest value that a client has sent
	kept     [importPartitions]uint64 // the highest value that a partition has confirmed
}

// importWork has two importers of one file, which crash, leave out lines, and send lines again. Each line must be stored
// once, and no line of another file.
func (r *trial) importWork() {
	r.awaitNewestFormat()
	r.create(&adminv1.Stream{Name: "imported", Partitions: importPartitions, IdWindow: durationpb.New(noIDWindow)})
	im := &importing{trial: r, acked: ledger{}, stored: map[uint64]bool{}}
	importers := 2
	if r.careful {
		importers = 1 // `why` warns of many duplicates
	}
	for range importers {
		r.keepRunning(r.load, func(ctx context.Context, c *client.Client) {
			for next := im.resume(ctx, c); r.pause(400*time.Millisecond) && !r.sometimes(20); {
				next = im.step(ctx, c, next)
			}
		})
	}
	r.finally(func() {
		ctx, cancel := context.WithTimeout(r.ctx, patience)
		defer cancel()
		c := r.connect()
		im.resume(ctx, c)
		var answers sync.WaitGroup
		for line := range im.lines {
			im.publish(ctx, c, line, &answers)
		}
		answers.Wait()
		im.finish(ctx, c)
		r.ok(ctx.Err(), "the last import")
		if stored := r.checkStored("imported", importPartitions, im.acked); len(stored) != int(im.lines) {
			r.fail("missing", "the import has stored %d of %d lines", len(stored), im.lines)
		}
		r.awaitSources("imported", importPartitions, func(s sources.Summary) bool { return s.Unfinished == 0 })
	})
}

// resume checks what the partitions have of the import, and returns the line at which a run begins.
func (im *importing) resume(ctx context.Context, c *client.Client) (next uint64) {
	next = im.lines
	for p := range uint32(importPartitions) {
		stored, kept := slices.Sorted(maps.Keys(im.stored)), im.kept[p]
		got, err := c.Import(ctx, "imported", p, importSource)
		if ctx.Err() != nil || !im.ok(err, "import") {
			return 0
		}
		im.checkProgress(p, got.ImportProgress, kept)
		listed := map[uint64]bool{}
		for _, rec := range got.Unfinished {
			listed[rec.Sequence], im.stored[rec.Sequence] = true, true
			if rec.Sequence < got.Finished || rec.Tag != tagOf(rec.Sequence) {
				im.fail("import", "imported/%d is finished below %d, and lists %+v", p, got.Finished, rec)
			}
		}
		for _, line := range stored {
			if partitionOf(line) == p && line >= got.Finished && !listed[line] {
				im.fail("import", "imported/%d is finished below %d, and has forgotten line %d", p, got.Finished, line)
			}
		}
		next = min(next, got.Finished)
	}
	return next - min(next, pick[uint64](0, 10))
}

// checkProgress checks the answer to a call. least is the progress that the partition had confirmed before the call.
func (im *importing) checkProgress(p uint32, got client.ImportProgress, least uint64) {
	if got.Finished < least || got.Finished > im.finished || string(got.Digest) != digestOf(got.Finished) {
		im.fail("import", "imported/%d is finished below %d with the digest %q, want %d to %d",
			p, got.Finished, got.Digest, least, im.finished)
	}
	im.kept[p] = max(im.kept[p], got.Finished)
}

// step sends some lines from next on, and returns the line after them. It does not always wait for the acks.
func (im *importing) step(ctx context.Context, c *client.Client, next uint64) uint64 {
	var answers sync.WaitGroup
	im.lines += rand.N[uint64](3)
	for end := min(next+20, im.lines); next < end; next++ {
		if !im.sometimes(50) { // as if the line was refused
			im.publish(ctx, c, next, &answers)
		}
	}
	if rand.N(4) > 0 {
		answers.Wait()
	}
	if line := im.lines - min(im.lines, rand.N[uint64](20)); im.stored[line] && im.sometimes(5) {
		im.publishOther(ctx, c, line)
	}
	if rand.N(5) == 0 {
		im.finish(ctx, c)
	}
	return next
}

func (im *importing) publish(ctx context.Context, c *client.Client, line uint64, answers *sync.WaitGroup) {
	id := fmt.Sprint("line#", line)
	answered := make(chan struct{})
	answers.Go(func() {
		select {
		case <-answered:
		case <-ctx.Done():
		}
	})
	err := c.PublishAsync(ctx, lineMessage(line, tagOf(line), id), func(a client.Ack, err error) {
		defer close(answered)
		finished := errors.Is(err, client.ErrSourceFinished) && line < im.finished
		if finished || ctx.Err() != nil || !im.ok(err, "import "+id) {
			return
		}
		at := place{a.Partition, a.Offset}
		if first, ok := im.acked[id]; ok && first != at {
			im.fail("repeated", "%s has acks at %v and at %v", id, first, at)
		}
		im.acked[id], im.stored[line] = at, true
		im.counts["lines"]++
	})
	if err != nil && ctx.Err() == nil {
		im.ok(err, "import "+id)
		close(answered)
	}
}

// publishOther sends a line of another file, in the place of a stored one.
func (im *importing) publishOther(ctx context.Context, c *client.Client, line uint64) {
	ack, err := c.Publish(ctx, lineMessage(line, tagOf(line)+1, "other"))
	finished := errors.Is(err, client.ErrSourceFinished) && line < im.finished
	if !errors.Is(err, client.ErrSourceConflict) && !finished && ctx.Err() == nil {
		im.fail("accepted", "line %d of another file gets %v, %v", line, ack, err)
	}
}

// finish tells the partitions the first line that may not be stored.
func (im *importing) finish(ctx context.Context, c *client.Client) {
	for im.stored[im.finished] {
		im.finished++
	}
	progress := client.ImportProgress{Finished: im.finished, Digest: []byte(digestOf(im.finished))}
	for p := range uint32(importPartitions) {
		got, err := c.FinishImport(ctx, "imported", p, importSource, progress)
		if ctx.Err() == nil && im.ok(err, "finish the import") {
			im.checkProgress(p, got, progress.Finished)
		}
	}
}

func lineMessage(line, tag uint64, id string) client.Message {
	return client.Message{
		Subject:   "imported",
		Value:     valueOf(id),
		Placement: client.ToPartition(partitionOf(line)),
		Origin:    &client.Origin{Source: importSource, Sequence: line, Tag: tag},
	}
}

func partitionOf(line uint64) uint32 { return uint32(line % importPartitions) }

func tagOf(line uint64) uint64 { return 1000 + 7*line }

func digestOf(finished uint64) string {
	if finished == 0 {
		return ""
	}
	return fmt.Sprint(finished, " lines")
}
