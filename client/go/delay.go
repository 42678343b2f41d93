package client

import (
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// delayMayBeRefused reports whether the node will probably refuse a record with these headers, because the record would
// be deleted before its delay ends. A refusal fails a whole batch, so the producer sends such a record alone. The client
// does not refuse the record itself, because it may not know the stream's current retention.
func (p *producer) delayMayBeRefused(headers []wire.Header) bool {
	if len(headers) == 0 {
		return false
	}
	_, refusal := wire.CheckDelay(headers, time.Duration(p.stream.maxAge.Load()))
	return refusal != nil
}
