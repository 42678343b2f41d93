package nats

import (
	"cmp"
	"fmt"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/subjectindex"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

// erasing returns the stream that a request names, if the client may erase records with the filter.
func (q *call) erasing(filter string) (*stream, error) {
	st, err := q.known()
	if err != nil {
		return nil, err
	}
	if err := q.mayUse(auth.EraseRecords, st.Name, st, filter); err != nil {
		return nil, err
	}
	if st.Sealed {
		return nil, jsapi.ErrSealed
	}
	return q.server.openStream(st)
}

// mayUse returns an error unless the client has a right for the subjects of a stream that match a filter; for all, if the filter is empty.
func (q *call) mayUse(action auth.Action, resource string, st *cluster.Stream, filter string) error {
	if filter == "" {
		filter = ">"
	}
	if err := wire.ValidFilter(filter); err != nil {
		return err
	}
	return q.may(action, resource, jsapi.Narrowed(st, filter)...)
}

func (q *call) deleteMessage() (any, error) {
	var r jsapi.DeleteRequest
	if err := jsapi.Decode(q.body, &r); err != nil {
		return nil, err
	}
	s, err := q.erasing("")
	if err != nil {
		return nil, err
	}
	if s.config().DenyDelete {
		return nil, jsapi.ErrNoDelete
	}
	var missing error
	err = s.held.Look(func(x *subjectindex.Index) {
		if r.Seq == 0 || r.Seq > x.Next {
			missing = jsapi.Refuse(500, 10057, "no message found: the stream has had the sequences up to %d", x.Next)
		} else if x.At(r.Seq-1) == 0 {
			missing = jsapi.Refuse(400, 10043, "sequence %d not found", r.Seq)
		}
	})
	if err = cmp.Or(err, missing); err != nil {
		return nil, err
	}
	if !s.held.Removable() {
		return nil, jsapi.Refuse(500, 10057, "Tidewire's own clients keep the newest values of keys in this stream, and an older one could come back: purge the subject instead")
	}
	return jsapi.Success{Success: true}, s.held.Delete(r.Seq-1, func(all offsets.Set) error {
		return q.acting().Remove(s.log.Stream().ID, "", fmt.Sprintf("offset %d", r.Seq-1), all, !r.NoErase)
	})
}

func (q *call) purgeStream() (any, error) {
	var r jsapi.PurgeRequest
	if err := jsapi.Decode(q.body, &r); err != nil {
		return nil, err
	}
	if r.Seq > 0 && r.Keep > 0 {
		return nil, jsapi.Refuse(400, 10003, "a purge has either seq or keep")
	}
	s, err := q.erasing(r.Filter)
	if err != nil {
		return nil, err
	}
	if s.config().DenyPurge {
		return nil, jsapi.Refuse(500, 10110, "stream purge not permitted")
	}
	purged, err := s.purge(q.acting(), &r)
	if err == nil {
		s.purged(r.Filter)
	}
	return struct {
		Success bool   `json:"success"`
		Purged  uint64 `json:"purged"`
	}{err == nil, purged}, err
}

// purge deletes messages, and returns how many there were.
func (s *stream) purge(by Caller, r *jsapi.PurgeRequest) (purged uint64, err error) {
	var below uint64
	var matching []uint64
	err = s.held.Look(func(x *subjectindex.Index) {
		if below = x.Next; r.Seq > 0 {
			below = min(below, r.Seq-1)
		}
		if r.Filter == "" {
			if r.Keep > 0 {
				below = x.Nth(x.Seen - min(r.Keep, x.Seen))
			}
			purged = x.Seen - x.Count(below, nil)
			return
		}
		matching = x.Offsets(r.Filter, below)
		if purged = uint64(len(matching)) - min(r.Keep, uint64(len(matching))); purged < uint64(len(matching)) {
			below, matching = matching[purged], matching[:purged]
		}
	})
	switch { // also if purged is 0: the disks may have records that NATS clients do not see
	case err != nil:
	case r.Filter != "" && s.held.Stores():
		err = s.held.Remove(offsets.Of(matching...), func(all offsets.Set) error {
			return by.Remove(s.log.Stream().ID, r.Filter, fmt.Sprintf("subject %q, %d records below offset %d", r.Filter, purged, below), all, true)
		})
	default:
		err = by.Erase(s.log.Stream().ID, r.Filter, below)
	}
	if err != nil {
		return 0, err
	}
	return purged, s.held.Look(func(x *subjectindex.Index) {
		for _, at := range matching {
			x.Hide(at)
		}
	})
}
