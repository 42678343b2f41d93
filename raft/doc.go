// Package raft replicates data. A Group is one hashicorp/raft group that stores its entries in one storage.Log. A
// Partition is a group whose log is the data log of one partition of a stream. Only this package and those below it
// import hashicorp/raft.
//
// The name of most files begins with their owner, group or partition. Code that knows neither has a package of its own.
// aliases.go, mux.go and stable.go export what callers need of these:
//
//	internal/rpc        the messages between replicas, and the Transport of a group
//	internal/mux        the connections between nodes
//	internal/ballots    terms and votes
//	internal/entryfmt   the bytes of a partition's entries
//	internal/hclogger   the logger of hashicorp/raft
//
// # One log
//
// The Raft log is the data log. StoreLogs (group_logstore.go) appends each entry to it, and assigns offsets as it
// writes. A large append is written once, to its segment. With a storage.WAL, a small one is written twice: first to
// the WAL, where many logs share one sync, and later to its segment.
//
// Every replica stores the same entries in the same order (Log Matching, Raft §5.3), so every replica assigns the same
// offsets. The state machine reads headers and descriptors and never copies payload. Consumers read from the log
// itself, below the high watermark.
//
// # Terms
//
//	hole       a range of corrupt entries in a replica's log
//	lost       said of an entry of which no replica has a good copy; it keeps its offsets, and is skipped
//	doubt      the state of a replica that may have forgotten entries that it has acknowledged
//	survey     a round of questions to the other replicas about their logs; it needs no leader
//	run        one instance of hashicorp/raft; a group restarts it to install a snapshot or to repair its log
//	rest       the state of an idle group that sends no heartbeats, elsewhere called quiescence
//	settled    said of entries that a snapshot has replaced, while their records stay readable by offset
//	ballot     the stored term and vote of a group
//	missing    the position in a ballot up to which a replica in doubt may have acknowledged entries
//	chain      the term and number of the last valid data entry; see "Void entries"
//	outline    an append without its batches, which a new replica takes from a backup
//	seal       to complete an entry, after which it takes no more batches; also to close a segment of the log
//
// # Void entries
//
// One Raft.Apply call can fail while later ones succeed. For example, during a leadership transfer raft refuses entry
// N, but appends entry N+1, which was already queued. If N+1 then got offsets, the records of one producer would be in
// the log in the wrong order.
//
// So StoreLogs makes such an entry void: it gives the entry zero records, in the same way on every replica. An entry is
// valid only if ProposerTerm is the term of the log entry, and Follows is the Number of the last valid entry of that
// term (0 if there is none). The leader proposes a void entry again, with the same bytes (partition_flight.go).
//
// # Contents of a snapshot
//
// A snapshot holds only metadata, a few KB: Raft's index, term and configuration, the state that decides about void
// entries (the chain), and the state of the state machine. It never holds the log itself.
//
//	Magic "TWSN" | Version u8 | Index u64 | Term u64 | ConfigurationIndex u64 |
//	len u32, configuration | len u32, body | CRC-32C u32 of everything before it
//
// The body is the part that raft sends to a follower: ChainTerm u64 | ChainNumber u64 | End u64 (the offset after the
// last record) | state.
//
// # Start
//
// Before it starts raft, a group applies all entries that the log itself proves to be committed. It reads them in one
// pass (group_replay.go). raft then restores that state as if it were a snapshot, and replays only the rest, which is
// the last write. The pass starts at the newest snapshot, so it normally reads at most about one segment.
//
// The first entry of a new group names its voters. Each voter writes that entry from its own configuration, so no
// leader is needed for it. A group of one server leads at once, and uses no timers until another server is added
// (group_reconcile.go).
//
// # Several replicas
//
//	group_pipeline.go    the leader sends entries while it syncs them itself, and before earlier ones are answered
//	group_push.go        the leader tells followers which entries are committed
//	group_rest.go        an idle group sends no heartbeats, and relies on the connections between its nodes
//	group_confirm.go     a replica waits until it has everything that was acknowledged
//	group_readindex.go   the leader proves that it still leads, without a write
//	group_vote.go        a voter waits for the winner of an election
//	group_forward.go     a replica sends a request to the leader
//	group_reconcile.go   adds and removes servers
//	group_transfer.go    transfers leadership
//	group_damage.go      handles damaged entries
//	group_doubt.go       limits the votes of a replica that may have forgotten entries
//	group_survey.go      asks the other replicas about their logs, without a leader
//	group_recovery.go    closes the holes of a log before raft starts; group_hole.go, group_fetch.go and group_copy.go help
//	group_repair.go      fetches damaged entries again while raft runs
//	group_install.go     replaces the log of a follower that lacks entries which the leader has deleted
//	group_records.go     lets a follower fetch records whose entries the leader has settled (partition_settle.go)
//	group_seed.go        lets a new replica take the batches of its entries from a backup
//
// # Goroutines
//
//	raft's main goroutine       StoreLogs and every vote; blocked while fdatasync runs
//	raft's FSM goroutine        Apply, Committed, Advanced; seals and submits the next entry
//	any event loop              Publish: copies the batch; if nothing is in flight, also seals and submits. Never blocks
//	a timer                     seals and submits an entry whose wait for more batches has ended (partition_producerwait.go)
//	the group's resolver        waits for raft's futures, so that refused entries are noticed
//	the group's leadership      handles each gain and loss of leadership, one after the other
//	raft's replicators          one for each follower and one for its heartbeats: read entries, call the Transport
//	one goroutine per request   Group.Serve, for another node; the appends of a group share one (internal/mux/serve.go)
//	a connection's writer       sends the frames of many groups with one write (internal/mux/conn.go)
//
// # Problems of hashicorp/raft
//
// Version 1.7.3 has open reports about safety and liveness. This package works around each of them, and has a test that
// names it:
//
//   - A follower commits more entries than the leader's request covers. group_serve.go lowers the commit index.
//   - Heartbeats change term and state while the main goroutine writes, #695. Here they take the same path as other
//     requests (group_transport.go).
//   - installSnapshot leaves a stale last entry, #697. It never runs (group_install.go).
//   - The term and the candidate of a vote are two writes, #661. Here they are one write (internal/ballots).
//   - A leader with a hung disk continues to send heartbeats, #666. Here it stops (group_transport.go).
//   - A candidate may keep a failed leader for ever, and refuse all pre-votes. Here it forgets that leader (group_vote.go).
//   - A voter refuses a candidate that was added without its knowledge. Here a longer log gets the vote (group_vote.go).
//   - A leadership transfer may never end, #696. The group then restarts raft (group_stuck.go).
//   - An election never ends if a vote takes longer than its timeout. Here the timeout grows (group_timers.go).
//   - A pipeline may wait for ever, #612. Here the transport has its own (group_pipeline.go).
//   - If the transport lacks one method, raft silently disables pre-vote. The transport has it (group_transport.go).
//   - raft continues after a failed write. The group stops (group.go).
package raft
