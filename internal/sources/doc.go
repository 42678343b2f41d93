// Package sources has what a partition remembers so that repeated work stores no record twice, however late it is
// repeated. It uses no goroutine, disk, network or clock.
//
// A record can name a source, its sequence there and a tag (wire.Origin). The partition pins the record: it remembers
// these three with the record's offset, until the work of that sequence is finished. So memory grows with unfinished
// work only. Of the rest it keeps one number for each source, Finished.
//
//	source    sequence                        who says what is finished         a record below Finished without a pin
//	consumer  the offset of the input record  the leader of the input (Release)  may be new or not: ask that leader
//	import    the line                        the client (Finish)                was stored
//
// A result is refused as late only if the input's leader says, after the result has arrived, that its record is
// finished. So whatever delivers a record again needs no rule here: a seek, a redrive, a restore, a recovery.
//
// A consumer's generation changes with each seek. A pin counts only for its generation, because results are stored
// again after a seek. The exception are the failed jobs that a seek leaves in place (Progress.Carried), which only the
// input's leader knows. A pin from a backup has generation 0, and counts for all.
//
// # Format
//
// Integers are uvarints, and strings and lists begin with their length. A tag is a little-endian u64.
//
//	Key       1 | Consumer string | Stream string | Partition      or      2 | Import 16 bytes
//	Marks     sources, each: Key | Generation;  records, each: Record | Source | Sequence | Tag
//	Saved     Key | Finished | Digest string | Start | End | Restored, Unix ms | pins, each: Sequence, minus that of
//	          the pin before | Tag | Generation | Offset
//	Table     a list of Saved, from the source that has been unused longest
//	Page      a list of Saved, by their keys
//	Commands  any number of:
//	  1 release | Key | Before | Generation | Carried | ranges, each: Start, minus the end of the range before | Length
//	  2 forget  | Key | Before
//	  3 finish  | Key | Finished | Digest string | End
//	  4 restore | Saved
//
// Commands never fail: one that does not fit the table changes nothing.
package sources
