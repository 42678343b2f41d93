// Package backup copies the streams of a running cluster to an object store, and back.
//
// A store has these objects:
//
//	backups/ID.json
//		a manifest: one backup. ID is its time, 20261224T163000Z
//	records/CLUSTER/STREAM/PARTITION/FIRST-END-SUM
//		a chunk: records of one partition (package archive). The name has the offsets [FIRST, END), with 20 digits,
//		and the first 32 digits of the SHA-256 of the object
//	sources/CLUSTER/STREAM/PARTITION/SUM
//		a page of the sources of one partition (sources.Page). SUM is as for a chunk
//	lock
//		exists while a command changes the store
//	lock-SUM-ROUND
//		exists while a command runs that has taken over an abandoned lock
//
// A backup first notes the end offset of each partition, its mark. All records below the marks are acknowledged.
// The backup gets later records only in two cases: if they replace older records of their keys meanwhile, or if
// they are the results of jobs that a work queue removes meanwhile.
//
// The backup then reads what the store does not have yet, in chunks of up to ChunkBytes. It checks that the store
// has each chunk with the right size, and writes the manifest last. So a backup exists completely or not at all,
// and the next one reuses the chunks that an interrupted one has left. Backups share chunks. Remove deletes those
// that no manifest names.
//
// The manifest has the consumers. They were saved before the marks, so they are never ahead of the records.
//
// The sources are saved after the marks, so they cover the records. If they include imports, the mark moves to where
// the partition ended at that time. Sources do not raise the format of a manifest: a version that does not know
// them restores the backup without them, and leaves their objects alone.
//
// Objects never change, and a manifest has the checksum of each. The ids of clusters and streams are never reused,
// so a stream that was deleted and recreated begins with objects of its own.
//
// The node's package seed reads the objects with records too. It may not import this package, so it has its own code
// for their names.
package backup
