package streamrules

import (
	"cmp"
	"encoding/json"
	"time"

	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// The policies that remove a record when consumers have acked it.
const (
	WorkQueue = "workqueue" // when one has
	Interest  = "interest"  // when all have
)

// Rules say which records a stream holds. The exported fields are those of the JSON configuration of a NATS stream.
type Rules struct {
	Policy     string        `json:"retention"`
	Discard    string        `json:"discard"`
	MaxPer     int64         `json:"max_msgs_per_subject"` // see perSubject
	DiscardPer bool          `json:"discard_new_per_subject"`
	Rollups    bool          `json:"allow_rollup_hdrs"`
	TTL        bool          `json:"allow_msg_ttl"`
	Markers    time.Duration `json:"subject_delete_marker_ttl"` // the time to live of delete markers; 0: there are none
	Duplicates time.Duration `json:"duplicate_window"`          // see Window

	stream     *catalog.Stream
	limits     wire.Retention
	configured bool // a NATS client has configured the stream
}

// RulesOf returns the rules of a stream.
func RulesOf(st *catalog.Stream) *Rules {
	r := &Rules{stream: st, limits: st.Retention}
	r.configured = streamnotes.NATS.In(st.Notes) != ""
	if r.configured {
		_ = json.Unmarshal([]byte(streamnotes.NATS.In(st.Notes)), r) // the front end has checked it
	} else {
		r.limits.MaxBytes = 0 // in other streams this limit counts bytes on disk, and not the size of messages
	}
	if st.Sealed {
		r.limits = wire.Retention{}
		r.Markers = 0
	}
	if r.Follows() { // the records arrive before their acks, so the limits would drop some that the source holds
		r.limits.MaxRecords = 0
		r.limits.MaxBytes = 0
	}
	return r
}

// Window returns how long the stream recognizes a duplicate by the message ID from a NATS client.
func (r *Rules) Window() time.Duration { return Window(r.Duplicates, r.stream.Retention.MaxAge) }

// Window returns the effective duplicate_window, given the one that a client has asked for and the stream's maximum
// age. Either may be 0 for no value.
func Window(asked, maxAge time.Duration) time.Duration {
	window := cmp.Or(asked, wire.MinIDWindow)
	if maxAge > 0 {
		return min(window, maxAge)
	}
	return window
}

// Stores reports whether the leader stores in the log which records the rules drop. Otherwise the drops exist only in
// the index, and readers of other protocols still see those records.
func (r *Rules) Stores() bool {
	return r.configured && r.stream.Tiering == nil && len(r.stream.Partitions) == 1 && !r.stream.FromBackup()
}

// Consumed reports whether the stream removes records when consumers have acked them.
func (r *Rules) Consumed() bool { return r.Policy == WorkQueue || r.Policy == Interest }

// Follows reports whether the stream is a standby that removes only what its source has consumed or dropped.
func (r *Rules) Follows() bool { return r.Consumed() && r.stream.Standby() }

// RemovesReplaced reports whether the replaced records of a compacted stream must be removed by Tend, and not by
// compaction.
//
// That concerns the standby of a work queue or interest stream that keeps several records for each subject. It gets a
// new record before the ack that has made room for it. Compaction would then drop an older record that the source still
// holds. That stays so after a promotion, because a replica may apply those acks later.
func (r *Rules) RemovesReplaced() bool {
	return r.consumesHistory() && (r.stream.Standby() || r.stream.Fork != nil)
}

// consumesHistory reports whether a compacted stream can hold a record after it has consumed a newer one of its
// subject.
func (r *Rules) consumesHistory() bool { return r.Consumed() && r.Stores() && r.stream.KeepLatest > 1 }

// perSubject returns how many records of each subject the stream holds, or 0 for all. A compacted stream takes the
// number from the catalog, where clients of other protocols can change it too.
func (r *Rules) perSubject() int {
	if r.Follows() {
		return 0
	}
	if r.stream.KeepLatest > 0 {
		return int(r.stream.KeepLatest)
	}
	return int(max(r.MaxPer, 0))
}

// Trims reports whether the stream has a limit for each subject without being compacted. The leader then removes the
// older records, as for any other rule.
func (r *Rules) Trims() bool { return r.stream.KeepLatest == 0 && r.MaxPer > 0 }

// getsMarker reports whether a subject gets a delete marker when its last record expires. A mirror copies the markers
// of its source instead.
func (r *Rules) getsMarker(subject string) bool {
	return r.Markers > 0 && r.Stores() && !r.stream.Restoring && r.stream.Captures(subject)
}

// limited reports whether the stream has a limit on its size or its number of records.
func (r *Rules) limited() bool { return r.limits.MaxRecords > 0 || r.limits.MaxBytes > 0 }

// KeepsWhenFull reports whether the limits by size and number delete none of the oldest records. That holds if the
// stream refuses new records when it is full. It also holds if the stream keeps the newest records of each key: the
// oldest record may be the value of a key.
func (r *Rules) KeepsWhenFull() bool { return r.stream.KeepLatest > 0 || r.Discard == "new" }

// Tended reports whether the stream needs the background work of Stream.Tend even if no client uses it. Tend then also
// applies the limits by size and number to the disk.
func (r *Rules) Tended() bool {
	dropsOldest := r.limited() && r.stream.KeepLatest == 0
	return r.Stores() && (r.TTL || r.Rollups || r.Consumed() || r.Trims() || dropsOldest)
}

// limitsHistory reports whether Stream.applyLimitsToHistory may drop records. It is the only rule by which older
// records decide about newer ones.
func (r *Rules) limitsHistory() bool {
	return r.stream.KeepLatest > 1 && r.Discard != "new" && r.limited()
}

// storeBeforeRemoval returns the offset from which the leader has to store all drops before it removes a record. That
// is 0 if newer records displace older ones, which could otherwise come back. If not, it is End.
func (r *Rules) storeBeforeRemoval() uint64 {
	dropsOldest := r.limited() && !r.KeepsWhenFull()
	if r.perSubject() > 0 || r.Rollups || r.Markers > 0 || dropsOldest {
		return 0
	}
	return End
}

// exceeds reports whether so many records and bytes are beyond a limit.
func (r *Rules) exceeds(records, bytes uint64) bool {
	tooMany := r.limits.MaxRecords > 0 && records > r.limits.MaxRecords
	tooLarge := r.limits.MaxBytes > 0 && bytes > r.limits.MaxBytes
	return tooMany || tooLarge
}

// Raises reports whether an update may give the stream room for records that its rules have dropped.
func Raises(st *catalog.Stream, u *catalog.StreamUpdate) bool {
	above := func(next, was uint64) bool { return was > 0 && (next == 0 || next > was) } // 0 means no limit
	if next := u.Retention; next != nil {
		was := st.Retention
		longer := above(uint64(next.MaxAge), uint64(was.MaxAge))
		if longer || above(next.MaxRecords, was.MaxRecords) || above(next.MaxBytes, was.MaxBytes) {
			return true
		}
	}
	if note := streamnotes.NATS.In(u.Notes); note != "" {
		var was, next Rules
		// The front end has checked both notes.
		_ = json.Unmarshal([]byte(streamnotes.NATS.In(st.Notes)), &was)
		_ = json.Unmarshal([]byte(note), &next)
		more := above(uint64(max(next.MaxPer, 0)), uint64(max(was.MaxPer, 0)))
		was.MaxPer = next.MaxPer // a change of any other rule counts
		if more || was != next {
			return true
		}
	}
	keepsMore := u.KeepLatest != nil && *u.KeepLatest > st.KeepLatest
	return u.Seal || u.Uncompact || keepsMore
}
