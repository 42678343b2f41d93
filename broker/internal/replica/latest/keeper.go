package latest

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// DefaultGrace is the default of Config.Grace.
const DefaultGrace = 24 * time.Hour

// Config says what a Keeper keeps. A zero field means its default.
type Config struct {
	// Keep is how many records of each key stay. Default 1; at most MaxKeep. Each needs memory: see KeyBytes.
	Keep int
	// Grace is how long the record of a deletion stays, by the times of later records. Default 24 hours. A replica that
	// was away for longer than half of it fetches all records again.
	Grace time.Duration
	// LongerGrace returns how long tombstones currently stay, if that is longer than Grace. Default: it is not.
	LongerGrace func() time.Duration
	// Young reports whether the record with an offset and a log append time is within the compaction lag. It then stays
	// although a newer record has replaced it, unless a later record of its key is erased. Default: none is.
	Young func(at storage.Offset, stamp int64) bool
	// KeepsReplaced reports whether all replaced records stay, because the caller removes them with Erase. Default: no.
	KeepsReplaced func() bool
	// Memory is called with the bytes by which the directory has grown or shrunk. It must not block. Default: none.
	Memory func(bytes int64)
	// Subjects is called after Memory, with about how many keys are subjects and their total length. Default: none.
	Subjects func(count, length int64)
	// Cache keeps records that Get has read. Default: none.
	Cache *Cache
	// Now returns the time in Unix milliseconds, or 0 if no record of the partition can expire. Get leaves out records
	// that have expired. Default: none can.
	Now func() int64
	// ClockDoubt reports whether the clock may be wrong. No tombstone is removed for its age then. Default: never.
	ClockDoubt func() bool
	// Clock gives the times of DroppedSince. Default: time.Now.
	Clock func() time.Time
	// Created is when the stream was created, in Unix milliseconds. Default: long ago.
	Created int64
	// Removed reports whether the record at an offset is removed, and waits for Erase. Such a record does not replace
	// an older one of its key, so the caller must also remove the records that it had replaced. Default: none is
	// removed.
	Removed func(storage.Offset) bool
	// Pause is called while a Pass reads and writes, after each MiB or so, with the number of bytes. It may wait. An
	// error ends the Pass. Default: no pause.
	Pause func(bytes int64) error
	// Room reports whether the disk has space to write that many bytes again. Default: it has.
	Room func(bytes int64) bool
	// Fetch returns entries of another replica that hold the records [from, to), for Repair. Default: none, and Repair
	// fails.
	Fetch func(from, to storage.Offset) ([]storage.Entry, error)
	// Damaged is called for corruption that a Pass has found. It returns whether that may soon be repaired. If so, the
	// Pass leaves the entries as they are. It must not call the Keeper. Default: it returns false.
	Damaged func(*storage.CorruptError) (wait bool)
	// Lost reports whether no replica has a good copy of any record in a corrupt range. It may block. Default: it
	// returns true.
	Lost func(*storage.CorruptError) bool
	// Missing returns an error if the log may lack records from an offset on, without being damaged there. Get returns
	// it for keys that have no later record. It must not block. Default: the log lacks none.
	Missing func(from storage.Offset) error
	// Span returns how many records were stored in the offsets [start, end). Default: one at each.
	Span func(start, end uint64) uint64
	// Elsewhere returns those of the digests whose keys have a value in another partition (Keeper.Valued). Their
	// tombstones stay, and after an error all do. It may block. Default: none has.
	Elsewhere func(digests func() [][]byte) ([][]byte, error)
}

// MaxKeep is the largest number of records of a key that a Keeper keeps.
const MaxKeep = wire.MaxKeepLatest

func (c Config) withDefaults() Config {
	if c.Keep == 0 {
		c.Keep = 1
	}
	if c.Grace == 0 {
		c.Grace = DefaultGrace
	}
	if c.LongerGrace == nil {
		c.LongerGrace = func() time.Duration { return 0 }
	}
	if c.Memory == nil {
		c.Memory = func(int64) {}
	}
	if c.Subjects == nil {
		c.Subjects = func(_, _ int64) {}
	}
	if c.Young == nil {
		c.Young = func(storage.Offset, int64) bool { return false }
	}
	if c.KeepsReplaced == nil {
		c.KeepsReplaced = func() bool { return false }
	}
	if c.ClockDoubt == nil {
		c.ClockDoubt = func() bool { return false }
	}
	if c.Clock == nil {
		c.Clock = time.Now
	}
	if c.Room == nil {
		c.Room = func(int64) bool { return true }
	}
	if c.Now == nil {
		c.Now = func() int64 { return 0 }
	}
	if c.Damaged == nil {
		c.Damaged = func(*storage.CorruptError) bool { return false }
	}
	if c.Span == nil {
		c.Span = func(start, end uint64) uint64 { return end - start }
	}
	if c.Missing == nil {
		c.Missing = func(storage.Offset) error { return nil }
	}
	if c.Lost == nil {
		c.Lost = func(*storage.CorruptError) bool { return true }
	}
	return c
}

