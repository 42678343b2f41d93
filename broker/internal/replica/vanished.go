package replica

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// The end of a log can vanish without a trace: a disk returns zeros, or an operator restores an old copy of the log's
// directory. To notice that, the node writes the commit position of each log to a separate file, the "commit note", and
// compares each log with it at the next start.

// noteCommitsEvery is how often the node updates the commit note.

const noteCommitsEvery = 500 * time.Millisecond

// commitNote is the node's state for the commit note.
type commitNote struct {
	lastRun sync.Map // group → disk.Commit, until the replica is opened

	mu      sync.Mutex // held while the file changes; guards written and Partition.noted
	written int        // how many records the file has; -1 after an error
}

// ReadCommits reads the note of the last run. The node calls it before it opens a partition.
func (rs *Replicas) ReadCommits() {
	for _, c := range rs.disk.Data.ReadCommits() {
		rs.note.lastRun.Store(c.Group, c)
	}
}

// NoteCommits keeps the note current until the node stops.
func (rs *Replicas) NoteCommits() {
	for running := true; running; {
		running = rs.Pause(noteCommitsEvery)
		const durably = false
		_ = rs.noteCommits(durably) // the logs report a disk that is full or fails
	}
}

// noteCommits writes the commit positions of the open partitions to the note, which drops those of closed ones. With
// durably, it syncs the file.
func (rs *Replicas) noteCommits(durably bool) error {
	rs.note.mu.Lock()
	defer rs.note.mu.Unlock()
	all := rs.Partitions.All()
	changed := false
	for _, p := range all {
		if i := p.Raft.Group().Applied(); i != p.noted.Index {
			e, _ := p.Raft.Log().Header(i) // zero if a snapshot has replaced it, and the manifest proves that
			p.noted = disk.Commit{
				Group:      p.Group,
				Generation: uint64(p.opened.Generation),
				Index:      i,
				Term:       e.Term,
				End:        e.Base + storage.Offset(e.Records),
				Files:      p.Raft.Log().FileCount(),
			}
			changed = true
		}
	}
	if !changed && !durably && rs.note.written == len(all) {
		return nil
	}
	commits := make([]disk.Commit, 0, len(all))
	for _, p := range all {
		commits = append(commits, p.noted)
	}
	slices.SortFunc(commits, func(a, b disk.Commit) int { return cmp.Compare(a.Group, b.Group) })
	err := rs.disk.Data.WriteCommits(commits, durably)
	rs.note.written = len(all)
	if err != nil {
		rs.note.written = -1
	}
	return err
}

// checkEnd compares a log that was just opened with the commit note of the last run. If committed entries are missing,
// it has Raft fetch them again. If the log is an old copy, it returns an error.
func (rs *Replicas) checkEnd(p *Partition, data *storage.Log, votes *raft.Stable, log *zap.Logger) error {
	noted, _ := rs.note.lastRun.Load(p.Group)
	c, _ := noted.(disk.Commit)
	switch last := data.Bounds().Last; {
	case last >= c.Index: // nothing is missing
	case c.Generation != uint64(p.opened.Generation): // the note is from before a recovery
	case len(p.opened.Nodes) == 1: // no other replica has the entries
	case !votes.Voted(): // the replica is new
	case data.FileCount() == 1:
		// The directory was empty: a crash has interrupted its removal, or Raft reports a lost log.
	case data.FileCount() < c.Files:
		return rs.disk.Data.OldLog(disk.PartitionDir(p.Group))
	default:
		log.Error("the log ends before entries that it had committed: the replica gets them from another node. Check the disk",
			zap.Uint64("index", uint64(last)), zap.Uint64("committed", uint64(c.Index)))
		if err := raft.NoteVanished(data, votes, storage.Entry{Index: c.Index, Term: c.Term, Base: c.End}); err != nil {
			return err
		}
	}
	rs.note.lastRun.Delete(p.Group)
	return nil
}
