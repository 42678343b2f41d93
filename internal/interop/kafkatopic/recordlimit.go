package kafkatopic

import (
	"strconv"

	"github.com/tidewire/tidewire/proto/wire"
)

// batchHeader is the size of the header that max.message.bytes counts, and the limit of a node does not.
const batchHeader = 61

// RecordLimit returns the record limit of a stream for a valid value of max.message.bytes. For "" it returns 0, which
// means the default limit of 1 MiB.
//
// Values from 1 MiB up to one batch header more also give the default. Kafka's own default is in that range. Taken
// literally, it would raise the limit by a few bytes, and so admit large records, which older clients cannot read.
func RecordLimit(asked string) wire.RecordLimit {
	n, _ := strconv.ParseInt(asked, 10, 64) // 0 for ""; math.MaxInt64 if the number overflows
	if n >= wire.MaxBatch && n <= wire.MaxBatch+batchHeader {
		return 0 // the default limit
	}
	return wire.RecordLimit(min(n, wire.MaxRecord))
}

// maxMessageBytes returns the value of max.message.bytes that is in effect, which is the stream's record limit. asked
// is the value that a client has set. shortfall explains why the limit is lower than asked, or is "".
func (t *Topic) maxMessageBytes(asked string) (value, shortfall string) {
	n, _ := strconv.ParseInt(asked, 10, 64)
	effective := strconv.Itoa(t.RecordLimit.Bytes())
	// applied says that the stream has the limit which asked stands for.
	switch applied := RecordLimit(asked) == t.RecordLimit; {
	case asked == "", !applied && t.RecordLimit != 0:
		// No client has set a value, or an operator has set another limit since. Either way, the stream's limit counts.
		return effective, ""
	case applied && n > wire.MaxRecord+batchHeader:
		// RecordLimit has capped the value.
		return effective, "A record has at most 16 MiB."
	case !applied && n > wire.MaxBatch:
		// The stream has the default limit, although a higher value is stored. A stored value has no effect by itself:
		// the Kafka front end changes the limit only when a client sets the value.
		return effective, "To apply it, set it again."
	}
	// Report the client's own text, so that the client reads back what it has set.
	return asked, ""
}
