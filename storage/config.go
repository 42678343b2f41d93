package storage

import (
	"errors"
	"fmt"
	"path"
	"time"
)

// Config sets the location and the limits of one log. A zero field means its default.
type Config struct {
	// FS is the file system that holds the log. Its root is the node's data directory.
	// Default: the operating system's file system, with Dir itself as the root.
	FS FS

	// Dir is the directory of this log below the root of FS. It is made of ids ("partitions/17"), never of names that
	// users choose.
	Dir string

	// Cluster and Partition are written into every file. The log refuses files with other values (ErrForeign).
	Cluster   [16]byte
	Partition uint64

	// SegmentBytes is the size of the largest segment. Default 64 MiB. It may be from 4 KiB to just under 4 GiB,
	// because positions are u32. The log rounds it up to a multiple of 4 KiB. The first segment has 1 MiB (or
	// SegmentBytes, if that is less), and each full segment is followed by one of twice its size. A segment also ends
	// after 65,536 entries.
	//
	// Large segments make retention coarse and recovery slow, because recovery
	// scans the active segment. Each small segment costs a write of the manifest.
	SegmentBytes int64

	// HotBytes limits how many bytes of the newest entries the log keeps in memory. Default 4 MiB. A negative value
	// keeps none. Entries above LargeEntry do not count while at least half of Memory is free.
	HotBytes int64

	// Memory is the node-wide budget for the newest entries that logs keep in memory. Default: only HotBytes limits
	// them.
	Memory *Memory

	// Pool keeps recycled segment files for all logs of a node. It must use the same
	// FS. Default: the log creates files as it needs them and deletes them after use. On a file
	// system mounted with discard, each deletion stalls all syncs that run at the same time.
	Pool *Pool

	// WAL makes small appends durable together with those of other logs. Dir must then be PartitionDir(Partition).
	// Default: each append syncs the segment.
	WAL *WAL

	// Syncs limits how many syncs run at once on a node. Default: no limit.
	Syncs *SyncLimit

	// Observer receives measurements of writes. Default: none.
	Observer Observer

	// Torn is a callback that Open calls before it changes a last write that is torn or corrupt. A replica uses it to
	// record first that it may have lost entries. If it fails, Open changes nothing. Default: none.
	Torn func() error

	// KeepTorn makes Open keep the good entries of a torn last write, and report the bad entries between them as
	// damage. Set it if other replicas can fill these holes. Default: the log ends before the first bad entry.
	KeepTorn bool

	// KeepCorrupt makes Open report bad entries of the last write as damage if none of their sectors is missing, so that
	// they keep their offsets. Default: they count as torn.
	KeepCorrupt bool

	// OnRoll is called after each sealing of a segment, by the goroutine that writes. It must not block or write to the
	// log.
	OnRoll func()
}

// Observer receives measurements of a log. The goroutine that writes calls it, and
// every acknowledgement waits for that goroutine, so the methods must not block.
type Observer interface {
	// Appended is called after each write of entries, when they are durable. bytes is the size of the written frames.
	// sync is the time that the fdatasync took, with the time it waited for its turn (Config.Syncs or Config.WAL).
	Appended(entries int, bytes int64, sync time.Duration)
	// Grew is called before the log extends a file by writing that many zeros, mostly for the entries that it is about
	// to write. The file system loses at most that many bytes of free space. A checkpoint of the WAL calls it too.
	Grew(bytes int64)
}

const (
	defaultSegmentBytes = 64 << 20
	minSegmentBytes     = 4 << 10
	firstSegmentBytes   = 1 << 20
	defaultHotBytes     = 4 << 20
)

func (c Config) withDefaults() Config {
	if c.SegmentBytes == 0 {
		c.SegmentBytes = defaultSegmentBytes
	}
	c.SegmentBytes = roundUp(c.SegmentBytes, indexBlock)
	if c.HotBytes == 0 {
		c.HotBytes = defaultHotBytes
	}
	if c.Torn == nil {
		c.Torn = func() error { return nil }
	}
	if c.OnRoll == nil {
		c.OnRoll = func() {}
	}
	return c
}

// Validate reports every bad field at once.
func (c Config) Validate() error {
	var errs []error
	if c.Dir == "" {
		errs = append(errs, errors.New("storage: Config.Dir is empty"))
	}
	inRange := c.SegmentBytes >= minSegmentBytes && c.SegmentBytes <= maxSegmentBytes
	if c.SegmentBytes != 0 && !inRange {
		errs = append(errs, fmt.Errorf("storage: Config.SegmentBytes is %d, not in [%d, %d]",
			c.SegmentBytes, minSegmentBytes, maxSegmentBytes))
	}
	if c.Pool != nil && c.FS != nil && c.Pool.fs != c.FS {
		errs = append(errs,
			errors.New("storage: Config.Pool uses another FS than Config.FS, so files cannot be moved into it"))
	}
	if c.Pool != nil && c.FS == nil {
		errs = append(errs, errors.New("storage: Config.Pool needs Config.FS"))
	}
	replayable := c.FS != nil && c.Dir == PartitionDir(c.Partition)
	if c.WAL != nil && !replayable {
		errs = append(errs, fmt.Errorf("storage: Config.WAL needs Config.FS, and %s as Config.Dir",
			PartitionDir(c.Partition)))
	}
	return errors.Join(errs...)
}

// join does what path.Join does, for two clean names, with a single allocation.
func join(dir, name string) string {
	if dir == "." {
		return name
	}
	return dir + "/" + name
}

// parents returns the directories above dir, outermost first. All of them must be synced for dir to survive a crash.
func parents(dir string) []string {
	var out []string
	for d := dir; d != "." && d != "/"; {
		d = path.Dir(d)
		out = append([]string{d}, out...)
	}
	return out
}