// Validate returns an error for every invalid field.
func (c Config) Validate() error {
	var errs []error
	if c.Keep < 0 || c.Keep > MaxKeep {
		errs = append(errs, fmt.Errorf("latest: Keep is %d, not in [1, %d]", c.Keep, MaxKeep))
	}
	if c.Grace < 0 {
		errs = append(errs, fmt.Errorf("latest: Grace is %s", c.Grace))
	}
	return errors.Join(errs...)
}

// Keeper keeps the newest records of each key of one replica of a partition. It is safe for concurrent use. It has no
// goroutine.
type Keeper struct {
	part *raft.Partition
	cfg  Config

	mu       sync.Mutex // held while the directory moves forward; guards the fields below
	dir      *directory
	at       storage.Offset // the directory knows all records below this offset
	restored uint64         // raft.Partition.Restored when the directory was begun
	started  bool
	closed   bool
	names    nameStats          // for Config.Subjects
	charged  int64              // the bytes that were reported to Config.Memory
	contents map[uint64]content // of compacted segments, by ID

	current   atomic.Pointer[progress] // for Find
	allowance allowance
	scans     scans
	drops     drops

	passing sync.Mutex      // held during a Pass; taken before mu; guards the fields below
	damaged map[uint64]bool // segments that cannot be rewritten, by ID
	held    heldTombstones
}

// New returns a Keeper. It reads nothing yet.
func New(p *raft.Partition, cfg Config) (*Keeper, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	return &Keeper{part: p, cfg: cfg.withDefaults(), damaged: make(map[uint64]bool)}, nil
}

// Refresh calls change, which may bring back records that were corrupt. If change returns true, the directory is
// rebuilt. No Pass runs meanwhile: it would remove these records, because the directory does not know them.
func (k *Keeper) Refresh(change func() bool) {
	k.passing.Lock()
	defer k.passing.Unlock()
	if change() {
		k.reset()
	}
}

// reset makes the next advance rebuild the directory.
func (k *Keeper) reset() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.started = false
}

// Keep changes how many records of each key stay. It calls number while it holds the Keeper's lock, so that the last of
// several concurrent calls sees the current number. A higher number brings back no older records.
func (k *Keeper) Keep(number func() int) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if n := number(); n != k.cfg.Keep {
		k.cfg.Keep = n
		if k.dir != nil {
			k.dir.setKeep(n)
			k.chargeLocked()
		}
	}
}

// advanceBytes is how much Advance reads at a time.
const advanceBytes = 1 << 20

// Advance brings the directory up to the high watermark. The first call reads the whole partition, mostly from hints.
// Get and Pass call it, but the caller may call it more often, while the records are still in memory.
func (k *Keeper) Advance() error {
	_, err := k.advance()
	return err
}

// advance returns the directory after it has brought it up to the high watermark.
func (k *Keeper) advance() (*directory, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if now := k.part.Restored(); !k.started || now != k.restored {
		// Build a new directory. A log that was replaced by another replica's may lack tombstones that the old
		// directory knows.
		k.dir = newDirectory(k.cfg.Keep)
		k.contents = make(map[uint64]content)
		k.restored = now
		k.dir.removed = k.cfg.Removed
		k.names = nameStats{}
		k.at = k.part.LogStart()
		k.started = true
		if err := k.load(); err != nil {
			// The directory is incomplete, so the next call must start over.
			k.started = false
			return nil, err
		}
	}
	if high := k.part.HighWatermark(); k.at < high {
		if err := k.readLog(high, nil); err != nil {
			return k.dir, err
		}
	}
	if now := k.current.Load(); now == nil || now.dir != k.dir || now.at != k.at {
		// Publish the new position to Find, which cannot wait for k.mu.
		k.chargeLocked()
		k.current.Store(&progress{dir: k.dir, at: k.at, restored: k.restored})
	}
	return k.dir, nil
}

