package client

import (
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// doubtsDelay reports whether the node will probably refuse the delay of a record with these headers. A refusal is for a
// whole batch, so such a record needs one of its own. The node decides, because the client may not know the current
// retention of the stream.
func (p *producer) doubtsDelay(headers []wire.Header) bool {
	if len(headers) == 0 {
		return false
	}
	_, refusal := wire.CheckDelay(headers, time.Duration(p.stream.maxAge.Load()))
	return refusal != nil
}
