package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"strconv"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/explain"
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
// inDoubt says that Raft knows of a loss, and gets the entries from the other nodes if there are any.
func (dk *Disk) compareCatalog(inDoubt bool) error {
	seen, err := dk.Data.readSeen()
	if err != nil {
		dk.Log.Warn("the note of how far the catalog reached cannot be read: the node does not notice an older catalog", zap.Error(err))
	}
	dk.catalogSeen = seen
	if last := dk.CatalogLog.Bounds().Last; last < seen {
		dk.Log.Warn("the catalog ends earlier than it did before", zap.Uint64("index", uint64(last)), zap.Uint64("seen", uint64(seen)))
		if dk.Clustered {
			state, err := catalog.ReadCatalog(dk.CatalogLog)
			if inDoubt && (err != nil || len(state.Nodes) > 1 || dk.Identity.Joined()) {
				return nil
			}
			if err == nil && len(state.Nodes) > 1 {
				err = &env.ClusterError{Id: explain.ClusterRefused, Err: fmt.Errorf("catalog/ is an older copy: this node would vote without the entries that it has acknowledged since. "+
					"Put the newer one back, or start on an empty directory with --join and --replace %d", dk.Identity.Node)}
			}
			if err != nil {
				return err
			}
		}
		if err := dk.Data.Fs.Rename(seenMark, olderMark); err != nil {
			return err
		}
		if err := dk.Data.Fs.SyncDir("."); err != nil {
			return err
		}
		dk.catalogSeen = 0
	}
	if dk.Data.Exists(olderMark) {
		dk.Log.Warn("the catalog is older than the data, for example because it was restored from a copy. The streams are as they were then. Until an operator has checked them, retention and purges delete nothing. "+
			"Look at what the streams keep, and at the deleted ones (tidewire stream ls --deleted); then remove the file", zap.String("file", dk.Data.Path(olderMark)))
		dk.CatalogOld.Store(true)
	}
	return nil
}

// NoteCatalog notes how far the catalog reaches, until the node stops. If the node dies, the next start does not miss entries that were not
// noted yet.
func (dk *Disk) NoteCatalog() {
	tick := time.NewTicker(catalogNoteEvery)
	defer tick.Stop()
	fails := false
	for running := true; running; {
		select {
		case <-tick.C:
		case <-dk.Ctx.Done():
			running = false
		}
		reaches := dk.Catalog.Applied()
		if reaches <= dk.catalogSeen {
			continue
		}
		err := dk.Data.writeSeen(reaches)
		if err == nil {
			dk.catalogSeen = reaches
		} else if !fails {
			dk.Log.Warn("the node cannot note how far the catalog reaches: the next start may not notice an older catalog", zap.Error(err))
		}
		fails = err != nil
	}
}

// NoteOlderCatalog says why nothing is deleted; "" if the catalog is not older than the data.
func (dk *Disk) NoteOlderCatalog() string {
	if !dk.CatalogOld.Load() {
		return ""
	}
	return "older than the data: no retention and no purges until " + olderMark + " is removed from its directory"
}

// MarkCatalogOlder notes that the catalog is about to lose its end, with the consent of an operator.
func (d *Dir) MarkCatalogOlder() error {
	return errors.Join(d.Replace(olderMark, nil), d.Replace(seenMark, fmt.Appendf(nil, "%020d\n", 0)))
}

// readSeen reads seenMark; 0 if nothing was noted.
func (d *Dir) readSeen() (storage.Index, error) {
	b, err := readAll(d.Fs, seenMark)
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
func (d *Dir) writeSeen(seen storage.Index) error {
	return d.overwrite(seenMark, fmt.Appendf(nil, "%020d\n", seen))
}
