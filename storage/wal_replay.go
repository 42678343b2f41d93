package storage

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strconv"
	"sync"
	"syscall"
)

// replayParallel is how many logs a replay works on at a time.
const replayParallel = 16

// Replayed describes what a WAL held.
type Replayed struct {
	Logs  int   // that got records
	Bytes int64 // of these records
	// Corrupt is set if the WAL had bad bytes that no crash explains, or was lost. Open reports what the logs lack, as
	// damage or as a torn tail.
	Corrupt bool
}

// WALError means that a WAL cannot be replayed, because one of its files or one of the logs that it names is missing,
// unreadable or an old copy. Nothing was changed. It unwraps to ErrCorrupt and to the cause.
type WALError struct {
	Path string
	Err  error
	// Remove names the file that an operator can delete to let the replay continue and lose records; "" if there is
	// none.
	Remove string
}

func (e *WALError) Error() string {
	return fmt.Sprintf("storage: the write-ahead log cannot be replayed: %s: %v", e.Path, e.Err)
}

func (e *WALError) Unwrap() []error { return []error{ErrCorrupt, e.Err} }

var (
	errOldCopy = errors.New("it is an old copy")
	errMissing = errors.New("it is missing")
)

// ReplayWAL writes the records that a crash has left in a WAL to their segments, and then removes the WAL. id is what
// mark has stored last (see WALConfig.Mark). No log may be open. After a crash or an error it can be repeated.
//
// Errors: *WALError; those of the file system.
func ReplayWAL(fsys FS, id uint32, mark func(uint32) error) (Replayed, error) {
	r, err := planReplay(fsys, id)
	if err != nil {
		return Replayed{}, err
	}
	err = inParallel(slices.Sorted(maps.Keys(r.patches)), replayParallel, func(name string) error {
		return r.patches[name].apply(fsys, name)
	})
	if err != nil {
		return Replayed{}, fmt.Errorf("storage: replay %d bytes of the write-ahead log: %w", r.found.Bytes, err)
	}
	if err := removeWAL(fsys, mark); err != nil {
		return Replayed{}, fmt.Errorf("storage: remove the write-ahead log after its replay: %w", err)
	}
	return r.found, nil
}

// replay is what a WAL changes in the segments.
type replay struct {
	fs       FS
	strict   bool // a missing or outdated file is an error; false once an operator has deleted WALNote
	complete bool // every log that has lost a record is known

	mu      sync.Mutex
	patches map[string]patch // by file
	found   Replayed
}

// patch restores the end of an active segment.
type patch struct {
	overlay
	// size is the new length of the file. If records may be lost, size is deliberately not a multiple of a block. Open
	// takes such a length for a torn tail, so every later Open learns of the possible loss.
	size int64
	// oldBytes is set if the range still has bytes of the last owner of a recycled file.
	oldBytes bool
	// manifest, unless it is nil, records a synced end after corrupt records that have a receipt. So Open reports them
	// as damage, and they keep their indexes and offsets.
	manifest *manifest
}

func (p patch) apply(fsys FS, name string) error {
	f, err := fsys.Open(name)
	if err != nil {
		return err
	}
	err = errors.Join(p.write(f), f.Close())
	if err != nil || p.manifest == nil {
		return err
	}
	dir := path.Dir(name)
	if err := fsys.Remove(join(dir, manifestTemp)); err != nil && !isMissing(err) {
		return err
	}
	return writeManifest(fsys, dir, p.manifest)
}

// write changes the segment's file. A power cut may keep any sectors of a write, and the next replay must still reach
// the same verdict. So each step is durable before the next one begins.
func (p patch) write(f File) error {
	// A torn write that extends the file could leave any length, and so add or remove the sign of a torn tail.
	if err := f.Truncate(p.size); err != nil {
		return err
	}
	if err := f.Sync(); err != nil {
		return err
	}
	// Once the file has a part of the records, old bytes after them look like a torn write.
	if p.oldBytes {
		if err := writeZeros(f, p.from, p.end); err != nil {
			return err
		}
		if err := f.Sync(); err != nil {
			return err
		}
	}
	// Write even the bytes that the file seems to have: after a failed sync, they may be only in the page cache.
	if _, err := f.WriteVAt(p.pieces, p.from); err != nil {
		return err
	}
	return f.Sync()
}

