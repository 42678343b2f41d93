// Package ledger keeps the books of one NATS consumer: which record comes next, which ones clients hold, and what the cluster does not know yet.
// It uses no goroutine, disk, network or clock.
//
// The partition stores the records that are done as ranges, and a failure for each record that waits for an ack. The ranges include the records
// that the filters leave out, so there is at most one more range than there are open records. The consumer's external.Mark has the rest. Its
// positions are:
//
//	delivered: consumer, stream | ack floor: consumer, stream | floor of the partition
package ledger
