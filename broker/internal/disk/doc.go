// Package disk owns the data directory: its files, the logs in it, its free space, and whether it is safe to delete
// anything. datadir.go lists the files.
package disk
