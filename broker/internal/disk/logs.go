package disk

import (
	"errors"
	"path"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"golang.org/x/time/rate"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/broker/internal/disk/filecache"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// PartitionDir is the directory of a partition's log. Its name is a number, never a name that a client has chosen.
func PartitionDir(group uint64) string { return storage.PartitionDir(group) }

// newLogFiles returns the file system of the logs. They may use the descriptors that neither connections nor the
// reserve need, and at least half of the reserve.
func (dk *Disk) newLogFiles() *filecache.Cache {
	files := sys.OpenFileLimit()
	reserve := sys.FileReserve(files)
	limit := func() int { return max(files-reserve-dk.Config().MaxConnections, reserve/2) }
	rarely := rate.Sometimes{Interval: time.Minute}
	return filecache.New(dk.Ctx, dk.Data.Fs, limit, func(err error) {
		rarely.Do(func() {
			dk.Log.Error("out of file descriptors, reads and writes wait: raise the process's limit of open files",
				zap.Error(err))
		})
	})
}

// manyLogs is about how many open partitions take one MiB of the heap.
const manyLogs = 32

// LogOptions describe a log for OpenLog.
type LogOptions struct {
	Dir        string // below the data directory
	Group      uint64
	Votes      *raft.Stable
	Replicated bool          // other nodes may have replicas
	Sealed     func()        // called after the log has sealed a segment; may be nil
	Written    *atomic.Int64 // counts the bytes that are appended
}

// OpenLog opens a log, and logs what recovery found.
func (dk *Disk) OpenLog(o LogOptions, log *zap.Logger) (*storage.Log, error) {
	cfg := storage.Config{
		FS:           dk.LogFiles,
		Dir:          o.Dir,
		Cluster:      dk.Identity.Cluster,
		Partition:    o.Group,
		SegmentBytes: dk.Config().SegmentBytes,
		Memory:       dk.Hot,
		Pool:         dk.Pool,
		Syncs:        dk.Syncs,
		OnRoll:       o.Sealed,
		Observer: LogObserver{
			diskObserver: diskObserver{Observer: dk.Metrics.Storage(), space: &dk.Space},
			written:      o.Written,
			syncs:        &dk.SyncTimes,
		},
	}
	if o.Group != catalog.CatalogGroup { // the catalog cannot skip a command, and is rarely written
		cfg.KeepCorrupt = true
		cfg.WAL = dk.WAL
	}
	if dk.Clustered {
		cfg.Torn = o.Votes.NoteTorn
		cfg.KeepTorn = o.Replicated
	}
	l, err := storage.Open(cfg)
	if err != nil {
		return nil, err
	}
	if dk.logsOpened.Add(1)%manyLogs == 0 {
		env.Signal(dk.ManyOpened)
	}
	reportRecovery(log, l.Recovered())
	dk.Metrics.DamagedAtStart(len(l.Recovered().Damaged))
	return l, nil
}

// LogWork is the cost, in bytes, at which the creation or removal of a log counts against the node's limit on bulk work
// (Env.Bulk). It lets at least three of them run at once.
const LogWork = 1 << 20 / 3

// RemoveLog deletes the files of a log. If its directory does not exist, it was removed before.
func (dk *Disk) RemoveLog(dir string, group uint64) error {
	if !dk.Data.Exists(dir) {
		return dk.Stable.Forget(group) // the node may have been killed between the two steps
	}
	defer dk.Bulk.Step(LogWork)()
	l, err := storage.Open(storage.Config{
		FS:        dk.LogFiles,
		Dir:       dir,
		Cluster:   dk.Identity.Cluster,
		Partition: group,
		Pool:      dk.Pool,
		WAL:       dk.WAL,
	})
	if err == nil {
		err = l.Remove()
	}
	// ErrRemoved: Open has finished a removal that a crash had interrupted.
	if err != nil && !errors.Is(err, storage.ErrRemoved) {
		return err
	}
	if err := dk.LogFiles.SyncDir(path.Dir(dir)); err != nil { // otherwise a power cut can bring the directory back
		return err
	}
	return dk.Stable.Forget(group)
}

// reportRecovery logs what recovery found when it opened a log, if there is anything to say.
func reportRecovery(log *zap.Logger, r storage.Report) {
	if r.CutBytes > 0 {
		write := log.Info
		why := "no later write proves that these bytes were synced, so their records were never acknowledged"
		if r.CutNonZero {
			write = log.Warn
			why = "the last write was not synced when the node ended, or it is corrupt"
		}
		write("a torn tail was cut", zap.Int64("bytes", r.CutBytes), zap.Uint64("offset", uint64(r.CutOffset)),
			zap.Uint64("index", uint64(r.CutIndex)),
			zap.String("file", r.CutPath), zap.Int64("position", r.CutPosition), zap.String("why", why))
	}
	for _, d := range r.Damaged {
		log.Error("records are corrupt on disk and are not served; all others are", zap.Error(d),
			zap.Uint64("from_offset", uint64(d.Start)), zap.Uint64("to_offset", uint64(d.End)))
	}
	if r.ScannedBytes > 0 {
		log.Debug("log recovered", zap.Bool("clean", r.Clean), zap.Int64("scanned", r.ScannedBytes),
			zap.Duration("took", r.ScanTime))
	}
}

// LogObserver observes the log of one partition.
type LogObserver struct {
	diskObserver
	written *atomic.Int64
	syncs   *SyncTimes
}

// Appended implements storage.Observer.
func (o LogObserver) Appended(entries int, bytes int64, sync time.Duration) {
	o.diskObserver.Appended(entries, bytes, sync)
	o.written.Add(bytes)
	o.syncs.add(time.Now(), sync)
}
