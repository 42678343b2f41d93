package client

import (
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

var errNoDelays = &Error{Code: wire.CodeUnsupported, Message: "the node is too old for delays, and its queues would deliver the record at once: upgrade it"}

func (cn *conn) delays() bool { return cn.welcome.Features&wire.FeatureDelays != 0 }

// checkDelayLocked reports whether a record with these headers has a delay, and whether the node will probably refuse that. A refusal is for a
// whole batch, so such a record needs one of its own. The node decides, because the client may not know the present retention of the stream.
func (p *producer) checkDelayLocked(headers []wire.Header) (delayed, alone bool, err error) {
	if len(headers) == 0 {
		return false, false, nil
	}
	delayed, refusal := wire.CheckDelay(headers, time.Duration(p.stream.maxAge.Load()))
	if delayed && p.session != nil && !p.session.cn.delays() {
		return true, true, errNoDelays
	}
	return delayed, refusal != nil, nil
}

// dropDelayedLocked fails the batches that have a record with a delay. The new leader is too old for these.
func (p *producer) dropDelayedLocked() {
	if p.building() && p.open.delayed {
		p.sealLocked()
	}
	p.dropLocked(func(b *batch) bool { return b.delayed }, errNoDelays)
}
