package messages

import (
	"cmp"
	"fmt"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/replica/subjectindex"
	"github.com/tidewire/tidewire/internal/record/offsets"
)

// Eraser deletes records on behalf of a client.
type Eraser interface {
	// Erase deletes the records below an offset whose subject matches the filter. An empty filter matches all.
	Erase(stream uint64, filter string, below uint64) error
	// Remove hides single records from all readers. filter has the subjects that the client has named, if any.
	// details is for the audit log. With erase, the records are also erased from the disks without delay.
	Remove(stream uint64, filter, details string, records offsets.Set, erase bool) error
}

// Purge serves STREAM.PURGE: it deletes the messages that the request selects, and returns how many there were.
func (s Stream) Purge(eraser Eraser, r *jsapi.PurgeRequest) (purged uint64, err error) {
	var below uint64
	var matching []uint64
	err = s.Rules.Look(func(x *subjectindex.Index) {
		below = x.Next
		if r.Seq > 0 {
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
		purged = uint64(len(matching)) - min(r.Keep, uint64(len(matching)))
		if purged < uint64(len(matching)) {
			below = matching[purged]
			matching = matching[:purged]
		}
	})
	// The purge also runs if purged is 0, because the disks may have records that NATS clients do not see.
	switch {
	case err != nil:
	case r.Filter != "" && s.Rules.Stores():
		err = s.Rules.Remove(offsets.Of(matching...), func(all offsets.Set) error {
			const erase = true
			id := s.Log.Stream().ID
			details := fmt.Sprintf("subject %q, %d records below offset %d", r.Filter, purged, below)
			return eraser.Remove(id, r.Filter, details, all, erase)
		})
	default:
		err = eraser.Erase(s.Log.Stream().ID, r.Filter, below)
	}
	if err != nil {
		return 0, err
	}
	return purged, s.Rules.Look(func(x *subjectindex.Index) {
		for _, at := range matching {
			x.Hide(at)
		}
	})
}

// Delete deletes one message.
func (s Stream) Delete(eraser Eraser, r *jsapi.DeleteRequest) error {
	var missing error
	err := s.Rules.Look(func(x *subjectindex.Index) {
		if r.Seq == 0 || r.Seq > x.Next {
			missing = jsapi.Refuse(500, 10057, "no message found: the stream has had the sequences up to %d", x.Next)
		} else if x.At(r.Seq-1) == 0 {
			missing = jsapi.Refuse(400, 10043, "sequence %d not found", r.Seq)
		}
	})
	if err = cmp.Or(err, missing); err != nil {
		return err
	}
	if !s.Rules.Removable() {
		return jsapi.Refuse(500, 10057,
			"Tidewire's own clients keep the newest values of keys in this stream, and an older one could come back: purge the subject instead")
	}
	return s.Rules.Delete(r.Seq-1, func(all offsets.Set) error {
		return eraser.Remove(s.Log.Stream().ID, "", fmt.Sprintf("offset %d", r.Seq-1), all, !r.NoErase)
	})
}
