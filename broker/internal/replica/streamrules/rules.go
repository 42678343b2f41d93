package streamrules

import (
	"cmp"
	"encoding/json"
	"time"

	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// The policies that remove a record when consumers have finished it.
const (
	WorkQueue = "workqueue" // when one has
	Interest  = "interest"  // when all have
)

// Rules say which records a stream holds.
type Rules struct {
	Policy     string        `json:"retention"`
	Discard    string        `json:"discard"`
	MaxPer     int64         `json:"max_msgs_per_subject"` // see perSubject
	DiscardPer bool          `json:"discard_new_per_subject"`
	Rollups    bool          `json:"allow_rollup_hdrs"`
	TTL        bool          `json:"allow_msg_ttl"`
	Markers    time.Duration `json:"subject_delete_marker_ttl"` // their time to live; 0: there are none
	Duplicates time.Duration `json:"duplicate_window"`          // see Window

	stream *catalog.Stream
	limits wire.Retention
	set    bool // by a NATS client
}

// RulesOf returns the rules of a stream.
func RulesOf(st *catalog.Stream) *Rules {
	r := &Rules{stream: st, limits: st.Retention}
	r.set = streamnotes.NATS.In(st.Notes) != ""
	if r.set {
		_ = json.Unmarshal([]byte(streamnotes.NATS.In(st.Notes)), r) // the front end has checked it
	} else {
		r.limits.MaxBytes = 0 // it counts bytes on disk
	}
	if st.Sealed {
		r.limits = wire.Retention{}
		r.Markers = 0
	}
	if r.Follows() { // the records arrive before their acks, so the limits would drop some that the source holds
		r.limits.MaxRecords, r.limits.MaxBytes = 0, 0
	}
	return r
}

// Window returns for how long the id of a NATS client's record counts.
func (r *Rules) Window() time.Duration { return Window(r.Duplicates, r.stream.Retention.MaxAge) }

// Window returns the duplicate_window that holds if a client has asked for one. 0 stands for no value in both arguments.
func Window(asked, maxAge time.Duration) time.Duration {
	window := cmp.Or(asked, wire.MinIDWindow)
	if maxAge > 0 {
		return min(window, maxAge)
	}
	return window
}

// Stores reports whether the leader stores what the rules drop.
func (r *Rules) Stores() bool {
	return r.set && r.stream.Tiering == nil && len(r.stream.Partitions) == 1 && !r.stream.FromBackup()
}

// Consumed reports whether records go when consumers have finished them.
func (r *Rules) Consumed() bool { return r.Policy == WorkQueue || r.Policy == Interest }

// Follows reports whether the source of a standby stream says which records it has consumed or its limits have dropped.
func (r *Rules) Follows() bool { return r.Consumed() && r.stream.Standby() }

// RemovesReplaced reports whether compaction must leave the replaced records to Tend. A standby gets a record before
// the ack that has made room for it, so compaction would drop an older one that the source holds. That stays so after a
// promotion, because a replica may apply those acks later.
func (r *Rules) RemovesReplaced() bool {
	return r.consumesHistory() && (r.stream.Standby() || r.stream.Fork != nil)
}

// consumesHistory reports whether a compacted stream can hold a record after it has consumed a newer one of its subject.
func (r *Rules) consumesHistory() bool { return r.Consumed() && r.Stores() && r.stream.KeepLatest > 1 }

// perSubject returns how many records of each subject the stream holds; 0: all. In a compacted stream, that is the number of its catalog
// entry, which other clients can change too.
func (r *Rules) perSubject() int {
	if r.Follows() {
		return 0
	}
	if r.stream.KeepLatest > 0 {
		return int(r.stream.KeepLatest)
	}
	return int(max(r.MaxPer, 0))
}

// Trims reports whether the stream has a limit for each subject without being compacted. The leader then removes the older records, as for
// any other rule.
func (r *Rules) Trims() bool { return r.stream.KeepLatest == 0 && r.MaxPer > 0 }

// marks reports whether a subject gets a marker when its last record expires. A mirror gets those of its source.
func (r *Rules) marks(subject string) bool {
	return r.Markers > 0 && r.Stores() && !r.stream.Restoring && r.stream.Captures(subject)
}

func (r *Rules) limited() bool { return r.limits.MaxRecords > 0 || r.limits.MaxBytes > 0 }

// KeepsWhenFull reports whether the limits by size and number delete none of the oldest records. That holds if the stream refuses new records
// when it is full. It also holds if the stream keeps the newest records of each key: the oldest record may be the value of a key.
func (r *Rules) KeepsWhenFull() bool { return r.stream.KeepLatest > 0 || r.Discard == "new" }

// Tended reports whether the stream needs Stream.Tend even if no client uses it. Tend then applies the limits by size and number to the disk.
func (r *Rules) Tended() bool {
	return r.Stores() && (r.TTL || r.Rollups || r.Consumed() || r.Trims() || r.limited() && r.stream.KeepLatest == 0)
}

// thins reports whether Stream.thin may drop records. It is the only rule by which older records decide about newer ones.
func (r *Rules) thins() bool { return r.stream.KeepLatest > 1 && r.Discard != "new" && r.limited() }

// removalNeeds returns from which offset on the leader has to store what was dropped, before it removes a record. That
// is 0 if records displace older ones, which could come back.
func (r *Rules) removalNeeds() uint64 {
	if r.perSubject() > 0 || r.Rollups || r.Markers > 0 || r.limited() && !r.KeepsWhenFull() {
		return 0
	}
	return End
}

// exceeds reports whether so many records and bytes are beyond a limit.
func (r *Rules) exceeds(records, bytes uint64) bool {
	return r.limits.MaxRecords > 0 && records > r.limits.MaxRecords || r.limits.MaxBytes > 0 && bytes > r.limits.MaxBytes
}

// Raises reports whether an update may give the stream room for records that its rules have dropped.
func Raises(st *catalog.Stream, u *catalog.StreamUpdate) bool {
	above := func(next, was uint64) bool { return was > 0 && (next == 0 || next > was) }
	if to, was := u.Retention, st.Retention; to != nil &&
		(above(to.MaxRecords, was.MaxRecords) || above(to.MaxBytes, was.MaxBytes) || above(uint64(to.MaxAge), uint64(was.MaxAge))) {
		return true
	}
	if note := streamnotes.NATS.In(u.Notes); note != "" {
		var was, next Rules
		_, _ = json.Unmarshal([]byte(streamnotes.NATS.In(st.Notes)), &was), json.Unmarshal([]byte(note), &next) // the front end has checked them
		more := above(uint64(max(next.MaxPer, 0)), uint64(max(was.MaxPer, 0)))
		was.MaxPer = next.MaxPer
		if more || was != next {
			return true
		}
	}
	return u.Seal || u.Uncompact || u.KeepLatest != nil && *u.KeepLatest > st.KeepLatest
}
