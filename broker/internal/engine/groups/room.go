package groups

import (
	"bytes"
	"encoding/json"
	"maps"

	"github.com/klauspost/compress/s2"
)

// The limits of the records of Kafka groups in the catalog, in compressed bytes. If a record does not fit, it is stored
// without its members, and the group rebalances at the next coordinator. If the rest does not fit either, the next
// coordinator finds the offsets, but not their owner.
const (
	maxRecordBytes = 1 << 20
	// maxPoolBytes limits each of two pools: the records with members, and all others. One identity gets at most half
	// of each.
	maxPoolBytes = 8 << 20
)

// roomShare names the share to which a record counts: its pool, and its owner's part of it.
type roomShare struct {
	members bool // the record has members
	owner   string
}

// share returns the share to which the record counts. With members, that is the share of the first member's identity.
// Without, it is that of one owner of its offsets: the last by name, so that the choice is stable.
func (r *groupRecord) share() (s roomShare) {
	if len(r.Groups) > 0 && len(r.Groups[0].Members) > 0 {
		return roomShare{members: true, owner: r.Groups[0].Members[0].Owner.Name}
	}
	for _, owner := range r.Streams {
		s.owner = max(s.owner, owner)
	}
	return s
}

// storedRecord is the share and the size of a record in the catalog.
type storedRecord struct {
	roomShare
	bytes int
}

// groupRoom counts the bytes of the group records in the catalog, and keeps them within the limits.
type groupRoom struct {
	stored  map[string]storedRecord
	shares  map[roomShare]int
	pools   map[bool]int    // by roomShare.members
	missing map[string]bool // the names whose records do not fit
}

func newGroupRoom() *groupRoom {
	return &groupRoom{
		stored:  make(map[string]storedRecord),
		shares:  make(map[roomShare]int),
		pools:   make(map[bool]int),
		missing: make(map[string]bool),
	}
}

// reserve counts a record if it fits, and reports whether it does.
func (room *groupRoom) reserve(name string, r *groupRecord, data []byte) bool {
	s := storedRecord{roomShare: r.share(), bytes: len(name) + len(data)}
	shareLimit := maxPoolBytes / 2
	if s.members && s.owner == "" { // the cluster has no identities
		shareLimit = maxPoolBytes
	}
	poolFull := room.pools[s.members]+s.bytes > maxPoolBytes
	shareFull := room.shares[s.roomShare]+s.bytes > shareLimit
	if s.bytes > maxRecordBytes || poolFull || shareFull {
		return false
	}
	room.stored[name] = s
	room.pools[s.members] += s.bytes
	room.shares[s.roomShare] += s.bytes
	return true
}

// release stops counting the record with this name.
func (room *groupRoom) release(name string) {
	s := room.stored[name]
	room.pools[s.members] -= s.bytes
	room.shares[s.roomShare] -= s.bytes
	if room.shares[s.roomShare] == 0 {
		delete(room.shares, s.roomShare)
	}
	delete(room.stored, name)
	delete(room.missing, name)
}

// encode returns the bytes to store in the catalog for a name, or nil to store nothing, and counts them. truncated says
// that some of r does not fit. r may be nil.
func (room *groupRoom) encode(name string, r *groupRecord) (data []byte, truncated bool) {
	room.release(name)
	if r == nil {
		return nil, false
	}
	data = r.encode()
	if room.reserve(name, r, data) {
		return data, false
	}
	// The record does not fit with its members, so try it without them.
	r.Groups = nil
	data = r.encode()
	if room.reserve(name, r, data) {
		return data, true
	}
	room.missing[name] = true
	return nil, true
}

// changes returns the encoded records that differ from the stored ones, and the names that do not fit. While any record
// is missing, it also deletes the record unsweptName, so that the next coordinator does not take the records for
// complete.
func (room *groupRoom) changes(records map[string]*groupRecord,
	stored map[string][]byte) (changed map[string][]byte, truncated []string) {
	changed = make(map[string][]byte)
	for name, r := range records {
		data, partial := room.encode(name, r)
		changed[name] = data
		if partial {
			truncated = append(truncated, name)
		}
	}
	if len(room.missing) > 0 {
		changed[unsweptName], _ = room.encode(unsweptName, nil)
	}
	maps.DeleteFunc(changed, func(name string, data []byte) bool { return bytes.Equal(data, stored[name]) })
	return changed, truncated
}

func (r *groupRecord) encode() []byte {
	plain, _ := json.Marshal(r) // it has no type that can fail
	//lint:ignore SA1019 S2 is the stored format
	return s2.EncodeBetter(nil, plain)
}

// decodeRecord parses the result of groupRecord.encode. Even with an error, the record is not nil.
func decodeRecord(data []byte) (*groupRecord, error) {
	r := &groupRecord{Streams: make(map[uint64]string)}
	plain, err := s2.Decode(nil, data)
	if err != nil {
		return r, err
	}
	return r, json.Unmarshal(plain, r)
}
