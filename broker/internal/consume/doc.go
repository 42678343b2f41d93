// Package consume runs consumers and queues at the leader of each partition: their members, who gets which record, and dead letters.
//
// Package define creates and changes consumers in the catalog, which the leaders follow (follow.go).
// Package consumers has the state and its rules. Member.Acknowledge takes an ack, and Partition.flush stores it in the log of the partition.
package consume
