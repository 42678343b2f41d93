package storage

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"
)

// Report describes what Open found and did.
type Report struct {
	Created bool // there was no log
	Clean   bool // the log had been closed properly, and it ends exactly there

	ScannedBytes int64 // bytes scanned in the active segment
	ScanTime     time.Duration

	// The next fields describe a torn tail that Open cut off. No frame in it proved that it had ever been synced.
	// CutBytes is the number of bytes up to the last one that was not zero.
	//
	// CutNonZero is true if there was such a byte, or if the file had a length that the log never
	// leaves. An acknowledged entry may then be lost, if it belonged to the very last write. So
	// such a replica must not vote until the other replicas have shown that it lost nothing.
	CutBytes    int64
	CutNonZero  bool
	CutIndex    Index
	CutOffset   Offset
	CutPath     string
	CutPosition int64

	// Damaged lists ranges that were once durable and cannot be read. They stay in the log, and reading them returns a
	// *CorruptError. Open finds damage in the active segment, and segments that are missing or too short.
	Damaged []*CorruptError

	// Orphans is how many files Open removed from the directory because the manifest did not list them.
	Orphans int
}

// Open opens the log in cfg.Dir and recovers it. If the directory is missing or empty, Open creates a log.
//
// Open scans only the active segment. It durably cuts off a torn tail, and quarantines damage before the synced end.
// See Report.
//
// These errors leave everything unchanged:
//   - ErrForeign, ErrVersion
//   - ErrNoManifest: there are files but no manifest
//   - *CorruptError: the manifest is unreadable or older than the segments, or the active segment is missing
//   - *UnreadableError: the disk cannot read the active segment
//   - any error of the file system
//
// *FailedError means that a write or sync of the recovery failed. ErrRemoved
// means that the log had been removed; Open has deleted the rest.
func Open(cfg Config) (*Log, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	l := &Log{cfg: cfg.withDefaults(), fs: cfg.FS, dir: cfg.Dir}
	if l.fs == nil {
		fsys, err := OSFS(cfg.Dir)
		if err != nil {
			return nil, err
		}
		l.fs = fsys
		l.dir = "."
		l.ownsFS = true
	}
	l.hot = hotTail{limit: l.cfg.HotBytes, memory: l.cfg.Memory}
	l.writeMu.Lock() // makes Pool.Erase wait
	defer l.writeMu.Unlock()
	l.cfg.Pool.register(l)
	if err := l.open(); err != nil {
		l.stopReads()
		l.release(l.segments)
		l.closeFS()
		return nil, err
	}
	return l, nil
}

func (l *Log) open() error {
	m, err := readManifest(l.fs, l.dir)
	if isMissing(err) {
		return l.create()
	}
	if err != nil {
		return err
	}
	if m.cluster != l.cfg.Cluster || m.partition != l.cfg.Partition {
		return &ForeignError{
			Path:            join(l.dir, manifestName),
			Cluster:         m.cluster,
			Partition:       m.partition,
			WantedCluster:   l.cfg.Cluster,
			WantedPartition: l.cfg.Partition,
		}
	}
	// If a process died after it renamed the manifest and before it synced the directory, a power cut can still restore
	// the old manifest. So Open syncs the directory before it acts on this manifest.
	if err := l.fs.SyncDir(l.dir); err != nil {
		return fmt.Errorf("storage: sync %s: %w", l.dir, err)
	}
	if m.removed {
		if err := l.purge(); err != nil {
			return err
		}
		return ErrRemoved
	}
	names, err := l.fs.List(l.dir)
	if err != nil {
		return fmt.Errorf("storage: list %s: %w", l.dir, err)
	}
	if err := l.checkOrphans(&m, names); err != nil {
		return err
	}
	l.load(&m)
	if err := l.recoverActive(); err != nil {
		return err
	}
	if err := l.checkSealed(); err != nil {
		return err
	}
	l.removeOrphans(names)
	return nil
}

