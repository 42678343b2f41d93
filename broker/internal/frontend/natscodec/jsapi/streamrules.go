package jsapi

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	"github.com/tidewire/tidewire/internal/catalog"
)

// minDuration is the lowest max_age and duplicate_window.
const minDuration = 100 * time.Millisecond

// rule is a reason to refuse the settings of a stream.
type rule struct {
	broken bool
	why    string
}

// firstBroken returns the error of the first rule that is broken, or nil.
func firstBroken(rules ...rule) error {
	if at := slices.IndexFunc(rules, func(r rule) bool { return r.broken }); at >= 0 {
		return Refuse(500, 10052, "%s", rules[at].why)
	}
	return nil
}

// check refuses settings that contradict each other. Clients compare some of these texts.
func (c *StreamConfig) check() error {
	return firstBroken(
		rule{c.MaxAge > 0 && c.MaxAge < minDuration, "max age needs to be >= 100ms"},
		rule{c.MaxAge > 0 && c.Duplicates > c.MaxAge, "duplicates window can not be larger then max age"},
		rule{c.Duplicates < minDuration, "duplicates window needs to be >= 100ms"},
		rule{c.DenyPurge && c.AllowRollup, "roll-ups require the purge permission"},
		rule{c.DiscardPer && c.Discard != "new", "discard new per subject requires discard new policy to be set"},
		rule{c.DiscardPer && c.MaxPer <= 0, "discard new per subject requires max msgs per subject > 0"},
		rule{c.MarkerTTL != 0 && c.MarkerTTL < time.Second, "subject delete marker TTL must be at least 1 second"},
	)
}

// checkUpdate returns an error if a stream with these settings cannot be updated to the next ones.
func (c *StreamConfig) checkUpdate(next *StreamConfig) error {
	const update = "stream configuration update can not "
	changesWorkQueue := (c.Retention == streamrules.WorkQueue) != (next.Retention == streamrules.WorkQueue)
	return firstBroken(
		rule{c.Storage != next.Storage && !c.anyStorage, update + "change storage type"},
		rule{changesWorkQueue, update + "change retention policy to/from workqueue"},
		rule{c.Sealed && !next.Sealed, update + "unseal a sealed stream"},
		rule{c.DenyDelete && !next.DenyDelete, update + "cancel deny message deletes"},
		rule{c.DenyPurge && !next.DenyPurge, update + "cancel deny purge"},
		rule{c.AllowTTL && !next.AllowTTL, "message TTL status can not be disabled"},
		rule{c.Sealed && c.MaxPer != next.MaxPer, update + "change max msgs per subject of a sealed stream"},
	)
}

// checkFeasible returns an error if the settings need something that the stream cannot do. st is nil for a new stream.
func (c *StreamConfig) checkFeasible(st *catalog.Stream) error {
	tiered := st != nil && st.Tiering != nil
	removesPerSubject := c.MaxPer > 0 && c.keepLatest(st) == 0
	removesOnAckOrTTL := c.AllowTTL || c.Retention != "limits"
	switch {
	case c.Sealed && st == nil:
		return Refuse(500, 10052, "stream configuration for create can not be sealed")
	case removesPerSubject && tiered:
		return Refuse(400, 10052,
			"a stream with tiered storage removes no single messages, so it has no max_msgs_per_subject")
	case removesOnAckOrTTL && tiered:
		return Refuse(400, 10052,
			"a stream with tiered storage removes no single messages, so it has neither allow_msg_ttl nor retention by %s or %s",
			streamrules.WorkQueue, streamrules.Interest)
	}
	return nil
}

// ErrSealed refuses a change of the messages of a sealed stream.
var ErrSealed = Refuse(400, 10109, "invalid operation on sealed stream")

// ErrNoDelete refuses to delete a single message.
var ErrNoDelete = Refuse(500, 10057, "message delete not permitted")
