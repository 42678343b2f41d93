// Package latest keeps the newest records of each key of a partition, as Bitcask does for its keys.
//
// The key of a record is its Key or, if it has none, its subject (KeyOf). A Keeper has a directory in memory: for each
// key the offsets of its newest records. The directory follows the partition's high watermark, so it only knows
// committed records. Get reads through it.
//
// From time to time, Pass settles the partition's old entries (raft.Partition.Settle) and rewrites the segments in
// which many records are no longer the newest of their key. Offsets do not change. Every replica does this for itself.
// Replicas may differ in how many old records they still have, but never in the newest ones.
//
// # Deletions
//
// A tombstone is a record with a key, an empty value and the header Tidewire-Deleted. It deletes its key. It stays for
// a grace time, so that readers and replicas that were away learn of the deletion. Then it is removed, but only after
// the key's older records: otherwise, after a restart, the newest of them would be the value of the key again. So Pass
// removes a tombstone only if no earlier segment has records that are still to be removed, and no reader is about to
// reach it (NoteRead). DroppedSince tells which readers came too late.
//
// # Compaction lag
//
// Pass stops at the first segment with a young record (Config.Young). Erase does not wait for such segments. It keeps
// their replaced records, except for those before an erased record of their key. With Config.KeepsReplaced, all records
// count as young, and there is no such exception.
//
// # Damage
//
// The directory skips corrupt records that have no hints, and remembers where they are. They may be of any key. So Get
// fails for a key without a later record, until they are repaired or below the log start. List and the older records of
// a key wait only for a repair.
//
// # Hints
//
// After it has written a segment, Pass stores the keys and offsets of the segment's records beside it
// (storage.Log.SaveHints). After a restart, the directory is built from these hints, without reading the values:
//
//	Version u8 = 1 | Records uvarint | Stuck uvarint | Stuck times a digest of 16 bytes |
//	each key: Digest 16 bytes, Offset uvarint
//
// Records is the number of records in the segment. Stuck lists the keys of those that should be removed, but are in
// compressed batches that would get larger without them. Deletions of these keys stay, too. Offset is that of the
// record minus that of the previous one in the list, times 2, plus 1 for a deletion.
package latest
