// Package entryfmt encodes and decodes the entries in the log of a partition. It does no I/O. Files named partition_*.go
// are those of package raft.
//
// Integers are little-endian. A data entry consists of a header, the batches
// exactly as their producers encoded them, and one descriptor for each batch:
//
//	0         1      2              10       18        26        30        34     42       46
//	+---------+------+--------------+--------+---------+---------+---------+------+--------+
//	| Version | Kind | ProposerTerm | Number | Follows | Batches | Records | Time | Region |
//	+---------+------+--------------+--------+---------+---------+---------+------+--------+
//	| Region bytes: the batches, back to back                                              |
//	+--------------------------------------------------------------------------------------+
//	| Batches descriptors of 22 bytes: Producer u64 | Epoch u16 | Sequence u64 | Count u32 |
//	+--------------------------------------------------------------------------------------+
//	| with kind 5, for each record with an id: Record u32 (records before it) | ID 16 bytes |
//	+--------------------------------------------------------------------------------------+
//
//	Version       u8   depends on the kind; a reader refuses higher versions than it knows (ErrFormat)
//	Kind          u8   see the table below; 0 is invalid, so zeroed bytes never decode
//	ProposerTerm  u64  the term in which the proposer was leader when it sealed the entry
//	Number        u64  counts the data entries that the proposer sealed in that term, from 1
//	Follows       u64  Number of the entry that must come directly before this one; 0 for the first of its term
//	Batches       u32  number of descriptors at the end; at least 1
//	Records       u32  the sum of their counts; at least 1
//	Time          i64  the leader's time, Unix milliseconds, never below that of the previous entry
//	Region        u32  bytes of the batches, at most MaxEntryBytes; of a single batch, at most wire.MaxLargeBatch
//
//	Kind  Version  Contents
//	1     1        data
//	2     1        log start
//	3     2        control
//	4     2        the records that compaction has kept of an old entry (kept.go)
//	5     2        data with ids
//	6     3        records with the offsets of another log (restored.go)
//	7     4        as 5, and after the ids an i64 above 0: for how many ms the partition keeps ids
//	8     5        age mark
//	9     6        as 5, and after the ids: the marks of package sources | their size u32 | an i64 as in 7, or 0
//	10    6        commands of package sources, after a header of zeros
//
// A descriptor with Producer 0 belongs to a batch that is not deduplicated. A log start entry has the same header with
// every number zero. In place of the batches it has an offset (u64): the offset at which the log now starts. A control
// entry also has a header of zeros. The rest of it belongs to the partition's Attachment (partition_attachment.go). An
// age mark has a header of zeros, an offset (u64) and a reading of the partition's stopwatch (u64, ms, at most 2^50);
// see partition_age.go.
//
// An entry has no checksum of its own, because the storage frame around it has one, and so has each batch.
package entryfmt
