// Package upkeep runs the background jobs that delete or move records: retention (retention.go), purges of deleted
// streams, erasures, compaction, tiered storage, and the weekly check for corruption.
package upkeep
