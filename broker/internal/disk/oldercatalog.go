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

// A catalog/ directory that was restored from a copy, or has lost its end, has outdated settings. It may list a stream
// as deleted that was undeleted since, or with a shorter retention than it has now. To notice that, the node stores the
// catalog's last index in a separate file. With an older catalog, the node deletes nothing until an operator has
// checked the streams.
const (
	seenMark = "catalog.seen" // the catalog's last applied index, as 20 digits that are overwritten in place
	// OlderMark is the name that catalog.seen gets if the catalog ends before that index. An operator removes the file.
	OlderMark = "catalog.older"
)

// catalogNoteEvery is how often the node stores the catalog's index.
const catalogNoteEvery = 10 * time.Second

// compareCatalog notices a catalog that ends before the point that was last noted. It must run before anything is added
// to the catalog. inDoubt says that Raft knows of a loss, and gets the entries from the other nodes if there are any.
func (dk *Disk) compareCatalog(inDoubt bool) error {
	seen, err := dk.Data.readSeen()
	if err != nil {
		dk.Log.Warn("the note of how far the catalog reached cannot be read: the node does not notice an older catalog",
			zap.Error(err))
	}
	dk.catalogSeen = seen
	if last := dk.CatalogLog.Bounds().Last; last < seen {
		dk.Log.Warn("the catalog ends earlier than it did before",
			zap.Uint64("index", uint64(last)), zap.Uint64("seen", uint64(seen)))
		if dk.Clustered {
			state, err := catalog.ReadCatalog(dk.CatalogLog)
			if inDoubt && (err != nil || len(state.Nodes) > 1 || dk.Identity.Joined()) {
				// Raft knows of the loss, and there may be other nodes from which it gets the entries again.
				return nil
			}
			if err == nil && len(state.Nodes) > 1 {
				err = &env.ClusterError{
					Id: explain.ClusterRefused,
					Err: fmt.Errorf(
						"catalog/ is an older copy: this node would vote without the entries that it has acknowledged since. "+
							"Put the newer one back, or start on an empty directory with --join and --replace %d", dk.Identity.Node),
				}
			}
			if err != nil {
				return err
			}
		}
		// No other node can supply the lost entries. The mark stops deletions, also after a restart.
		if err := dk.Data.Fs.Rename(seenMark, OlderMark); err != nil {
			return err
		}
		if err := dk.Data.Fs.SyncDir("."); err != nil {
			return err
		}
		dk.catalogSeen = 0
	}
	if dk.Data.Exists(OlderMark) {
		dk.Log.Warn(
			"the catalog is older than the data, for example because it was restored from a copy. The streams are as they were then. Until an operator has checked them, retention and purges delete nothing. "+
				"Look at what the streams keep, and at the deleted ones (tidewire stream ls --deleted); then remove the file", zap.String("file", dk.Data.Path(OlderMark)))
		dk.CatalogOld.Store(true)
	}
	return nil
}

// NoteCatalog regularly stores the catalog's applied index, until the node stops. After a crash the stored index may be
// too low, which causes no false alarm.
func (dk *Disk) NoteCatalog() {
	tick := time.NewTicker(catalogNoteEvery)
	defer tick.Stop()
	failing := false
	for running := true; running; {
		select {
		case <-tick.C:
		case <-dk.Ctx.Done():
			// Store the index one last time.
			running = false
		}
		applied := dk.Catalog.Applied()
		if applied <= dk.catalogSeen {
			continue
		}
		err := dk.Data.writeSeen(applied)
		if err == nil {
			dk.catalogSeen = applied
		} else if !failing {
			dk.Log.Warn(
				"the node cannot note how far the catalog reaches: the next start may not notice an older catalog", zap.Error(err))
		}
		failing = err != nil
	}
}

// NoteOlderCatalog says why nothing is deleted; "" if the catalog is not older than the data.
func (dk *Disk) NoteOlderCatalog() string {
	if !dk.CatalogOld.Load() {
		return ""
	}
	return "older than the data: no retention and no purges until " + OlderMark + " is removed from its directory"
}

// MarkCatalogOlder notes that the catalog is about to lose its end, with the consent of an operator.
func (d *Dir) MarkCatalogOlder() error {
	return errors.Join(d.Replace(OlderMark, nil), d.Replace(seenMark, fmt.Appendf(nil, "%020d\n", 0)))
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
