// Package consumers decides what the consumers of one partition get. It uses no goroutine, disk, network or clock.
//
//	State  what a partition remembers of its consumers. It is replicated: every replica applies the same commands
//	Queue  which worker of a queue has which records. Only the leader has it, in memory
//	Owners which member of a consumer group reads a partition. Every leader gets the same answer
//
// # Progress
//
// A consumer has a floor: it has processed all records below that offset. Above the floor, the state has the ranges of
// records that are done, and the records that failed: how often they were delivered, and when they may be delivered
// next. A consumer group only has a floor, its committed offset.
//
// Which records workers hold is not replicated: they claim them from the next leader. That leader knows which workers
// to expect from the roster, which a queue stores as its Mark: a little-endian u64 for the ticket of each worker, and
// then the byte 0xff.
//
// A consumer group also has one failure that covers all its unprocessed records. Its Reason names the member that last
// got the partition.
//
// # Failed jobs
//
// A queue can keep a job that has failed for good. The job counts as done, and is also in the set of failed jobs, with
// the newest reasons. A redrive reopens records: they are not done any more, so the floor may fall, and the consumer
// keeps its ID. The command "done" passes over reopened records, because its range may be older than the redrive.
//
// # Commands
//
// A control entry of the partition holds commands. Integers are uvarints, and strings and lists begin with their length:
//
//	Version u8 = 1 | commands; each:
//	  1 configure | Name string | Offset | Config     makes the consumer with this floor, or changes its settings
//	  2 done      | ID | Offset | Count               marks records as processed
//	  3 failed    | ID | Failure                      notes failed deliveries
//	  4 seek      | ID | Offset                       sets the floor and forgets the progress; the consumer gets a new ID
//	  5 remove    | ID
//	  6 lost      | ID | Offset | Length | Count      counts records of this range that retention has deleted
//	  7 told      | ID | Offset                       notes that a member knows of the lost records below this offset
//	  8 noted     | Name string | Offset | Config | Note string     configures, and sets the settings of the NATS front end
//	  9 mark      | ID | Mark string                  sets the counters of the NATS front end
//	 10 numbered  | ID | Number | Failure             notes a failure, with the NATS front end's number of the first delivery
//	 11 commit    | Name string | Offset | Metadata string     makes a consumer group, or sets its floor; it keeps its ID
//	 12 pause     | Name string | Until, Unix ms      sets the end of its pause; 0: none
//	 13 since     | Name string | Since, Unix ms      sets where it starts in partitions that still lack it
//	 14 bind      | Offset | Until | Fresh bool | Name string | Config | Binding     follows the catalog; 1 and 12 then do nothing
//	 15 fence     | Revision                          no leader may serve with an older revision of the stream
//	 16 start     | Change | Offset | unused Changes   sets where consumers without state begin; see State.Start
//	 17 keep      | ID | Reason                       makes records failed jobs
//	 18 finish    | ID | Offset | Count               marks records as processed, also reopened ones
//	 19 redrive   | ID | Ranges                       reopens the failed jobs among these records
//	 20 reopen    | ID | Ranges                       reopens the records that are done, for dead letters
//	 21 discard   | ID | Ranges                       ends failed jobs
//	 22 lose      | ID | Offset | Count               ends the failed jobs among these records, and counts them as lost
//
//	Config   Kind u8 | Filters | AckWait ms | MaxDeliveries | Backoff ms… | DeadLetter string | Expire ms
//	Binding  Definition | Revision | Dormant bool
//	Failure  Offset | Count | Deliveries | Due, Unix ms | Rejected u8 | Reason string
//	Reason   Offset | Count | Deliveries | Text string
//	Ranges   a list; each: Gap after the range before | Count
//
// The highest bit of Kind is DiscardFailed. It needs data format 22, as do the commands from 16 on.
//
// IDs count up from 1 and are never used again, so a command with the ID from before a removal or a seek does nothing.
// Commands never fail: one that does not fit the state changes nothing. A build that does not know the version or a
// command stops, instead of ignoring it.
//
// # Snapshot
//
//	Version u8 = 1 | last ID | consumers, by ID; each:
//	  ID | Name string | Config | Floor | done ranges: Gap, Count | Failures
//
// The Offset of a failure is relative to the end of the one before.
//
// Each higher Version has all that the lower ones have, and adds fields at the end of each consumer or of the snapshot.
// A snapshot has the lowest Version that can hold the state:
//
//	Version  needed if                                  adds to each consumer                adds to the snapshot
//	2        a consumer has lost records                Lost | start and end of Untold
//	3        a consumer has a Note, a Mark or a Number  Note string | Mark string |
//	                                                    the Number of each failure
//	4        a consumer is Committed or has Metadata    Committed bool | Metadata string
//	5        a consumer has a pause                     Until
//	6        a consumer has Since                       Since
//	7        a consumer has or had a Binding            Binding                              how many IDs such consumers got
//	8        there is a fence                                                                its Revision
//	9        there is a start                                                                the starts: Change, Offset
//	10       a queue has failed jobs or DiscardFailed,  failed Ranges | reopened Ranges |
//	         was redriven, or has carried failed jobs   redrives | Carried | Reasons
//	         through its last seek
package consumers
