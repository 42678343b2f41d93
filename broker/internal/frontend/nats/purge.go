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
	purged, err := s.messages().Purge(q.acting(), &r)
	if err == nil {
		s.purged(r.Filter)
	}
	return struct {
		Success bool   `json:"success"`
		Purged  uint64 `json:"purged"`
	}{err == nil, purged}, err
}