// create makes an empty log. A log without entries has no segment.
func (l *Log) create() error {
	names, err := l.fs.List(l.dir)
	if err != nil && !isMissing(err) {
		return fmt.Errorf("storage: list %s: %w", l.dir, err)
	}
	for _, n := range names {
		if strings.HasSuffix(n, ".seg") || strings.HasSuffix(n, ".snap") {
			return fmt.Errorf("%w: %s holds %s", ErrNoManifest, l.dir, n)
		}
	}
	if err := makeDir(l.fs, l.dir); err != nil {
		return fmt.Errorf("storage: create %s: %w", l.dir, err)
	}
	if err := l.fs.Remove(join(l.dir, manifestTemp)); err != nil && !isMissing(err) {
		return fmt.Errorf("storage: create %s: %w", l.dir, err)
	}
	m := manifest{cluster: l.cfg.Cluster, partition: l.cfg.Partition, nextFile: 1}
	if err := writeManifest(l.fs, l.dir, &m); err != nil {
		return fmt.Errorf("storage: create %s: %w", l.dir, err)
	}
	l.load(&m)
	l.report.Created = true
	return nil
}

// load sets the state to that of m, as if nothing had been written after it.
func (l *Log) load(m *manifest) {
	l.manifest = *m
	l.files.Store(m.nextFile)
	l.head = m.head
	l.tail = m.head
	l.start = m.start
	l.commit = m.commit
	l.snapshots = append([]SnapshotInfo(nil), m.snapshots...)
	for i := range m.segments {
		l.segments = append(l.segments, l.newSegment(m.segments[i]))
		l.tail = m.segments[i].end
	}
	l.countSealedLocked()
	l.index = newDenseIndex(l.tail.index + 1)
	if l.tail.index < l.head.index { // a trimmed segment remains that ends before the head
		l.tail = l.head
	}
}

// recoverActive finds the end of the log, which may lie after the synced end that the manifest records.
func (l *Log) recoverActive() error {
	s := l.activeLocked()
	if s == nil {
		l.report.Clean = l.manifest.clean
		return nil
	}
	began := time.Now()
	if err := s.hold(); err != nil { // the writer's own reference
		if isMissing(err) {
			return l.corrupt(s, &gap{from: s.beginning(), to: s.meta.end, reason: "the active segment is missing"})
		}
		return fmt.Errorf("storage: open %s: %w", s.name(), err)
	}
	size, err := s.file.Size()
	if err != nil {
		return fmt.Errorf("storage: size of %s: %w", s.name(), err)
	}
	if err := l.checkHeader(s); err != nil {
		return err
	}
	found, err := scanActive(s, size, &l.cfg)
	if err != nil {
		return &UnreadableError{Path: s.name(), Err: err}
	}
	l.report.ScannedBytes = size
	l.tail = found.end
	l.index = found.index
	// The frames may name a commit index beyond this log's end, for example after a torn tail was cut off.
	l.commit = min(max(l.commit, found.commit), l.tail.index)
	for i := range found.gaps {
		l.report.Damaged = append(l.report.Damaged, l.corrupt(s, &found.gaps[i]))
	}
	cut := found.used - found.end.position
	// Three signs show that the last write may be lost: bytes after the last frame, a file length that the log never
	// leaves (see patch.size), and a gap in the unsynced part. Config.Torn runs before repairFile erases the signs, so
	// that a crash in between cannot hide the loss.
	if cut > 0 || size%indexBlock != 0 || found.torn {
		l.report.CutBytes = cut
		l.report.CutNonZero = true
		l.report.CutIndex = found.end.index + 1
		l.report.CutOffset = found.end.offset
		l.report.CutPath = s.name()
		l.report.CutPosition = found.end.position
		if err := l.cfg.Torn(); err != nil {
			return err
		}
	}
	if err := l.repairFile(s, size, found); err != nil {
		return &FailedError{Op: "recover " + s.name(), Err: err}
	}
	l.report.Clean = l.manifest.clean && found.end == s.meta.end && l.report.CutBytes == 0
	l.report.ScanTime = time.Since(began)
	return nil
}

// checkHeader returns an error if the segment belongs to another log. It only reports a damaged header, because nothing
// is lost with it.
func (l *Log) checkHeader(s *segment) error {
	var b [headerBytes]byte
	if _, err := s.file.ReadAt(b[:], 0); err != nil && !errors.Is(err, io.EOF) {
		return &UnreadableError{Path: s.name(), Err: err}
	}
	id, err := decodeHeader(b[:], s.name())
	if _, newer := errors.AsType[*VersionError](err); newer {
		return err
	}
	if err != nil {
		at := s.beginning()
		at.position = 0
		l.report.Damaged = append(l.report.Damaged, l.corrupt(s, &gap{
			from:   at,
			to:     at,
			reason: "segment header: " + err.Error(),
		}))
		return nil
	}
	if id != s.id {
		return &ForeignError{
			Path:            s.name(),
			Cluster:         id.cluster,
			Partition:       id.partition,
			Segment:         id.id,
			WantedCluster:   l.cfg.Cluster,
			WantedPartition: l.cfg.Partition,
		}
	}
	return nil
}

