package entryfmt

import (
	"encoding/binary"

	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// AgeMark says that the records below End existed when the partition's stopwatch showed At, in ms. Retention by age
// uses these marks instead of the wall clock (partition_age.go).
type AgeMark struct {
	End storage.Offset
	At  int64
}

// MaxReading is the largest valid AgeMark.At, in ms: about 35,000 years. Sums of such readings cannot overflow.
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
	return AgeMark{
		End: storage.Offset(binary.LittleEndian.Uint64(b)),
		At:  int64(binary.LittleEndian.Uint64(b[8:])),
	}
}
