package kafkatopic

import (
	"strconv"

	"github.com/tidewire/tidewire/proto/wire"
)

// batchHeader is the size of the header that max.message.bytes counts, and the limit of a node does not.
const batchHeader = 61

// RecordLimit returns the limit of a stream for a valid max.message.bytes; the default for "". Kafka's own default is a
// few bytes above 1 MiB, and must not let records in that older clients cannot read.
func RecordLimit(asked string) wire.RecordLimit {
	n, _ := strconv.ParseInt(asked, 10, 64) // the largest number if it is beyond that
	if n >= wire.MaxBatch && n <= wire.MaxBatch+batchHeader {
		return 0
	}
	return wire.RecordLimit(min(n, wire.MaxRecord))
}

// maxMessageBytes returns the value of max.message.bytes that is in effect, which is the stream's record limit. asked
// is the value that a client has set. shortfall explains why the limit is lower than asked, or is "".
func (t *Topic) maxMessageBytes(asked string) (value, shortfall string) {
	n, _ := strconv.ParseInt(asked, 10, 64)
	holds := strconv.Itoa(t.RecordLimit.Bytes())
	switch applied := RecordLimit(asked) == t.RecordLimit; {
	case asked == "", !applied && t.RecordLimit != 0: // an operator has changed it since
		return holds, ""
	case applied && n > wire.MaxRecord+batchHeader:
		return holds, "A record has at most 16 MiB."
	case !applied && n > wire.MaxBatch:
		return holds, "To apply it, set it again."
	}
	return asked, ""
}
