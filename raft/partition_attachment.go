package raft

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/raft/internal/entryfmt"
	"github.com/tidewire/tidewire/storage"
)

// Attachment is a small state machine that is replicated together with a partition, for example the positions of its
// consumers. Its commands travel in control entries (Partition.Control), and its state is part of the partition's
// snapshot.
//
// The partition calls these methods one at a time, as StateMachine describes. They must not block, and must not call
// the partition.
type Attachment interface {
	// Apply applies the data of one control entry. It must not keep data. The new state may depend only on the old
	// state and on data.
	//
	// An error ends the group. Return one only if this program cannot read data, because a newer one wrote it.
	Apply(data []byte) error
	// Snapshot returns the encoded state, or nothing if there is none.
	Snapshot() []byte
	// Restore replaces the state by one that Snapshot returned. It must not keep data.
	Restore(data []byte) error
}

// Skipper is an Attachment that must learn of lost entries, because its commands depend on earlier ones.
type Skipper interface {
	// Skip is called instead of Apply for an entry that may have been a control entry, and has no good copy.
	Skip()
}

// Truncator is an Attachment with commands that also move the log start. So no failure can separate the two.
type Truncator interface {
	// LogStart is called before Apply, with the same data. It returns the offset below which that command deletes all
	// records, or 0.
	LogStart(data []byte) storage.Offset
}

// applyControl applies a committed control entry.
func (p *Partition) applyControl(data []byte) error {
	if t, ok := p.cfg.Attachment.(Truncator); ok {
		p.applyLogStart(t.LogStart(data))
	}
	return p.cfg.Attachment.Apply(data)
}

// Releaser is an Attachment that decides when a replica may give up its copy of records that are stored elsewhere
// (PartitionConfig.Older).
type Releaser interface {
	// Release returns nil if this replica may remove its records of [from, to). It may block, and is safe for
	// concurrent use. After an error the replica keeps the records, and asks again later.
	//
	// leader is empty if the replica has applied the commands about these records. Otherwise only that server has them:
	// it wants to replace the replica's log by a snapshot, or has told it of a new log start.
	Release(ctx context.Context, from, to storage.Offset, leader ServerID) error
}

// releaseRetry is how long a replica waits before it asks a Releaser again.
const releaseRetry = time.Second

// release asks the Attachment, if it is a Releaser, whether this replica may remove its records below the offset to.
func (p *Partition) release(to storage.Offset, leader ServerID) error {
	r, ok := p.cfg.Attachment.(Releaser)
	if b := p.cfg.Log.Bounds(); ok && b.Start < min(to, b.End) {
		return r.Release(p.group.ctx, b.Start, min(to, b.End), leader)
	}
	return nil
}

// noAttachment is the Attachment of a partition without one.
type noAttachment struct{}

var errNoAttachment = errors.New("raft: this binary does not use control entries")

func (noAttachment) Apply([]byte) error { return errNoAttachment }
func (noAttachment) Snapshot() []byte   { return nil }
func (noAttachment) Restore(data []byte) error {
	if len(data) > 0 {
		return errNoAttachment
	}
	return nil
}

// maxTransferWait is how long Control waits for the end of a leadership transfer.
const maxTransferWait = 5 * time.Second

// Control gives data to the Attachment of every replica. It returns when the data is on stable storage on a majority of
// the replicas and applied here. It works only on the leader. The caller must not change data afterwards.
//
// Each call costs an entry, which travels between the records. So make one call at a time, and collect commands
// meanwhile.
//
// Errors: ErrNotLeader (nothing was written), ErrUnknownOutcome, ErrTooLarge above MaxEntryBytes, ErrFailed, ErrClosed.
func (p *Partition) Control(data []byte) error {
	const freesSpace = false
	return p.control(entryfmt.EncodeControl(data), freesSpace)
}

// ControlToFree replicates a command as Control does, and is for commands that free space. Followers with a full disk
// accept it too.
func (p *Partition) ControlToFree(data []byte) error {
	const freesSpace = true
	return p.control(entryfmt.EncodeControl(data), freesSpace)
}

// control replicates an entry with commands.
func (p *Partition) control(entry []byte, freesSpace bool) error {
	if size := len(entry) - entryfmt.HeaderBytes; size == 0 || size > MaxEntryBytes {
		return fmt.Errorf("%w: a control entry of %d bytes, limit %d", ErrTooLarge, size, MaxEntryBytes)
	}
	for began := time.Now(); ; time.Sleep(transferRetry) {
		if !p.group.isLeaderAfterCallback() {
			return p.group.notLeader()
		}
		proposal := p.group.Propose(context.Background(), entry)
		if freesSpace && !p.group.OnlyVoter() {
			_ = p.group.Barrier(p.group.ctx) // no follower refuses a request with a barrier (Group.onlyClientData)
		}
		_, err := proposal.Wait()
		// During a leadership transfer, raft refuses entries for a moment, and this node may stay the leader.
		if !errors.Is(err, ErrNotLeader) || time.Since(began) > maxTransferWait {
			return err
		}
	}
}
