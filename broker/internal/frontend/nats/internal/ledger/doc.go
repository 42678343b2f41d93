// Package ledger tracks the deliveries of one JetStream consumer: which record comes next, which records wait for an ack,
// and which changes are not stored in the cluster yet. It uses no goroutine, disk, network or clock.
//
// A record is pending from its delivery until its ack. It is exhausted once it has used up max_deliver. It is finished
// when the consumer is done with it: it was acknowledged, terminated, given up, or deleted. It is open if it is
// pending, or still waits for its first delivery.
//
// The partition stores the finished records as ranges, and one consumers.Failure for each record that waits for an ack.
// The ranges include the records that the filters leave out, so there is at most one more range than there are unfinished
// records. The consumer's external.Mark stores the rest of the state. Its five positions are:
//
//	0, 1  the last delivery: consumer sequence, stream sequence
//	2, 3  the ack floor: consumer sequence, stream sequence
//	4     the offset below which all records are finished
package ledger
