// Package upkeep runs the work in the background that deletes or moves records: retention (retention.go), purges of deleted streams, erasures,
// compaction, tiering, and the weekly check for damage.
package upkeep
