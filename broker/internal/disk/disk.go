package disk

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/disk/filecache"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// Disk is the data directory of a node, and what its logs share.
type Disk struct {
	*env.Env
	NoInodes atomic.Bool
	Restarts Restarts

	Data       *Dir
	LogFiles   *filecache.Cache // Data.Fs for the logs and their pool, which share descriptors
	logsOpened atomic.Int64
	ManyOpened chan struct{} // gets a signal each time manyLogs more logs have been opened
	Pool       *storage.Pool
	WAL        *storage.WAL
	walFailed  time.Time // when StartWAL last failed
	Hot        *storage.Memory
	Syncs      *storage.SyncLimit
	SyncTimes  SyncTimes
	Budget     *raft.Budget
	// Trusted is the time of the last check of the clock. If it is nil, nothing may be deleted for its age.
	Trusted       atomic.Pointer[time.Time]
	Space         Space
	wasFull       bool      // the disk was almost full at the last checkSpace
	onReserve     bool      // writes had drawn on the reserve when keepReserve last ran
	lastHandOver  time.Time // when checkSpace last handed leaderships to other nodes
	Stable        *raft.StableStore
	CatalogLog    *storage.Log
	catalogSeen   storage.Index // the index that was last noted; only NoteCatalog uses it once that runs
	CatalogOld    atomic.Bool   // the catalog is older than the data, and no operator has confirmed it
	catalogStable *raft.CatalogStable
	// OnFull hands leaderships to other nodes. It is called repeatedly while the disk is almost full.
	OnFull      func(context.Context)
	ClusterTime ClusterTime
	ClockDoubt  atomic.Bool // the clock was not trusted at the last check
}

// New returns the Disk of a node. It starts nothing.
func New(nodeEnv *env.Env) *Disk {
	dk := &Disk{Env: nodeEnv, ManyOpened: make(chan struct{}, 1)}
	cfg := dk.Config()
	dk.Syncs = storage.NewSyncLimit(concurrentSyncs)
	dk.Hot = storage.NewMemory(cfg.HotMemory)
	dk.Budget = raft.NewBudget(cfg.PublishMemory)
	return dk
}

// concurrentSyncs is how many calls of fdatasync run at once. More would only make each one slower.
const concurrentSyncs = 16

// Open opens what all logs share, and the log of the catalog. It returns the term and the vote of the catalog.
func (dk *Disk) Open() (_ *raft.Stable, err error) {
	dk.LogFiles = dk.newLogFiles()
	dk.WAL = dk.newWAL()
	dk.Pool, err = storage.NewPool(dk.LogFiles, "pool", dk.Config().PoolBytes)
	if err != nil {
		return nil, fmt.Errorf("segment pool: %w", err)
	}
	if err := dk.openSpace(); err != nil {
		return nil, err
	}
	if dk.Data.Exists(StartsFile) { // a start is counted only after it has made both files
		for _, name := range []string{"stable", "catalog"} {
			if !dk.Data.Exists(name+".db") && !dk.Data.Exists(name+".copy.db") {
				return nil, dk.Data.Missing(name+".db", "the votes of this node")
			}
		}
	}
	if err := dk.replayWAL(); err != nil {
		return nil, err
	}
	logRepair := func(path string, damage error) {
		if !dk.Data.Exists("catalog") {
			return // the first start ended between the two copies
		}
		dk.Log.Warn(
			"a file with this node's votes was corrupt or missing. The node has restored it from its copy, and nothing is lost. Check the disk",
			zap.String("file", path), zap.Error(damage))
	}
	hooks := raft.StableOptions{Repaired: logRepair, Retry: dk.Data.reserve.retry}
	dk.Stable, err = raft.OpenStable(dk.Data.Path("stable.db"), hooks)
	if err != nil {
		return nil, err
	}
	dk.catalogStable, err = raft.OpenCatalogStable(dk.Data.Path("catalog.db"), hooks)
	if err != nil {
		return nil, err
	}
	stable, err := dk.catalogStable.Group(catalog.CatalogGroup)
	if err != nil {
		return nil, err
	}
	if stable.Voted() && !dk.Data.Exists("catalog") {
		return nil, dk.Data.Missing("catalog", "the list of streams")
	}
	catalogOptions := LogOptions{
		Dir:        "catalog",
		Group:      catalog.CatalogGroup,
		Votes:      stable,
		Replicated: true,
		Written:    new(atomic.Int64),
	}
	dk.CatalogLog, err = dk.OpenLog(catalogOptions, dk.Log.Named("catalog"))
	if err != nil {
		return nil, fmt.Errorf("catalog: %w", err)
	}
	return stable, dk.compareCatalog(stable.InDoubt())
}

// Close closes what has been opened, and releases the data directory. The logs of partitions must be closed.
func (dk *Disk) Close() (err error) {
	if dk.WAL != nil {
		err = dk.WAL.Close()
	}
	if dk.CatalogLog != nil {
		err = errors.Join(err, dk.CatalogLog.Close())
	}
	if dk.catalogStable != nil {
		err = errors.Join(err, dk.catalogStable.Close())
	}
	if dk.Stable != nil {
		err = errors.Join(err, dk.Stable.Close())
	}
	if dk.Pool != nil {
		err = errors.Join(err, dk.Pool.Close())
	}
	if dk.Data != nil {
		dk.Data.Close()
	}
	return err
}
