package disk

import (
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/storage"
)

// walRetry is how long the node waits after the WAL could not be started.
const walRetry = time.Minute

// markWAL stores the ID of the WAL in IdentityFile, or 0 if there is none. It implements storage.WALConfig.Mark.
func (d *Dir) markWAL(wal uint32) error {
	return d.editIdentity(func(id *env.Identity) {
		id.WAL = wal
		if wal != 0 {
			id.Format = max(id.Format, walIdentityFormat)
		} else if id.Format == walIdentityFormat {
			// Only the WAL has raised the format, so without a WAL an older build can read the directory again.
			id.Format = IdentityFormat
		}
	})
}

// ReplayWAL writes the records of the WAL with the given ID to their segments; see storage.ReplayWAL. Its errors say
// what an operator can do.
func (d *Dir) ReplayWAL(id uint32) (storage.Replayed, error) {
	found, err := storage.ReplayWAL(d.Fs, id, d.markWAL)
	return found, d.AdviseOnWAL(err)
}

// AdviseOnWAL adds what an operator can do to a *storage.WALError. It returns other errors as they are.
func (d *Dir) AdviseOnWAL(err error) error {
	lost, ok := errors.AsType[*storage.WALError](err)
	if !ok || errors.Is(err, storage.ErrVersion) {
		return err
	}
	reason := fmt.Sprintf(
		"its write-ahead log cannot be replayed: %s: %v. Put the newest files back, or replace the node", lost.Path, lost.Err)
	if lost.Path == storage.WALNote {
		reason += `. If only ` + IdentityFile + ` is from a copy, set "wal" to 0 in it, which loses nothing`
	}
	if lost.Remove != "" {
		reason += ". To continue without the last acknowledged records, remove " + lost.Remove
	}
	return &env.DataDirError{ID: explain.DataDirDamaged, Dir: d.Dir, Reason: reason}
}

// checkWALExists returns an error if a file of the WAL was deleted. It first saves the WAL's records, which a crash
// would lose.
func (dk *Disk) checkWALExists() error {
	name := dk.WAL.Missing()
	if name == "" {
		return nil
	}
	if err := dk.WAL.Close(); err != nil {
		return fmt.Errorf("%w: %s was deleted: %w", env.ErrDataDirLost, dk.Data.Path(name), err)
	}
	return fmt.Errorf("%w: %s was deleted; the node has saved its records, so start it again", env.ErrDataDirLost,
		dk.Data.Path(name))
}

// newWAL sizes the WAL so that the buffers of the logs take at most a sixteenth of the memory, and its files a small
// part of the disk. Tiny segments are sealed too often to gain from a large one.
func (dk *Disk) newWAL() *storage.WAL {
	cfg := dk.Config()
	size := int64(32 << 20)
	_, total, _ := dk.Data.Fs.Space() // openSpace reports an error
	for _, limit := range []int64{cfg.MemoryLimit / 32, total / 128, 16 * cfg.SegmentBytes} {
		if limit > 0 {
			size = min(size, limit)
		}
	}
	return storage.NewWAL(storage.WALConfig{
		FS:        dk.Data.Fs,
		FileBytes: size,
		Mark:      dk.Data.markWAL,
		Space:     &dk.Space,
		Failed:    dk.Fatal,
	})
}

// replayWAL completes the logs of the partitions after a crash.
func (dk *Disk) replayWAL() error {
	began := time.Now()
	found, err := dk.Data.ReplayWAL(dk.Identity.WAL)
	if found.Corrupt {
		dk.Log.Error(
			"the write-ahead log was corrupt, or one of its files was missing. Replicas get what they lack from other nodes; " +
				"a partition with one replica may have lost its last records. Check the disk")
	}
	if found.Logs > 0 {
		dk.Log.Info("replayed the write-ahead log", zap.Int("partitions", found.Logs), zap.Int64("bytes", found.Bytes),
			zap.Duration("took", time.Since(began)))
	}
	return err
}

// StartWAL starts the WAL, unless it runs or the disk is full. It reports whether the WAL runs.
func (dk *Disk) StartWAL() bool {
	if dk.WAL.Stats().Bytes > 0 {
		return true
	}
	if dk.Space.Full.Load() || time.Since(dk.walFailed) < walRetry {
		return false
	}
	err := dk.WAL.Start()
	if err != nil {
		if dk.walFailed.IsZero() {
			dk.Log.Warn("the write-ahead log is off, so publishes to many partitions are slower; the node keeps trying",
				zap.Error(err))
		}
		dk.walFailed = time.Now()
	}
	return err == nil
}

// KeepStartingWAL calls StartWAL until the WAL runs or the node stops.
func (dk *Disk) KeepStartingWAL() {
	for !dk.StartWAL() && dk.Pause(time.Second) {
	}
}

// Erase destroys the copies of removed records that recycled files and the WAL still have.
func (dk *Disk) Erase() error { return errors.Join(dk.Pool.Erase(), dk.WAL.Erase()) }
