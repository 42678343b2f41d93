package engine

import (
	"encoding/json"

	"github.com/klauspost/compress/s2"
)

// The limits of the records of Kafka groups in the catalog, in compressed bytes. A group whose members do not fit
// rebalances at the next coordinator. That node's first sweep rebuilds the other records that did not fit.
const (
	mostRecordBytes  = 1 << 20
	mostMembersBytes = 8 << 20 // of all records with members; one identity gets at most half
	mostEmptyBytes   = 8 << 20 // of all other records
)

// savedSize is the size of a record with members, and the identity of its first member.
type savedSize struct {
	owner string
	bytes int
}

func (r *groupRecord) owner() string {
	if len(r.Groups) == 0 || len(r.Groups[0].Members) == 0 {
		return ""
	}
	return r.Groups[0].Members[0].Owner.Name
}

// groupRoom keeps one write within the limits.
type groupRoom struct {
	stored         map[string][]byte
	saved          map[string]savedSize
	byOwner        map[string]int
	members, empty int
}

// newGroupRoom counts the stored records. The room keeps saved up to date.
func newGroupRoom(stored map[string][]byte, saved map[string]savedSize) *groupRoom {
	room := &groupRoom{stored: stored, saved: saved, byOwner: make(map[string]int)}
	for name, data := range stored {
		room.count(name, data, 1)
	}
	return room
}

// count adds (1) or subtracts (-1) a record.
func (room *groupRoom) count(name string, data []byte, sign int) {
	if s, has := room.saved[name]; has {
		room.members += sign * s.bytes
		room.byOwner[s.owner] += sign * s.bytes
	} else if data != nil {
		room.empty += sign * (len(name) + len(data))
	}
}

// encode returns what the catalog shall have for a name; nil for nothing. cut says that the members did not fit. r may be nil.
func (room *groupRoom) encode(name string, r *groupRecord) (data []byte, cut bool) {
	room.count(name, room.stored[name], -1)
	delete(room.saved, name)
	if r == nil {
		return nil, false
	}
	if data = r.encode(); r.Groups != nil {
		s := savedSize{r.owner(), len(name) + len(data)}
		cut = s.bytes > mostRecordBytes || room.members+s.bytes > mostMembersBytes ||
			s.owner != "" && room.byOwner[s.owner]+s.bytes > mostMembersBytes/2
		if cut {
			r.Groups = nil
			data = r.encode()
		} else {
			room.saved[name] = s
		}
	}
	if r.Groups == nil && room.empty+len(name)+len(data) > mostEmptyBytes {
		data = nil
	}
	room.count(name, data, 1)
	return data, cut
}

func (r *groupRecord) encode() []byte {
	plain, _ := json.Marshal(r) // it has no type that can fail
	return s2.EncodeBetter(nil, plain)
}

// decodeGroup returns a record also with an error.
func decodeGroup(data []byte) (*groupRecord, error) {
	r := &groupRecord{Streams: make(map[uint64]string)}
	plain, err := s2.Decode(nil, data)
	if err != nil {
		return r, err
	}
	return r, json.Unmarshal(plain, r)
}
