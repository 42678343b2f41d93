package raft

import "time"

// Distance returns the round trip to a majority if the network is what entries wait for, and otherwise 0. It does not block.
func (p *Partition) Distance() time.Duration {
	if !p.pace.far.Load() {
		return 0
	}
	if r := p.group.current(); r != nil {
		return r.trans.quorumRoundTrip()
	}
	return 0
}
