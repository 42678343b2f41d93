package latest

import (
	"encoding/binary"
	"errors"

	"github.com/tidewire/tidewire/storage"
)

const hintsVersion = 1

// hints collects the keys and offsets of a segment's records. They are stored beside the segment, so that a restart
// need not read the values. The package comment has the format.
type hints struct {
	b    []byte         // the encoded keys and offsets, without the header
	last storage.Offset // of the last key; offsets are stored as differences
}

// add appends a record. Records must be added in the order of their offsets.
func (h *hints) add(key digest, p place) {
	h.b = append(h.b, key[:]...)
	h.b = binary.AppendUvarint(h.b, uint64(placeOf(p.offset()-h.last, p.deletion())))
	h.last = p.offset()
}

// encode returns the hints of a segment with this content.
func (h *hints) encode(c content) []byte {
	head := binary.AppendUvarint([]byte{hintsVersion}, c.records)
	head = binary.AppendUvarint(head, uint64(len(c.stuck)))
	for _, key := range c.stuck {
		head = append(head, key[:]...)
	}
	return append(head, h.b...)
}

var errHints = errors.New("latest: the hints of a segment cannot be read")

// readHints calls add for each key of a segment whose offsets are [from, to), and returns what is in the segment. If it
// returns an error, it may have called add for some keys, but only for records that exist.
func readHints(b []byte, from, to storage.Offset, add func(digest, place)) (c content, err error) {
	if len(b) == 0 || b[0] != hintsVersion {
		return c, errHints
	}
	records, n := binary.Uvarint(b[1:])
	if n <= 0 {
		return c, errHints
	}
	b = b[1+n:]
	stuck, n := binary.Uvarint(b)
	if n <= 0 || stuck > uint64(len(b)-n)/uint64(len(digest{})) {
		return c, errHints
	}
	c.records = records
	b = b[n:]
	for range stuck {
		c.stuck = append(c.stuck, digest(b))
		b = b[len(digest{}):]
	}
	at := storage.Offset(0)
	for len(b) > 0 {
		if len(b) < len(digest{}) {
			return c, errHints
		}
		key := digest(b)
		delta, n := binary.Uvarint(b[len(key):])
		if n <= 0 {
			return c, errHints
		}
		b = b[len(key)+n:]
		at += place(delta).offset()
		if at < from || at >= to {
			return c, errHints
		}
		add(key, placeOf(at, place(delta).deletion()))
	}
	return c, nil
}
