package raft

import (
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/ballots"
	"github.com/tidewire/tidewire/raft/internal/entryfmt"
	"github.com/tidewire/tidewire/storage"
)

// SnapshotState returns the state of the state machine from the data of a
// snapshot (storage.Snapshot.Data). The result aliases data. Error: ErrFormat.
func SnapshotState(data []byte) ([]byte, error) {
	s, err := decodeSnapshot(data)
	if err != nil {
		return nil, err
	}
	return s.state, nil
}

// Recover makes server the only member of a group that has lost its majority for good. The server leads when the group
// is started next, and Reconcile can then add others. Call it while the group is stopped, and only on one survivor: the
// one whose log reaches furthest.
//
// Entries that only the lost servers had acknowledged are lost. No other old member may ever start with its old data
// again, because a majority of them would elect a leader of their own, unless the group gets a new generation
// (Mux.Transport).
//
// Unless command is nil, the state machine applies it when the group is started next, before StartGroup returns. It
// must be nil for a partition.
func Recover(log *storage.Log, stable *Stable, server ServerID, command []byte) error {
	b := log.Bounds()
	term := max(storage.Term(stable.Term()), b.LastTerm) + 1
	if err := stable.AdvanceTerm(uint64(term)); err != nil {
		return err
	}
	if err := stable.ClearMissing(); err != nil { // nobody is left who could send what the log has lost
		return err
	}
	if command != nil {
		b.Last++
		e := storage.Entry{Index: b.Last, Term: term, Type: uint8(hraft.LogCommand), Records: 1, Payload: command}
		if err := log.Append([]storage.Entry{e}, b.CommitHint); err != nil {
			return err
		}
	}
	return log.Append([]storage.Entry{{
		Index:   b.Last + 1,
		Term:    term,
		Type:    uint8(hraft.LogConfiguration),
		Payload: configurationOf([]ServerID{server}),
	}}, b.Last)
}

// RecoverPartition does what Recover does, for a partition, and then skips the offsets below resume: the next record
// gets at least that offset. It can be repeated after a crash.
func RecoverPartition(log *storage.Log, stable *Stable, server ServerID, resume storage.Offset) error {
	// The lost replicas may have reached later terms, and clients ignore a leader whose term is below one that they
	// know.
	const offsetsPerTerm = 1_000_000
	if err := stable.AdvanceTerm(uint64(resume / offsetsPerTerm)); err != nil {
		return err
	}
	if err := Recover(log, stable, server, nil); err != nil {
		return err
	}
	b := log.Bounds()
	ms := lastTime(log)
	var entries []storage.Entry
	for at := b.End; at < resume; at += maxRecords {
		skipped := uint32(min(resume-at, maxRecords))
		entries = append(entries, storage.Entry{
			Index:   b.Last + 1 + storage.Index(len(entries)),
			Term:    b.LastTerm,
			Type:    uint8(hraft.LogCommand),
			Records: skipped,
			Time:    ms,
			Payload: entryfmt.EncodeRestored(at, skipped, ms, 0, nil),
		})
	}
	return log.Append(entries, b.Last)
}

// lastTime returns the time of the last readable entry with records, in Unix ms; the current time if there is none.
func lastTime(log *storage.Log) int64 {
	b := log.Bounds()
	for i := b.Last; i >= max(b.First, 1); i-- {
		if e, err := log.Header(i); err == nil && e.Records > 0 {
			return e.Time
		}
	}
	return time.Now().UnixMilli()
}

// Elected reads a file of terms and votes, of the partitions or of the catalog, and the second copy beside it. No node
// may have them open. It returns the groups that have had a leader. Their logs hold entries, so if such a log is empty,
// its entries were lost. Elected changes nothing. It ignores a damaged copy, because the other copy has the same
// contents.
//
// If neither file can be read, it returns the error of the first: that of
// opening it, for example fs.ErrNotExist, or ErrStable if it is damaged.
func Elected(path string) (groups map[uint64]bool, err error) { return ballots.Elected(path) }