// progress is a snapshot of the directory's position, which Find and Admit read without a lock.
type progress struct {
	dir      *directory
	at       storage.Offset // it knows all records below
	restored uint64         // as in Keeper
}

// load reads the settled segments, from their hints if there are any.
func (k *Keeper) load() error {
	for _, s := range k.part.Log().Settled() {
		if s.End <= k.at {
			continue
		}
		// Hints describe a whole segment, so they are no use for one that begins below k.at. If they can be neither
		// read nor rebuilt, the code after this block reads the records instead.
		if s.Compacted && s.Base >= k.at {
			b, err := k.part.Log().Hints(s.ID)
			if err != nil {
				b, _, err = k.makeHints(s)
			}
			if err == nil {
				if n, err := readHints(b, s.Base, s.End, k.dir.add); err == nil {
					k.contents[s.ID] = n
					k.at = s.End
					continue
				}
			}
		}
		var n uint64
		if err := k.readLog(s.End, &n); err != nil {
			return err
		}
		if s.Compacted {
			k.contents[s.ID] = content{records: n}
		}
	}
	return nil
}

// readLog adds the records from k.at up to end to the directory. It adds their number to *count, unless count is nil.
func (k *Keeper) readLog(end storage.Offset, count *uint64) error {
	r := k.part.Reader(k.at)
	defer r.Close()
	for k.at < end {
		entries, err := r.Next(end, advanceBytes)
		if damage, ok := errors.AsType[*storage.CorruptError](err); ok && damage.End > k.at {
			// Skip the corrupt range, so that the keys after it stay readable. The directory remembers the range,
			// because it may hold a newer record of any key (see checkComplete).
			k.dir.addUnread(damage)
			k.at = min(damage.End, end)
			r.Seek(k.at)
			continue
		}
		if errors.Is(err, storage.ErrOutOfRange) && k.part.Log().Bounds().Start > k.at {
			// The log start has passed the reader. Continue at the first record that is left.
			k.at = k.part.Log().Bounds().Start
			r.Seek(k.at)
			continue
		}
		if err != nil {
			return fmt.Errorf("latest: reading from offset %d: %w", k.at, err)
		}
		for i := range entries {
			err := raft.Records(entries[i], func(o storage.Offset, rec *wire.Record) {
				if count != nil {
					*count++
				}
				// The reader returns whole entries, which may reach outside [k.at, end). The directory must get each
				// record once, in the order of offsets.
				if o >= k.at && o < end {
					keys := k.dir.size()
					k.dir.add(digestOf(KeyOf(rec)), placeOf(o, Deletes(rec)))
					if k.dir.size() > keys {
						k.names.add(rec)
					}
				}
			})
			if err != nil {
				return fmt.Errorf("latest: reading offset %d: %w", entries[i].Base, err)
			}
		}
		k.at = min(max(k.at, r.Position()), end)
	}
	return nil
}

// Keys returns how many keys the directory has, with those whose deletion has not expired.
func (k *Keeper) Keys() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.dir == nil {
		return 0
	}
	return k.dir.size()
}

// Expire notes that a record has expired. If it is the newest one of its key, it counts as a tombstone from now on, and
// so is removed only after the older records of the key. After a restart, the caller has to call Expire again.
func (k *Keeper) Expire(r *wire.Record, at storage.Offset) {
	k.passing.Lock() // a Pass that has counted the older records as staying would remove the deletion before them
	defer k.passing.Unlock()
	k.mu.Lock()
	dir := k.dir
	k.mu.Unlock()
	if dir != nil {
		dir.expire(digestOf(KeyOf(r)), at, strippable(r))
	}
}

// expired reports whether the record in run has expired at a time in Unix milliseconds. now is 0 if no record of the
// partition can expire.
func (k *Keeper) expired(run *wire.Run, now int64) bool {
	if now == 0 {
		return false
	}
	b, err := wire.ParseBatch(run.Batches)
	if err != nil {
		return false
	}
	if !b.Compressed() && !wire.MayExpire(run.Batches) {
		return false
	}
	raw, err := b.Raw(nil)
	if err != nil {
		return false
	}
	var r wire.Record
	it := b.Iterate(raw)
	return it.Next(&r) && r.Expired(k.part.StoredAt(storage.Offset(run.Base), int64(run.Time), now), now)
}
