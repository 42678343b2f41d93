// Package rpc defines what the replicas of a Raft group say to each other: the messages, their encoding and their
// errors. Transport and Replica are the two sides of the seam between a group and the network. The package has no
// connections and no state. Files named group_*.go are those of package raft.
//
// # Messages
//
// Each message is the payload of a RAFT frame (wire.Raft). The frame's Kind names the request. The answer has the same
// Kind and Corr, or the Kind KindError. A request with Corr 0 gets no answer. Integers are little-endian.
//
//	kind  request                                                   answer
//	1     append: Term u64 | PrevIndex u64 | PrevTerm u64 |         Term u64 | LastIndex u64 | Flags u8:
//	      Commit u64 | Count u32 | Count times (Term u64,             1 success; 2 after a failure: retry
//	      Type u8, Length u32) | the payloads, one after the other    without delay, else: no reader waits
//	2     vote: Term u64 | LastIndex u64 | LastTerm u64 |           Term u64 | Granted u8
//	      Transfer u8
//	3     pre-vote: Term u64 | LastIndex u64 | LastTerm u64         Term u64 | Granted u8
//	4     timeout now: nothing                                      nothing
//	5     install: Term u64 | LastIndex u64 | LastTerm u64 |        Term u64 | Success u8
//	      ConfigurationIndex u64 | Length u32 | Configuration |
//	      the snapshot
//	6     confirm: nothing                                          Applied u64
//	7     forward: the request                                      nothing
//	8     ask (of no group): Kind u8 | the request                  the answer
//	9     install of a leader with settled records:                 as install
//	      LogStart u64 | Since i64 | as install
//	10    records: From u64 | To u64                                Next u64 | entries (group_records.go)
//	11    reserved
//	12    outline of an append (group_seed.go): From u64 | To u64 |       Resume u64 | as append
//	      SHA-256, 32 bytes | Count u32 | Count times Cut u32 |
//	      as append, without Cut bytes after each entry's header
//	13    rest (group_rest.go): Term u64 | LastIndex u64            nothing, when the rest ends
//	14    read index (group_readindex.go): nothing                  as confirm
//	15    survey (group_survey.go): From u64 | To u64 | Snapshot u8     u64 each: EndTerm, EndIndex, AfterTerm, AfterIndex,
//	                                                                First, Committed, Applied, Start, Settled | u8 each:
//	                                                                Leads, Doubt, Torn, Fresh | Count u32 | Count times
//	                                                                (Voter u8, Length u8, server) |
//	                                                                Length u32, snapshot | Length u32, remains | as records
//	16    role of the connection (mux/data.go): Data u8             nothing
//	17    records of a size: From u64 | To u64 | Bytes u64          as records
//	18    led (group_formerleader.go): Term u64                     LastIndex u64
//	19    version (mux/version.go), from either end: Version u64    none
//	255   -                                                         error: Code u8 | text; for "not leader"
//	                                                                the text is the leader's name, or empty
//
// Each message is followed by a CRC-32C of its payload (checksum.go). TCP's own checksum misses about one altered
// packet in 65,000.
//
// The first entry of an append has index PrevIndex+1, and the others the next indexes. Messages do not name their
// sender: it is the server at the other end of the connection.
//
// The layout of a kind never changes: a new layout gets a new kind. A node refuses a kind that it does not know
// (ErrRefused). Any other message that it cannot read ends the connection.
package rpc
