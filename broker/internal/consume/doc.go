// Package consume runs consumer groups and queues at the leader of each partition: their members, who gets which record,
// and dead letters.
//
// Package consumers has the replicated state and its rules. Package define creates and changes consumers in the
// catalog, and its comment explains the join modes and a consumer's ID and revision. NATS consumers, Kafka groups and
// the queues of redrives are local: only their partitions store them.
//
//	the catalog          follow.go decides when a leader follows it, and bind.go how
//	unmoved consumers    unmoved.go derives their state, unmovedstates.go describes them; room.go limits the others
//	members              member.go and group.go; ack.go stores their acks and commits in the log of the partition
//	consumer groups      ownership.go, owners.go, recall.go, rejoin.go
//	queues               queue.go, pump.go, frames.go; roster.go and claims.go after an election
//	dead letters         deadletter.go, redrive.go, reopen.go; letters.go has their format
//	failed jobs          failedjobs.go; prunefailed.go ends those without a record
//	results of Forward   sources.go, sourcewatch.go
//	operators            ask.go asks all nodes, and answer.go answers with describe.go or change.go
//	backups and mirrors  save.go, restore.go, mirror.go
//	other protocols      kafka*.go, nats*.go
//
// The terms of this package:
//
//	floor    the first offset that a consumer has not processed; for a consumer group, its committed offset
//	left     the records that a consumer has not processed: its lag
//	worker   a member of a queue; a job is a record that a worker holds
//	silent   a partition or stream for which no leader has answered
//	move     a change of a consumer's offsets that the catalog stores, such as a seek
//	dormant  stored progress of a consumer that does not read the stream at present
//	unmoved  a consumer of the catalog for which a partition stores nothing
//	step     what a leader does to make its partition agree with the catalog about one consumer
//	mark     what a partition stores for a NATS consumer besides its acks and failures (external.Mark)
//	note     the settings of a NATS consumer, as the NATS front end has encoded them
package consume
