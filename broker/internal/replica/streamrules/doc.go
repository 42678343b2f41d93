// Package streamrules decides which records a stream with one partition holds, as clients of NATS count them, and
// stores that for all readers.
//
// A Stream reads the log into an index, and applies the Rules to each record in the order of the log: the limits (also
// for each subject), rollups, times to live and interest. So a node that reads the same log with the same rules finds
// the same records, and what the rules drop need not be stored at once.
//
// That stops being true when a record is removed or a rule changes: a new reading would have room for a record that a
// limit has dropped. So the leader first stores all drops in the log. It moves the log start past the oldest records,
// which consumers are told of, and removes the others by their offsets. Tend does the same in the background, so that
// readers of other protocols agree and the disks get space.
//
// Whether a stream holds a record depends only on that record and on later ones. So the index can begin at any offset,
// and is exact from there on. It begins where its first user needs it, and Cover extends it.
//
// A work queue or an interest stream marks what its rules remove. Its standby removes only that, and has no limits by
// size or number until its promotion.
//
// For a stream that no NATS client has configured, no drops are stored, only what a client removes. The other readers
// of such a stream apply its limits in their own way.
package streamrules
