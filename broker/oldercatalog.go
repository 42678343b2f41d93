package broker

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strconv"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/storage"
)

// A catalog/ that was restored from a copy, or has lost its end, has the streams as they were. Some are deleted there that were undeleted
// since, or keep less than they do since. The node notes how far its catalog reached, and so notices an older one. Until an operator has
// checked the streams, the node then deletes nothing.
const (
	seenMark  = "catalog.seen"  // how far the catalog reached, a number of 20 digits that is overwritten in place
	olderMark = "catalog.older" // the value of catalog.seen when the catalog did not reach that far; an operator removes the file
)

// catalogNoteEvery is how often the node notes how far the catalog reaches.
const catalogNoteEvery = 10 * time.Second

// compareCatalog notices a catalog that ends before the point that was last noted. It must run before anything is added to the catalog.
func (n *Node) compareCatalog() error {
	seen, err := n.data.readSeen()
	if err != nil {
		n.log.Warn("the note of how far the catalog reached cannot be read: the node does not notice an older catalog", zap.Error(err))
	}
	n.catalogSeen = seen
	if last := n.catalogLog.Bounds().Last; last < seen {
		n.log.Warn("the catalog ends earlier than it did before", zap.Uint64("index", uint64(last)), zap.Uint64("seen", uint64(seen)))
		if n.clustered {
			state, err := cluster.ReadCatalog(n.catalogLog)
			if err == nil && len(state.Nodes) > 1 {
				err = &clusterError{explain.ClusterRefused, fmt.Errorf("catalog/ is an older copy: this node would vote without the entries that it has acknowledged since. "+
					"Put the newer one back, or start on an empty directory with --join and --replace %d", n.identity.Node)}
			}
			if err != nil {
				return err
			}
		}
		if err := n.data.fs.Rename(seenMark, olderMark); err != nil {
			return err
		}
		if err := n.data.fs.SyncDir("."); err != nil {
			return err
		}
		n.catalogSeen = 0
	}
	if n.data.exists(olderMark) {
		n.log.Warn("the catalog is older than the data, for example because it was restored from a copy. The streams are as they were then. Until an operator has checked them, retention and purges delete nothing. "+
			"Look at what the streams keep, and at the deleted ones (tidewire stream ls --deleted); then remove the file", zap.String("file", n.data.path(olderMark)))
		n.catalogOld.Store(true)
	}
	return nil
}

// noteCatalog notes how far the catalog reaches, until the node stops. If the node dies, the next start does not miss entries that were not
// noted yet.
func (n *Node) noteCatalog() {
	tick := time.NewTicker(catalogNoteEvery)
	defer tick.Stop()
	fails := false
	for running := true; running; {
		select {
		case <-tick.C:
		case <-n.ctx.Done():
			running = false
		}
		reaches := n.catalog.Applied()
		if reaches <= n.catalogSeen {
			continue
		}
		err := n.data.writeSeen(reaches)
		if err == nil {
			n.catalogSeen = reaches
		} else if !fails {
			n.log.Warn("the node cannot note how far the catalog reaches: the next start may not notice an older catalog", zap.Error(err))
		}
		fails = err != nil
	}
}

// catalogTime bounds the wait for the catalog's leader before something is deleted.
const catalogTime = time.Second

// mayDelete reports whether retention and purges may delete what streams do not keep: the catalog is not an older copy, and this node has
// all of it.
func (n *Node) mayDelete() bool {
	if n.clustered {
		ctx, cancel := context.WithTimeout(n.ctx, catalogTime)
		defer cancel()
		if err := n.catalog.Confirm(ctx); err != nil {
			n.log.Debug("nothing is deleted: the catalog may have changed", zap.Error(err))
			return false
		}
	}
	if !n.catalogOld.Load() {
		return true
	}
	if n.data.exists(olderMark) {
		return false
	}
	n.log.Info("an operator has confirmed the streams: retention and purges go on", zap.String("removed", olderMark))
	n.catalogOld.Store(false)
	return true
}

// noteOlderCatalog says why nothing is deleted; "" if the catalog is not older than the data.
func (n *Node) noteOlderCatalog() string {
	if !n.catalogOld.Load() {
		return ""
	}
	return "older than the data: no retention and no purges until " + olderMark + " is removed from its directory"
}

// readSeen reads seenMark; 0 if nothing was noted.
func (d *dataDir) readSeen() (storage.Index, error) {
	b, err := readAll(d.fs, seenMark)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	seen, err := strconv.ParseUint(string(b[:min(len(b), 20)]), 10, 64)
	return storage.Index(seen), err
}

// writeSeen stores the note. It need not be durable: with an older note, the node only notices less.
func (d *dataDir) writeSeen(seen storage.Index) error {
	f, err := d.fs.Open(seenMark)
	if errors.Is(err, fs.ErrNotExist) {
		f, err = d.fs.Create(seenMark)
	}
	if err != nil {
		return err
	}
	_, err = f.WriteAt(fmt.Appendf(nil, "%020d\n", seen), 0)
	return errors.Join(err, f.Close())
}