// planReplay reads the WAL with this id, and computes a patch for each segment that needs one. It changes no file.
func planReplay(fsys FS, id uint32) (*replay, error) {
	b, err := readFile(fsys, WALNote, walBlock)
	hasNote := !isMissing(err)
	r := &replay{fs: fsys, strict: hasNote, complete: hasNote, patches: make(map[string]patch)}
	note, ok := decodeWALNote(b)
	switch {
	case !ok:
		// The note is missing or unreadable, so assume only what holds for every WAL that has started.
		note = walNote{ID: id, Lap: firstLap, Blocks: 1}
	case id != 0 && note.ID != 0 && note.ID != id:
		return nil, lostFile(WALNote, errors.New("it and the node's identity file are from different runs"), WALNote)
	}
	if note.ID == 0 {
		// No WAL was in use, or its records were in the segments and it was being removed.
		return r, nil
	}
	logs, err := r.readRecords(note)
	if err != nil {
		return nil, err
	}
	r.found.Corrupt = !r.complete
	if !r.complete {
		// The WAL does not tell which logs have lost records. So every log gets a patch that marks its tail as torn.
		names, err := fsys.List("partitions")
		if err != nil && !isMissing(err) {
			return nil, err
		}
		for _, name := range names {
			if partition, err := strconv.ParseUint(name, 10, 64); err == nil && logs[partition] == nil {
				logs[partition] = []walRecord{}
			}
		}
	}
	return r, inParallel(slices.Sorted(maps.Keys(logs)), replayParallel, func(partition uint64) error {
		err := r.planLog(PartitionDir(partition), logs[partition])
		if _, lost := errors.AsType[*WALError](err); lost && len(logs[partition]) == 0 {
			// The WAL has no records for this log, so the log's fault need not stop the replay. Open reports it.
			return nil
		}
		return err
	})
}

// readRecords returns the records of each partition, in order.
func (r *replay) readRecords(note walNote) (map[uint64][]walRecord, error) {
	var images []*walImage
	nextLap := walNote{ID: note.ID, Lap: note.Lap + 1, Blocks: 1}
	// The note's lap is in one file, and the next lap has at least its first block in the other.
	for _, least := range []walNote{note, nextLap} {
		name := walName(least.Lap)
		b, err := r.readFile(name)
		if err != nil && !isMissing(err) && !errors.Is(err, syscall.EIO) {
			return nil, err
		}
		im := decodeSectors(b, walSeed(least.ID, least.Lap))
		err = cmp.Or(err, im.checkReaches(least))
		if err != nil && r.strict {
			return nil, lostFile(name, err, WALNote)
		}
		images = append(images, im)
	}
	if images[0].lap > images[1].lap {
		slices.Reverse(images) // the older lap first, so that each log's records are in order
	}
	shareReceipts(images...)
	logs := make(map[uint64][]walRecord)
	for _, im := range images {
		records, complete := im.recoverRecords()
		r.complete = r.complete && complete
		for _, record := range records {
			logs[record.partition] = append(logs[record.partition], record)
		}
	}
	return logs, nil
}

// readFile reads a file of the WAL. Unless the replay is strict, a block that the disk cannot read counts as corrupt.
func (r *replay) readFile(name string) ([]byte, error) {
	f, err := r.fs.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	scan := scanner{file: f, end: min(size, maxWALBytes), lenient: !r.strict}
	return scan.bytes(0, size)
}

// checkReaches returns an error if the file is incomplete, or older than the note says. It raises im.lap to the note's
// lap, because corruption may hide the newest lap.
func (im *walImage) checkReaches(note walNote) error {
	im.lap = max(im.lap, note.Lap)
	last := int(note.Blocks) - 1
	switch {
	case !slices.ContainsFunc(im.tags, sectorTag.isValid):
		return errors.New("it is empty, or from another run of the node")
	case im.current(im.tags[len(im.tags)-1]):
		// The last block of a file is never part of a lap, so a whole file cannot end with a current sector.
		return errors.New("it is truncated")
	case !im.blockHas(0, sectorTag.isValid): // no verdict: the file may have begun a later lap
		// Block 0 begins each lap, and it is corrupt.
	case im.lap != note.Lap || last < 0:
		// The file has begun a later lap, or the note names no block. There is nothing to compare.
	case im.blockHas(last, im.earlier) && !im.blockHas(last, im.current):
		// The note says that the lap reached this block, but only an earlier lap has written it.
		return errOldCopy
	}
	return nil
}

// lostFile returns the *WALError for a file that the replay cannot use. A lack of permission is returned as it is.
func lostFile(name string, err error, remove string) error {
	if isMissing(err) {
		err = errMissing
	} else if errors.Is(err, fs.ErrPermission) {
		return err
	}
	return &WALError{Path: name, Err: err, Remove: remove}
}

