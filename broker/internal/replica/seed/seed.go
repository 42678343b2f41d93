// Package seed reads the batches of a partition from a backup store, for a new replica (raft.Seed).
//
// It reads the parts that package backup writes, which are archives with these names:
//
//	records/CLUSTER/STREAM/PARTITION/FIRST-END-SUM
//
// It reads no manifest and takes no lock, and it never writes. It does not have to know whether a part is right,
// because raft compares all batches with the leader's checksum. If a part is missing, damaged or different, the leader
// sends its records, and the replica continues with the next part.
package seed

import (
	"context"
	"errors"
	"fmt"
	"sort"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/internal/backup/archive"
	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

const (
	// stepTimeout limits each step: listing the parts of a partition, or reading one window.
	stepTimeout = 10 * time.Second
	// failurePause is how long the node does not use the store after a failure. Otherwise each partition would wait for
	// stepTimeout.
	failurePause = 5 * time.Minute
)

var (
	errNoPart = errors.New("no part has these records")
	errPaused = errors.New("the backup repository has failed a short time ago")
)

// Store is the backup store of a node. It is safe for concurrent use.
type Store struct {
	objects objects.Store
	cluster string
	log     *zap.Logger

	mu     sync.Mutex // guards failed
	failed time.Time  // when the last pause began
}

// NewStore returns the backups of a cluster in a store. It does no I/O.
func NewStore(store objects.Store, cluster string, log *zap.Logger) *Store {
	return &Store{objects: store, cluster: cluster, log: log}
}

// Partition returns the Seed of one replica. It does no I/O. log names the partition.
func (s *Store) Partition(stream uint64, number uint32, log *zap.Logger) raft.Seed {
	return &partition{store: s, prefix: fmt.Sprintf("records/%s/%d/%d/", s.cluster, stream, number), log: log}
}

func (s *Store) paused() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pausedLocked()
}

func (s *Store) pausedLocked() bool { return !s.failed.IsZero() && time.Since(s.failed) < failurePause }

// beginPause stops the use of the store for failurePause and logs why, unless a pause is in progress.
func (s *Store) beginPause(why error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.pausedLocked() {
		s.failed = time.Now()
		s.log.Warn("new replicas copy from the leader, because the node cannot read the backup repository",
			zap.Stringer("store", s.objects), zap.Error(why))
	}
}

// runStep returns the result of read, or an error after stepTimeout. A read of a network file system can hang although
// its context has ended. So read runs on a goroutine that runStep does not wait for, and read must not change anything.
func runStep[T any](ctx context.Context, s *Store, read func(context.Context) (T, error)) (value T, err error) {
	if s.paused() {
		return value, errPaused
	}
	ctx, cancel := context.WithTimeoutCause(ctx, stepTimeout,
		fmt.Errorf("the backup repository has not answered for %s", stepTimeout))
	defer cancel()
	type result struct {
		value T
		err   error
	}
	done := make(chan result, 1)
	go func() {
		value, err := read(ctx)
		done <- result{value, err}
	}()
	select {
	case r := <-done:
		return r.value, r.err
	case <-ctx.Done():
		return value, context.Cause(ctx)
	}
}

// partition is the raft.Seed of one replica. It is not safe for concurrent use.
type partition struct {
	store  *Store
	prefix string
	log    *zap.Logger

	listed bool
	parts  []part
	window window         // the batches that were read last
	at     storage.Offset // the offset of the last attempt to read a window

	warned, informed bool // each kind of message is logged once
}

// Read implements raft.Seed.
func (p *partition) Read(ctx context.Context, from, to storage.Offset, size int) (batches []byte, err error) {
	if !p.listed {
		p.parts, err = runStep(ctx, p.store, func(ctx context.Context) ([]part, error) {
			return listParts(ctx, p.store.objects, p.prefix)
		})
		if err != nil {
			return nil, err
		}
		p.listed = true
	}
	batches = make([]byte, 0, size)
	for at := from; at < to; at = p.window.end {
		if at < p.window.first || at >= p.window.end {
			if err := p.load(ctx, at); err != nil {
				return nil, err
			}
		}
		all := p.window.batches
		first := sort.Search(len(all), func(i int) bool { return all[i].offset >= at })
		for i := first; i < len(all) && all[i].offset < to; i++ {
			if len(batches)+len(all[i].bytes) > size {
				// The backup has more bytes for these offsets than the leader's batches have.
				return nil, raft.ErrSeedDiffers
			}
			batches = append(batches, all[i].bytes...)
		}
	}
	return batches, nil
}

// load reads the window that begins at an offset.
func (p *partition) load(ctx context.Context, at storage.Offset) (err error) {
	p.at = at
	found, ok := partAt(p.parts, at)
	if !ok {
		return errNoPart
	}
	p.window, err = runStep(ctx, p.store, func(ctx context.Context) (window, error) {
		return readWindow(ctx, p.store.objects, found, at)
	})
	return err
}

// Skip implements raft.Seed.
func (p *partition) Skip(from storage.Offset, why error) storage.Offset {
	p.window = window{}
	switch {
	case errors.Is(why, errNoPart):
		return p.skipGap(p.at)
	case errors.Is(why, raft.ErrSeedDiffers):
		// The difference may be anywhere in the range that was read, so skip the part at its start.
		return p.skipPart(from, why)
	case errors.Is(why, archive.ErrCorrupt), errors.Is(why, archive.ErrVersion), errors.Is(why, objects.ErrNotFound):
		// Only the part that failed to load is bad.
		return p.skipPart(p.at, why)
	case !errors.Is(why, errPaused):
		// The store itself has failed. Stop using it for all partitions of the node.
		p.store.beginPause(why)
	}
	return raft.SeedEnd
}

// skipPart returns the end of the part that has an offset.
func (p *partition) skipPart(at storage.Offset, why error) storage.Offset {
	found, _ := partAt(p.parts, at) // Read has found it before
	p.warn(zap.String("part", found.name), zap.Uint64("from", uint64(at)), zap.Error(why))
	return found.end
}

// skipGap returns the first offset of the next part after an offset that no part has.
func (p *partition) skipGap(at storage.Offset) storage.Offset {
	next := raft.SeedEnd
	earlier := false
	for _, one := range p.parts {
		if one.first > at {
			next = min(next, one.first)
		} else {
			earlier = true
		}
	}
	switch {
	case len(p.parts) == 0:
		p.inform("the backup repository has no backup of this partition",
			zap.Stringer("store", p.store.objects), zap.String("prefix", p.prefix))
	case next == raft.SeedEnd:
		p.inform("the backup ends", zap.Uint64("offset", uint64(at)))
	case !earlier: // retention deletes whole segments, so the leader may have records below the start of the backup
		p.inform("the backup begins later", zap.Uint64("offset", uint64(next)))
	default:
		p.warn(zap.Uint64("from", uint64(at)), zap.Uint64("to", uint64(next)), zap.Error(errNoPart))
	}
	return next
}

// warn logs the first fault of the backup.
func (p *partition) warn(fields ...zap.Field) {
	if !p.warned {
		p.warned = true
		p.log.Warn("the new replica copies records from the leader, because it cannot use a part of the backup",
			fields...)
	}
}

// inform logs why an intact backup lacks records, but only the first time.
func (p *partition) inform(why string, fields ...zap.Field) {
	if !p.informed {
		p.informed = true
		p.log.Info("the new replica copies records from the leader, because "+why, fields...)
	}
}
