package main

import (
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/prose"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

const logLong = `Examine the logs of a stopped node. DIR is the node's data directory, or the directory of one
log in it, such as DIR/catalog or DIR/partitions/1. The command only reads the files and
changes nothing. It refuses a directory that a running node uses.`

const logExitCodes = `

Exit codes:
  0   no damage
  1   data are damaged or missing
  2   wrong usage
  66  cannot read DIR: it does not exist, is not a data directory, or needs other permissions
  75  a node runs on the directory`

func (a *app) logCommand() *cobra.Command {
	c := &cobra.Command{
		Use:     "log",
		Short:   "Examine a stopped node's data",
		Long:    logLong,
		Example: "  tidewire log verify ./tidewire-data\n  tidewire log dump ./tidewire-data/partitions/1 --limit 10",
	}
	c.AddCommand(a.logVerifyCommand(), a.logDumpCommand())
	return c
}

// openLogs finds the logs below dir, unless a node runs on them.
func openLogs(dir string) (*logSet, error) {
	set, err := findLogs(dir)
	if err != nil {
		return nil, err
	}
	if err := set.stopped(); err != nil {
		set.fs.Close()
		return nil, err
	}
	if set.whole {
		set.takeInventory()
	}
	return set, nil
}

// isCatalog reports whether l is the catalog's log, whose entries are commands, not records.
func isCatalog(l *storage.Log) bool {
	_, partition := l.Identity()
	return partition == cluster.CatalogGroup
}

// entryKind names an entry by Raft's type of it.
func entryKind(e *storage.Entry, catalog bool) string {
	switch e.Type {
	case 0:
		if e.Records > 0 && !catalog {
			return "records"
		}
		return "command"
	case 1:
		return "no-op"
	case 4:
		return "barrier"
	case 5:
		return "configuration"
	}
	return fmt.Sprintf("type %d", e.Type)
}

// eachBatch calls visit for each batch of an entry. Before that, it checks the CRC and the records of the batch, and that the entry
// describes the batch correctly. An error says what is wrong.
func eachBatch(e *storage.Entry, visit func(d raft.Descriptor, b *wire.Batch, raw []byte) error) error {
	descriptors, err := raft.Descriptors(*e)
	if err != nil {
		return err
	}
	rest := raft.Batches(*e)
	for d := range descriptors {
		b, err := wire.ParseBatch(rest)
		if err != nil {
			return fmt.Errorf("batch at offset %d: %w", d.Offset, err)
		}
		rest = rest[len(b.Bytes):]
		raw, err := checkBatch(&b)
		if err == nil && (b.Span != d.Count || d.Producer != 0 && b.Sequence != d.Sequence) {
			err = fmt.Errorf("it holds %d records from sequence %d, its entry tells %d from %d", b.Count, b.Sequence, d.Count, d.Sequence)
		}
		if err != nil {
			return fmt.Errorf("batch at offset %d: %w", d.Offset, err)
		}
		if err := visit(d, &b, raw); err != nil {
			return err
		}
	}
	if len(rest) > 0 {
		return fmt.Errorf("%d bytes follow the last batch", len(rest))
	}
	return nil
}

func checkBatch(b *wire.Batch) (raw []byte, err error) {
	if err := b.Verify(); err != nil {
		return nil, err
	}
	if raw, err = b.Raw(nil); err != nil {
		return nil, err
	}
	return raw, b.Check(raw)
}

// offsetsText is a half-open range of offsets.
func offsetsText(start, end storage.Offset) string {
	switch {
	case end == math.MaxUint64:
		return fmt.Sprintf("offsets from %s on", prose.Count(uint64(start)))
	case start == end:
		return "no offsets"
	}
	return fmt.Sprintf("offsets [%s, %s)", prose.Count(uint64(start)), prose.Count(uint64(end)))
}

// unreadable describes why a log could not be opened.
func unreadable(err error) string {
	switch {
	case errors.Is(err, storage.ErrRemoved):
		return "was deleted; its files are being given away"
	case errors.Is(err, storage.ErrNoManifest):
		return "has segments but no manifest"
	case errors.Is(err, errMissing):
		return "MISSING: " + err.Error()
	}
	return err.Error()
}

// readProgress shows how much is read, in bytes with their rate.
func (a *app) readProgress(r *reading, verb string) *progress {
	began := time.Now()
	return a.progress(verb, r.total, func() (int64, string) {
		n := r.done()
		return n, fmt.Sprintf("%s of %s, %s/s", prose.Size(n), prose.Size(r.total), prose.Size(int64(float64(n)/max(time.Since(began).Seconds(), 0.001))))
	})
}
