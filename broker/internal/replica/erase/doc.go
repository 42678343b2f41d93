// Package erase removes single records from all replicas of a partition permanently.
//
//	Erasure  which records to erase, with digests in place of their subjects and keys
//	State    the erasures of a partition that are not finished. It is replicated: every replica applies the same commands
//	Sweep    removes the records of these erasures from one replica
//	Expiry   removes the records of one replica whose time to live is over
//
// # Commands
//
// An erasure begins with a control entry of the partition, and ends with another one when no replica has its records
// any more. Both are JSON objects:
//
//	{"begin": {"id": "…", "subject": ["…", "*"], "key": "…", "below": 4711}, "count": true}
//	{"end": "…"}
//	{"expire": true}
//
// With "count", the erasure changes "removals" in the snapshot, from which backups learn of it. Only old entries lack
// it. The third one notes that the partition has records that expire. Replicas of all others need not look for them.
//
// Records can also be removed by their offsets (package internal/record/offsets). That costs one entry, and any number
// may wait. The second command makes one erasure of all that wait. "soon" asks for that erasure without delay.
//
//	{"remove": "…", "soon": true}
//	{"collect": {"id": "…", "below": 0}}
//
// A NATS work queue or interest stream marks what its own rules remove, so that a standby can tell that
// from a purge:
//
//	{"remove": "…", "consumed": true}
//
// The log keeps these entries for a while. So they have digests of the key and of the words in the subject, not the
// words themselves.
//
// # Snapshot
//
//	{"erasures": [{"id": …}, …], "expire": true, "removed": "…", "soon": true, "removals": 4711, "consumed": "…"}
//
// There is no snapshot if all fields are empty.
package erase
