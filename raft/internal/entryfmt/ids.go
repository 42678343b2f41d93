package entryfmt

import (
	"encoding/binary"

	"github.com/tidewire/tidewire/proto/wire"
)

// ID is the id of one record of an entry.
type ID struct {
	Record uint32 // number of records before it in the entry
	Id     wire.ID
}

// AppendID appends e as an entry holds it.
func AppendID(b []byte, e ID) []byte {
	return append(binary.LittleEndian.AppendUint32(b, e.Record), e.Id[:]...)
}

// IDs returns the encoded ids of an entry that ParseHeader accepted.
func IDs(payload []byte, h Header) []byte {
	end := len(payload) - int(h.Kind.trailerBytes(payload))
	return payload[HeaderBytes+int(h.Region)+DescriptorBytes*int(h.Batches) : end]
}

// Window returns for how many ms an entry tells the partition to keep ids, or 0 if it does not.
func Window(payload []byte, h Header) int64 {
	if h.Kind != KindWindow && h.Kind != KindSources {
		return 0
	}
	return int64(binary.LittleEndian.Uint64(payload[len(payload)-8:]))
}

// NextID decodes the first of the ids b.
func NextID(b []byte) (e ID, rest []byte) {
	return ID{Record: binary.LittleEndian.Uint32(b), Id: wire.ID(b[4:])}, b[IDBytes:]
}
