package raft

import (
	"errors"
	"fmt"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/storage"
)

// Install installs a snapshot that a leader sent. It shuts down raft, replaces the log by an empty one that begins
// after the snapshot, and starts raft again. That is the same as a crash, a repair of the files and a restart, so it is
// as safe as a restart. Until raft is shut down, it may still acknowledge entries, so Install checks the log again
// afterwards.
//
// raft's own installSnapshot never runs. It does not update raft's last entry, so the follower would refuse every
// append after the snapshot (hashicorp/raft #697). Worse, the follower would vote according to its old last entry, so a
// candidate without the entries of the snapshot could win. With a monotonic store, it also deletes acknowledged entries
// if the snapshot is older than they are.
//
// body is the body of the snapshot. req has its index, term and configuration. If the log already holds the last entry
// of the snapshot, Install changes nothing and succeeds (Raft §7, figure 13, rule 6). Any error after raft was shut
// down ends the group.
func (g *Group) Install(req *hraft.InstallSnapshotRequest, body []byte) (*hraft.InstallSnapshotResponse, error) {
	m, state, err := splitBody(body)
	if err != nil {
		return nil, err
	}
	if _, err := decodeConfiguration(req.Configuration); err != nil {
		return nil, err
	}
	return g.install(req, &snapshotBlob{
		index:         storage.Index(req.LastLogIndex),
		term:          storage.Term(req.LastLogTerm),
		configIndex:   req.ConfigurationIndex,
		configuration: req.Configuration,
		mark:          m,
		state:         state,
	}, g.cfg.Log.Reset)
}

// install stops raft, replaces the log by calling store, and starts raft again. It leaves the log unchanged if the
// request is of an old term, or if the log already holds the last entry of the snapshot.
func (g *Group) install(
	req *hraft.InstallSnapshotRequest, blob *snapshotBlob, store func(storage.Snapshot) error,
) (*hraft.InstallSnapshotResponse, error) {
	if err := g.checkFirstLeader(req.ID, req.Term); err != nil {
		return nil, err
	}
	m, hasRecords := g.cfg.Machine.(recordMachine)
	// The install discards this replica's records, so the state machine must agree first. Do not ask it about a request
	// that the checks below reject or that changes nothing.
	if hasRecords && req.Term >= uint64(g.Term()) && !g.holdsEntry(blob.index, blob.term) {
		if err := m.release(blob.mark.end, ServerID(req.ID)); err != nil {
			return nil, fmt.Errorf("raft: group %d keeps its log: %w", g.cfg.ID, err) // the leader will try again
		}
	}
	g.restartMu.Lock()
	defer g.restartMu.Unlock()
	r := g.current()
	if r == nil {
		return nil, ErrClosed
	}
	if err := g.Failed(); err != nil {
		return nil, err
	}
	current := r.raft.CurrentTerm()
	resp := &hraft.InstallSnapshotResponse{
		ProtocolVersion: hraft.ProtocolVersionMax,
		ID:              []byte(g.cfg.Server),
		Addr:            []byte(g.cfg.Server),
		Term:            current,
	}
	if req.Term < current {
		// The sender is a former leader. The term in the answer makes it step down.
		return resp, nil
	}
	if g.holdsEntry(storage.Index(req.LastLogIndex), storage.Term(req.LastLogTerm)) {
		resp.Success = true
		return resp, nil
	}
	g.halt(r)
	// raft may have stored a higher term or more entries before it stopped, so repeat both checks.
	resp.Term = g.cfg.Stable.Term()
	if req.Term < resp.Term || g.holdsEntry(storage.Index(req.LastLogIndex), storage.Term(req.LastLogTerm)) {
		resp.Success = req.Term >= resp.Term
		if err := g.start(); err != nil {
			g.fail(err)
			return nil, err
		}
		return resp, nil
	}
	err := g.replace(req.Term, blob, store)
	if errors.Is(err, storage.ErrSequence) || errors.Is(err, storage.ErrPinned) || errors.Is(err, storage.ErrOutOfRange) {
		// The log has changed since an import of records began. The leader will try again.
		if failed := g.start(); failed != nil {
			g.fail(failed)
		}
		return nil, err
	}
	if err != nil {
		err = fmt.Errorf("raft: installing the snapshot at index %d in group %d: %w", blob.index, g.cfg.ID, err)
		g.fail(err)
		return nil, err
	}
	resp.Term = req.Term
	resp.Success = true
	return resp, nil
}

// holdsEntry reports whether the log holds the entry with this index and term, or begins after that index.
func (g *Group) holdsEntry(index storage.Index, term storage.Term) bool {
	b := g.cfg.Log.Bounds()
	if index < b.First {
		return true
	}
	h, err := g.cfg.Log.Header(index)
	return err == nil && h.Term == term
}

// replace replaces the log while raft is shut down, and starts raft again.
func (g *Group) replace(term uint64, blob *snapshotBlob, store func(storage.Snapshot) error) error {
	if err := g.cfg.Stable.AdvanceTerm(term); err != nil {
		return err
	}
	// Damage may hide that the log holds the snapshot's last entry. Then the log may reach further than the snapshot.
	if err := g.cfg.Stable.RecordMissing(endOf(g.cfg.Log)); err != nil {
		return err
	}
	err := store(storage.Snapshot{
		Index:  blob.index,
		Term:   blob.term,
		Offset: blob.mark.end,
		Data:   blob.encode(),
	})
	if err != nil {
		return err
	}
	if g.cfg.Join {
		if err := g.cfg.Stable.RecordEntries(); err != nil {
			return err
		}
	}
	return g.start()
}