// activeScan is the result of scanning the active segment.
type activeScan struct {
	end    mark
	index  denseIndex
	commit Index
	proven int64 // everything before this position was synced
	gaps   []gap // damage before proven, and later gaps that stay because of Config.KeepCorrupt or Config.KeepTorn
	torn   bool  // a gap after proven may come from a crash
	used   int64 // end of the bytes to clear: the end of the last byte that is not zero, or of the last frame
}

// scanActive reads the whole file of s, which has size bytes. It finds the
// frames and the gaps between them, and decides which gaps are damage.
//
// The manifest and the Synced fields of the frames prove that everything before some position was synced. A gap that
// begins before that position is damage and stays part of the log. The first gap that begins at or after it is the torn
// tail: the log ends there, whatever follows. Good frames of the same torn write may follow. They prove nothing,
// because their Synced is the position where that write began.
//
// There are two exceptions. With cfg.KeepCorrupt, a gap whose sectors all reached the disk is damage, not a torn tail.
// With cfg.KeepTorn, no gap ends the log: the good frames after it stay.
//
// In a recycled file, the bytes far after the end may belong to another segment. There, scanActive checks only the
// bytes directly after the end, which every write clears. It also looks for good frames, which belong to a torn write.
func scanActive(s *segment, size int64, cfg *Config) (activeScan, error) {
	end := roundUp(max(size, s.meta.end.position), frameAlign)
	scan := scanner{
		file:    s.file,
		seed:    s.seed,
		chunk:   4 * scanChunk,
		end:     end,
		known:   s.meta.end,
		at:      s.beginning(),
		chained: true,
	}
	result := activeScan{end: scan.at, index: newDenseIndex(s.meta.first), proven: s.meta.end.position}
	// undecidedGap is a gap that may be damage or the torn tail. Later frames decide, because they can prove a sync.
	type undecidedGap struct {
		gap
		items       int   // the number of index items before the gap
		commit      Index // the commit index before the gap
		corruptTail bool  // corruptTail has found the gap, so it is known to have reached the disk
	}
	var gaps []undecidedGap
	for {
		pos := scan.at.position
		f, _, g, err := scan.next()
		atEnd := errors.Is(err, io.EOF)
		if atEnd && cfg.KeepCorrupt {
			// The scanner reports only gaps that a known end or a good frame follows. Look for a corrupt last frame
			// too.
			g, err = s.corruptTail(&scan, result.proven)
		}
		if err != nil && !errors.Is(err, io.EOF) {
			return activeScan{}, err
		}
		if atEnd && g == nil {
			break
		}
		if g != nil {
			gaps = append(gaps, undecidedGap{gap: *g, items: result.index.n, commit: result.commit, corruptTail: atEnd})
			// The entries in a gap keep their places in the index, so that later entries keep their indexes.
			for range g.to.index - g.from.index {
				result.index.add(item{base: g.from.offset, damaged: true})
			}
			continue
		}
		result.index.add(item{
			base:     f.base,
			time:     f.time,
			term:     f.term,
			position: uint32(pos),
			length:   f.length,
			records:  f.records,
			kind:     f.kind,
		})
		result.commit = max(result.commit, f.commit)
		result.proven = max(result.proven, int64(f.synced))
	}
	result.end = scan.at
	lastFrame := scan.at.position
	// proven is final now. Decide the gaps in order; the first torn one ends the log, unless KeepTorn is set.
	for _, g := range gaps {
		if g.from.position >= result.proven && !g.corruptTail {
			onDisk, err := s.reachedDisk(&scan, result.proven, g.from.position, g.to.position)
			if err != nil {
				return activeScan{}, err
			}
			keepAsDamage := onDisk && cfg.KeepCorrupt
			if !keepAsDamage {
				result.torn = true
			}
		}
		if result.torn && !cfg.KeepTorn {
			result.end = g.from
			result.commit = g.commit
			result.index.cut(g.items)
			break
		}
		result.gaps = append(result.gaps, g.gap)
	}
	if s.meta.reused {
		end = min(end, s.zeroedTo(result.end.position))
	}
	used, err := lastNonZero(&scan, result.end.position, end)
	result.used = max(used, lastFrame)
	return result, err
}

