// Package records has the commands that publish and read records: bench, kv, pub and sub.
package records
