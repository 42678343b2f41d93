package kafka

// maxInFlight is how many batches of one partition an idempotent Kafka producer may have in flight.
const maxInFlight = 5

// timedOut identifies a batch of an idempotent producer that timed out while it waited for its partition, for example
// at a rate limit.
type timedOut struct {
	producer     uint64
	epoch        uint16
	sequence     uint64
	refusedAfter int // how many later batches overtakes has refused
}

// noteTimeout remembers a batch that its client will send again. group is the Raft group of its partition. Only the
// reading goroutine calls it.
func (c *conn) noteTimeout(group uint64, b *produced) {
	if b.producer == 0 {
		return
	}
	if c.timedOut == nil {
		c.timedOut = make(map[uint64]timedOut)
	}
	c.timedOut[group] = timedOut{producer: b.producer, epoch: b.epoch, sequence: b.sequence}
}

// overtakes reports whether the client may have sent a batch before it learned that an earlier one has timed out. Such a
// batch must time out too. The partition would refuse it as out of order, which `tidewire why` blames on the client. If
// the partition has forgotten the producer, it would even store the batch ahead of the earlier one.
//
// A client may abandon the earlier batch, so overtakes forgets it after as many batches as the client can have in
// flight.
func (c *conn) overtakes(group uint64, b *produced) bool {
	t, has := c.timedOut[group]
	if !has || t.producer != b.producer {
		return false
	}
	follows := b.epoch == t.epoch && b.sequence != t.sequence
	t.refusedAfter++
	if !follows || t.refusedAfter >= maxInFlight {
		// The client has sent the batch again, has taken a new epoch, or must have learned of the timeout by now.
		delete(c.timedOut, group)
		return false
	}
	c.timedOut[group] = t
	return true
}