// lastNonZero returns the position after the last byte in [pos, end) that is not zero, or pos if all are zero.
func lastNonZero(scan *scanner, pos, end int64) (int64, error) {
	last := pos
	for pos < end {
		b, err := scan.bytes(pos, min(int64(scan.chunk), end-pos))
		if err != nil {
			return 0, err
		}
		if len(b) == 0 {
			break // the end of the file
		}
		// Search the chunk from its end, and skip zeros a whole piece at a time.
		for n := len(b); n > 0; {
			piece := b[max(0, n-len(zeros)):n]
			if bytes.Equal(piece, zeros[:len(piece)]) {
				n -= len(piece)
				continue
			}
			for b[n-1] == 0 {
				n--
			}
			last = pos + int64(n)
			break
		}
		pos += int64(len(b))
	}
	return last, nil
}

// repairFile makes the file, which has size bytes, match what the scan
// found: only zeros follow the end, and everything before it is synced.
func (l *Log) repairFile(s *segment, size int64, f activeScan) error {
	s.ready = size
	if s.meta.reused {
		s.ready = min(size, s.zeroedTo(f.end.position))
	}
	rewrite := f.end.position > f.proven
	sizeFits := size%indexBlock == 0 && size >= f.end.position
	if !rewrite && f.used == f.end.position && sizeFits {
		return nil // as after a clean stop
	}
	if rewrite {
		// These frames may be only in the page cache. If the last process died after a failed sync, the cache wrongly
		// treats them as written. Writing them again makes the sync below write them to disk.
		b := make([]byte, f.end.position-f.proven)
		if _, err := s.file.ReadAt(b, f.proven); err != nil && !errors.Is(err, io.EOF) {
			return &UnreadableError{Path: s.name(), Err: err}
		}
		if _, err := s.file.WriteAt(b, f.proven); err != nil {
			return err
		}
	}
	used := f.used
	if rewrite && s.meta.reused {
		// The zeros after these frames were written together with them. If they did not reach the disk, old bytes are
		// still there.
		used = max(used, s.ready)
	}
	if err := writeZeros(s.file, f.end.position, used); err != nil {
		return err
	}
	if err := l.extendWithZeros(s, roundUp(max(s.ready, f.end.position), indexBlock)); err != nil {
		return err
	}
	// A recycled file may still end within a block. The next start would take that for a torn tail again.
	if odd := size % indexBlock; odd != 0 && size > s.ready {
		if err := s.file.Truncate(size - odd); err != nil {
			return err
		}
	}
	return l.cfg.Syncs.sync(s.file)
}

// checkSealed finds sealed segments that are missing or too short. It reads only segments that are too short.
func (l *Log) checkSealed() error {
	for _, s := range l.segments {
		if !s.meta.sealed {
			continue
		}
		size, err := l.fs.Size(s.name())
		switch {
		case isMissing(err):
			l.report.Damaged = append(l.report.Damaged, l.corrupt(s, &gap{
				from:   s.beginning(),
				to:     s.meta.end,
				reason: "the file is missing",
			}))
		case err != nil:
			return fmt.Errorf("storage: size of %s: %w", s.name(), err)
		case size < s.meta.end.position:
			report := func(c *CorruptError) { l.report.Damaged = append(l.report.Damaged, c) }
			err := l.scanForDamage(s, s.meta.end, nil, report)
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// scanForDamage scans the segment s, which ends at end, and reports every range that cannot be read. After each MiB or
// so it calls pause, if that is not nil.
func (l *Log) scanForDamage(s *segment, end mark, pause func(bytes int64) error, report func(*CorruptError)) error {
	if err := s.hold(); err != nil {
		if damage, ok := errors.AsType[*CorruptError](l.openError(s, end, err)); ok {
			report(damage)
			return nil
		}
		return err
	}
	defer s.release()
	scan := s.scanner(end)
	paused := int64(0) // the position at the last pause
	for {
		_, _, g, err := scan.next()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		case g != nil:
			report(l.corrupt(s, g))
		}
		if read := scan.at.position - paused; pause != nil && read >= pauseBytes {
			paused = scan.at.position
			if err := pause(read); err != nil {
				return err
			}
		}
	}
}
