package entryfmt

import (
	"encoding/binary"

	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// AgeMark says that the records below End existed when the stopwatch (partition_age.go) showed At, in ms.
type AgeMark struct {
	End storage.Offset
	At  int64
}

// MaxReading is 35,000 years. Nothing overflows below it.
const MaxReading = 1 << 50

// EncodeAgeMark encodes the entry of a mark.
func EncodeAgeMark(m AgeMark) []byte {
	b := make([]byte, HeaderBytes, ageMarkBytes)
	(&Header{Kind: KindAgeMark}).Put(b)
	return rpc.AppendUint64s(b, uint64(m.End), uint64(m.At))
}

// AgeMarkOf decodes an entry of KindAgeMark.
func AgeMarkOf(payload []byte) AgeMark {
	b := payload[HeaderBytes:]
	return AgeMark{storage.Offset(binary.LittleEndian.Uint64(b)), int64(binary.LittleEndian.Uint64(b[8:]))}
}
