// Package imports lets `tidewire pub --id` repeat or resume an input of any size. It keeps nothing on the client's
// machine: the partitions remember the import (package sources), and the line number is the sequence.
//
// In each stream, the import is the source with the id and the subject of the stream's first line. A partition has:
//
//	a checkpoint  all lines up to this one that belong into the partition are stored; with a hash of the stream's lines
//	pins          the lines after the checkpoint that it has stored, each with a hash of the line
//
// A run reads both from all partitions, and compares them with its input (plan.go). It sends no line until the input has
// matched them all, and keeps the missing lines in a spool meanwhile. Each partition speaks only for its own lines, so
// it does not matter which of them have lost the import or missed a checkpoint.
//
// A checkpoint never passes a line without an ack, in any partition (ledger.go). So no hash covers a refused line, and
// the user may correct it.
//
// A duplicate by its message id alone may be a line of another input, so the run compares it (duplicates.go).
//
// The partition of a line depends on how many the stream had when the import reached that line. Checkpoints and pins
// have that number, so a line keeps its partition when the stream gets more.
//
// # Format
//
// Integers are little-endian. A checkpoint is stored with Finished = its line + 1, and this digest:
//
//	Version u8 = 1 | First u32 | Before u64 | Last u64 | layouts, each: From uvarint | Partitions u16
//
//	First    the low bits of the chain after the stream's first line, so that most other inputs fail at once
//	Before   the chain before the checkpoint's line
//	Last     the hash of that line
//	layouts  1 to 6, ascending in both fields. The first has From 0
//
// The hash of a line is XXH64 of its bytes, XOR that of Options.Flags. The chain begins as 0. After each line of the
// stream it is XXH64 of three u64: the chain, the line's number and its hash. The tag of a pin has the number of
// partitions in its low 13 bits, and above them those of the hash.
package imports
