package groups

import (
	"bytes"
	"encoding/json"
	"maps"

	"github.com/klauspost/compress/s2"
)

// The limits of the records of Kafka groups in the catalog, in compressed bytes. A group whose members do not fit
// rebalances at the next coordinator. If the rest does not fit either, that node finds the offsets, but not their owner.
const (
	mostRecordBytes = 1 << 20
	mostPoolBytes   = 8 << 20 // of all records with members, and of all others; one identity gets at most half of each
)

// roomShare is the part of the room to which a record counts.
type roomShare struct {
	members bool
	owner   string
}

func (r *groupRecord) share() (s roomShare) {
	if len(r.Groups) > 0 && len(r.Groups[0].Members) > 0 {
		return roomShare{true, r.Groups[0].Members[0].Owner.Name}
	}
	for _, owner := range r.Streams {
		s.owner = max(s.owner, owner)
	}
	return s
}

type storedRecord struct {
	roomShare
	bytes int
}

// groupRoom keeps the records within the limits.
type groupRoom struct {
	stored  map[string]storedRecord
	shares  map[roomShare]int
	pools   map[bool]int    // by roomShare.members
	missing map[string]bool // the names whose records do not fit
}

func newGroupRoom() *groupRoom {
	return &groupRoom{make(map[string]storedRecord), make(map[roomShare]int), make(map[bool]int), make(map[string]bool)}
}

// take counts a record, if it fits.
func (room *groupRoom) take(name string, r *groupRecord, data []byte) bool {
	s := storedRecord{r.share(), len(name) + len(data)}
	most := mostPoolBytes / 2
	if s.members && s.owner == "" { // the cluster has no identities
		most = mostPoolBytes
	}
	if s.bytes > mostRecordBytes || room.pools[s.members]+s.bytes > mostPoolBytes || room.shares[s.roomShare]+s.bytes > most {
		return false
	}
	room.stored[name] = s
	room.pools[s.members] += s.bytes
	room.shares[s.roomShare] += s.bytes
	return true
}

func (room *groupRoom) free(name string) {
	s := room.stored[name]
	room.pools[s.members] -= s.bytes
	room.shares[s.roomShare] -= s.bytes
	if room.shares[s.roomShare] == 0 {
		delete(room.shares, s.roomShare)
	}
	delete(room.stored, name)
	delete(room.missing, name)
}

// encode returns what the catalog shall have for a name; nil for nothing. cut says that some of r does not fit. r may be nil.
func (room *groupRoom) encode(name string, r *groupRecord) (data []byte, cut bool) {
	room.free(name)
	if r == nil {
		return nil, false
	}
	data = r.encode()
	if room.take(name, r, data) {
		return data, false
	}
	r.Groups = nil
	data = r.encode()
	if room.take(name, r, data) {
		return data, true
	}
	room.missing[name] = true
	return nil, true
}

// changes returns the records that differ from the stored ones, and the names that do not fit. While a record is
// missing, so is that of unsweptName: the next coordinator must not rely on the others being complete.
func (room *groupRoom) changes(records map[string]*groupRecord, stored map[string][]byte) (changed map[string][]byte, cut []string) {
	changed = make(map[string][]byte)
	for name, r := range records {
		data, partial := room.encode(name, r)
		changed[name] = data
		if partial {
			cut = append(cut, name)
		}
	}
	if len(room.missing) > 0 {
		changed[unsweptName], _ = room.encode(unsweptName, nil)
	}
	maps.DeleteFunc(changed, func(name string, data []byte) bool { return bytes.Equal(data, stored[name]) })
	return changed, cut
}

func (r *groupRecord) encode() []byte {
	plain, _ := json.Marshal(r) // it has no type that can fail
	//lint:ignore SA1019 S2 is the stored format
	return s2.EncodeBetter(nil, plain)
}

// decodeRecord never returns a nil record.
func decodeRecord(data []byte) (*groupRecord, error) {
	r := &groupRecord{Streams: make(map[uint64]string)}
	plain, err := s2.Decode(nil, data)
	if err != nil {
		return r, err
	}
	return r, json.Unmarshal(plain, r)
}