// planLog finds the patch for a log. Only its active segment can need one, and only after the end that the manifest
// records: a commit of the manifest flushes the buffer first.
func (r *replay) planLog(dir string, records []walRecord) error {
	m, err := readManifest(r.fs, dir)
	if err != nil {
		return lostFile(join(dir, manifestName), err, "")
	}
	// The WAL names a segment that the manifest has not allocated yet, so the manifest is an old copy.
	oldManifest := len(records) > 0 && records[len(records)-1].segment >= m.nextFile
	if oldManifest && r.strict {
		return lostFile(join(dir, manifestName), errOldCopy, WALNote)
	}
	if len(m.segments) == 0 || m.segments[len(m.segments)-1].sealed {
		return nil
	}
	meta := m.segments[len(m.segments)-1]
	id := identity{cluster: m.cluster, partition: m.partition, id: meta.id, salt: meta.salt}
	s := &segment{dir: dir, id: id, seed: id.seed(), meta: meta}
	// flushed becomes the highest position up to which the file is known to be synced. Records below it need no replay.
	flushed := meta.end.position
	records = slices.DeleteFunc(records, func(w walRecord) bool { return w.segment != meta.id || w.seed != s.seed })
	var changed *manifest
	for _, w := range records {
		flushed = max(flushed, w.flushed)
		// A corrupt record with a receipt was synced. The manifest must end after it, or Open would cut it off as a
		// torn tail. Write the manifest even if it has this end already: an earlier replay may have died before it
		// synced the directory.
		if w.corrupt && w.confirmed() && w.end() >= meta.end.position {
			m.segments[len(m.segments)-1].end = w.last
			m.clean = false
			changed = &m
		}
	}
	records = slices.DeleteFunc(records, func(w walRecord) bool { return w.position < flushed })
	doubt := oldManifest || !r.complete
	if len(records) == 0 && !doubt && changed == nil {
		return nil
	}
	s.file, err = r.fs.Open(s.name())
	if err != nil {
		return lostFile(s.name(), err, "")
	}
	defer s.file.Close()
	p, err := s.patchWith(records, flushed, doubt)
	if err != nil {
		return &UnreadableError{Path: s.name(), Err: err}
	}
	p.manifest = changed
	r.mu.Lock()
	defer r.mu.Unlock()
	r.patches[s.name()] = p
	r.found.Logs += min(len(records), 1)
	for _, w := range records {
		r.found.Bytes += int64(len(w.frames))
		if w.corrupt && !w.torn {
			r.found.Corrupt = true
		}
	}
	return nil
}

// patchWith returns the patch that puts records into the file, which is synced up to from. The file may have some of
// them already, and later frames too. If a record is corrupt and the file has no good copy, the corrupt bytes are
// written, and Open treats them like any corrupt frames. doubt says that the log may have lost other records.
func (s *segment) patchWith(records []walRecord, from int64, doubt bool) (patch, error) {
	end := from
	for _, w := range records {
		end = max(end, w.end())
	}
	size, err := s.file.Size()
	if err != nil {
		return patch{}, err
	}
	b := make([]byte, s.zeroedTo(end)-from)
	if _, err := s.file.ReadAt(b, from); err != nil && !errors.Is(err, io.EOF) {
		return patch{}, err
	}
	_, bad := decodeFrame(b[end-from:], s.seed)
	// In a recycled file, only the bytes up to zeroedTo(from) were cleared. If these are still zero and no frame
	// follows the records, the flush has not begun, and the remaining bytes belong to the file's previous owner.
	oldBytes := s.meta.reused && allZero(b[:s.zeroedTo(from)-from]) && bad != ""
	if oldBytes {
		clear(b)
	}
	// lost is true if the last records are bad, have no receipt, and include a frame header that cannot be read. Open
	// could not tell from the file that frames are missing at the end.
	lost := false
	for _, w := range records {
		place := b[w.position-from : w.end()-from]
		fileIsGood, _ := s.checkFrames(place)
		// A torn record was never acknowledged, so it is left out. Any other corrupt record may have been, and is
		// written unless it would overwrite good frames.
		onlyCopy := !w.torn && !fileIsGood
		if !w.corrupt || onlyCopy {
			copy(place, w.frames)
		}
		good, headers := s.checkFrames(place)
		unreadable := lost || !headers
		lost = !good && !w.confirmed() && unreadable
	}
	p := patch{
		overlay:  overlay{from: from, end: s.zeroedTo(end), pieces: [][]byte{b}},
		size:     max(size, s.zeroedTo(end)),
		oldBytes: oldBytes,
	}
	torn := doubt || lost || size%indexBlock != 0
	if torn && p.size%indexBlock == 0 {
		p.size++ // an odd length tells Open that the tail is torn; see patch.size
	}
	return p, nil
}

// checkFrames reports whether b consists of good frames of the segment, and whether at least their headers decode.
func (s *segment) checkFrames(b []byte) (good, headers bool) {
	good = true
	for len(b) > 0 {
		f, bad := decodeFrame(b, s.seed)
		if bad != "" || f.size() > int64(len(b)) {
			return false, false
		}
		good = good && f.verify(b[:f.size()], s.seed)
		b = b[f.size():]
	}
	return good, true
}
