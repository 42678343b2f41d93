package access

import (
	"context"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/proto/wire"
)

// Records and changes of the catalog reach a node on different connections. After a process freeze or a network
// partition, a record could arrive before the revocation that preceded it. So nodes send the version of their Rules
// ahead of their records, in raft.Mux and on the routes of NATS. A node that has heard of newer Rules delivers no
// record until it has them. A node that was frozen has heard nothing yet, so it first asks the catalog's leader.

// catchUpTime is how long a record waits for newer Rules. After a wait has timed out, further records fail at once, for
// the same time.
const catchUpTime = 2 * time.Second

// frozenAfter is the shortest pause of the process that a node notices. It is shorter than the time for which a change
// of the ACLs waits for this node's confirmation.
const frozenAfter = time.Second

var errBehind = &wire.Error{
	Code:       wire.CodeNotLeader,
	Bits:       wire.ErrorRetriable,
	RetryAfter: 100 * time.Millisecond,
	Message:    "this node has missed a change of the ACLs or tokens, and serves no records until it has it: ask another node",
}

// newerRules is what a node knows of the Rules of the others.
type newerRules struct {
	version atomic.Uint64             // the highest version that another node has reported
	gaveUp  atomic.Pointer[time.Time] // when the last wait timed out
	awake   atomic.Pointer[time.Time] // when WatchPauses last ran; nil if it is not running
}

// Version returns the version of the current Rules, or 0 if there are none.
func (gd *Guard) Version() uint64 {
	if rules := gd.Rules(); rules != nil {
		return rules.Version
	}
	return 0
}

// HeardVersion notes the Version of another node. It does not block.
func (gd *Guard) HeardVersion(version uint64) {
	for {
		old := gd.newer.version.Load()
		if old >= version || gd.newer.version.CompareAndSwap(old, version) {
			return
		}
	}
}

// WatchPauses notices when the process was frozen, until the node stops.
func (gd *Guard) WatchPauses() {
	defer gd.newer.awake.Store(nil)
	for range gd.Every(frozenAfter / 4) {
		if gd.wasFrozen() {
			_ = gd.confirm() // if it fails, the node is as good as cut off
		}
		gd.newer.awake.Store(new(time.Now()))
	}
}

// wasFrozen reports whether the process was frozen, and WatchPauses has not asked for the newest Rules since.
func (gd *Guard) wasFrozen() bool {
	awake := gd.newer.awake.Load()
	return awake != nil && time.Since(*awake) > frozenAfter
}

// confirm waits for up to catchUpTime until this node's catalog is current.
func (gd *Guard) confirm() error {
	ctx, cancel := context.WithTimeout(gd.Ctx, catchUpTime)
	defer cancel()
	return gd.Catalog.Confirm(ctx)
}

// Behind reports whether another node has newer Rules, or may have made some during a freeze.
func (gd *Guard) Behind() bool { return gd.lacks(gd.newer.version.Load()) || gd.wasFrozen() }

// lacks reports whether this node's Rules are older than a version.
func (gd *Guard) lacks(version uint64) bool {
	rules := gd.Rules()
	return rules != nil && rules.Version < version
}

// CatchUp waits until the node has the Rules under which other nodes have sent it records. The caller checks the
// permissions of the reader afterwards. The error is retriable.
func (gd *Guard) CatchUp() error {
	if gd.wasFrozen() {
		_ = gd.confirm() // as in WatchPauses
	}
	version := gd.newer.version.Load()
	if !gd.lacks(version) {
		return nil
	}
	gaveUp := gd.newer.gaveUp.Load()
	if gaveUp != nil && time.Since(*gaveUp) < catchUpTime {
		return errBehind
	}
	switch err := gd.confirm(); {
	case !gd.lacks(version): // it has caught up
	case err == nil: // the catalog has lost that version, in a recovery
		gd.newer.version.CompareAndSwap(version, 0)
	default:
		// Of the callers that have timed out together, only the first logs the warning.
		if gd.newer.gaveUp.CompareAndSwap(gaveUp, new(time.Now())) {
			gd.Log.Warn(
				"this node has missed a change of the ACLs or tokens, and serves no records until its catalog has caught up", zap.Error(err))
		}
		return errBehind
	}
	return nil
}
