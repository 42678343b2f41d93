package replica

import (
	"cmp"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// The end of a log can vanish without a trace: a disk returns zeros, or an operator puts back a copy of its directory.
// So the node notes, outside the logs, how far they are committed.

const noteCommitsEvery = 500 * time.Millisecond

// ReadCommits reads the note of the last run. The node calls it before it opens a partition.
func (rs *Replicas) ReadCommits() {
	for _, c := range rs.disk.Data.ReadCommits() {
		rs.lastRun.Store(c.Group, c)
	}
}

// NoteCommits keeps the note current until the node stops.
func (rs *Replicas) NoteCommits() {
	written := 0 // how many records the file has
	for running := true; running; {
		running = rs.Pause(noteCommitsEvery)
		all, changed := rs.Partitions.All(), false
		for _, p := range all {
			if i := p.Raft.Group().Applied(); i != p.noted.Index {
				e, _ := p.Raft.Log().Header(i) // zero if a snapshot has replaced it, and the manifest proves that
				end := e.Base + storage.Offset(e.Records)
				p.noted, changed = disk.Commit{Group: p.Group, Generation: uint64(p.opened.Generation), Index: i, Term: e.Term, End: end}, true
			}
		}
		if !changed && written == len(all) {
			continue
		}
		commits := make([]disk.Commit, 0, len(all))
		for _, p := range all {
			commits = append(commits, p.noted)
		}
		slices.SortFunc(commits, func(a, b disk.Commit) int { return cmp.Compare(a.Group, b.Group) })
		if written = len(all); rs.disk.Data.WriteCommits(commits) != nil {
			written = -1 // the logs report a disk that is full or fails
		}
	}
}

// checkEnd compares a log that was just opened with the note of the last run.
func (rs *Replicas) checkEnd(p *Partition, data *storage.Log, votes *raft.Stable, log *zap.Logger) error {
	noted, _ := rs.lastRun.Load(p.Group)
	c, _ := noted.(disk.Commit)
	if b := data.Bounds(); b.Last < c.Index && c.Generation == uint64(p.opened.Generation) && len(p.opened.Nodes) > 1 && votes.Voted() {
		log.Error("the log ends before entries that it had committed: the replica gets them from another node. Check the disk",
			zap.Uint64("index", uint64(b.Last)), zap.Uint64("committed", uint64(c.Index)))
		if err := raft.NoteVanished(data, votes, storage.Entry{Index: c.Index, Term: c.Term, Base: c.End}); err != nil {
			return err
		}
	}
	rs.lastRun.Delete(p.Group)
	return nil
}
