package storage

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"sync"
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
}

func (e *WALError) Error() string {
	return fmt.Sprintf("storage: the write-ahead log cannot be replayed: %s: %v. Put the newest files back, or replace the node. "+
		"To continue without the last records, remove %s", e.Path, e.Err, WALNote)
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
	if err == nil {
		err = removeWAL(fsys, mark)
	}
	if err != nil {
		return Replayed{}, fmt.Errorf("storage: replay %d bytes of the write-ahead log: %w", r.found.Bytes, err)
	}
	return r.found, nil
}

// replay is what a WAL changes in the segments.
type replay struct {
	fs       FS
	strict   bool // WALNote exists; otherwise an operator has accepted that records are lost
	complete bool // every log that has lost a record is known

	mu      sync.Mutex
	patches map[string]patch // by file
	found   Replayed
}

// patch restores the end of an active segment.
type patch struct {
	overlay
	// size is the new length of the file. If records may be lost, it is no multiple of a block. Open takes that for a torn
	// tail, so the doubt is as durable as the patch, whoever opens the log and whenever.
	size int64
}

func (p patch) apply(fsys FS, name string) error {
	f, err := fsys.Open(name)
	if err != nil {
		return err
	}
	if err = f.Truncate(p.size); err == nil {
		// Even bytes that the file seems to have: after a failed sync, they may be only in the page cache.
		if _, err = f.WriteVAt(p.pieces, p.from); err == nil {
			err = f.Sync()
		}
	}
	return errors.Join(err, f.Close())
}

// planReplay changes nothing.
func planReplay(fsys FS, id uint32) (*replay, error) {
	note, err := readFile(fsys, WALNote, walBlock)
	r := &replay{fs: fsys, strict: !isMissing(err), complete: !isMissing(err), patches: make(map[string]patch)}
	noted, newest, ok := decodeWALNote(note)
	if ok {
		id = noted
	}
	if id == 0 {
		return r, nil
	}
	logs, err := r.readRecords(id, max(newest, firstLap+1))
	if err != nil {
		return nil, err
	}
	if r.found.Corrupt = !r.complete; !r.complete {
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
		if _, lost := errors.AsType[*WALError](err); lost && (!r.strict || len(logs[partition]) == 0) {
			return nil // Open reports it
		}
		return err
	})
}

// readRecords returns the records of each partition, in order. The files have at least the laps up to newest.
func (r *replay) readRecords(id uint32, newest uint64) (map[uint64][]walRecord, error) {
	var images []*walImage
	for _, lap := range []uint64{newest - 1, newest} {
		im, err := readImage(r.fs, id, lap)
		switch {
		case err == nil:
			images = append(images, im)
		case r.strict:
			return nil, lostFile(walName(lap), err)
		}
	}
	if len(images) == 2 && images[0].lap > images[1].lap {
		slices.Reverse(images)
	}
	logs := make(map[uint64][]walRecord)
	for _, im := range images {
		records, complete := im.records()
		r.complete = r.complete && complete
		for _, record := range records {
			logs[record.partition] = append(logs[record.partition], record)
		}
	}
	return logs, nil
}

// readImage reads the file that has this lap or a later one.
func readImage(fsys FS, id uint32, lap uint64) (*walImage, error) {
	b, err := readFile(fsys, walName(lap), maxWALBytes)
	if err != nil {
		return nil, err
	}
	im := decodeSectors(b, walSeed(id, lap))
	switch {
	case !im.readable(0, len(im.tags)):
		return nil, errors.New("it is empty, or from another run of the node")
	case im.lap < lap && im.readable(0, 1):
		return nil, errOldCopy
	}
	im.lap = max(im.lap, lap)
	return im, nil
}

func lostFile(name string, err error) error {
	if isMissing(err) {
		err = errMissing
	}
	return &WALError{Path: name, Err: err}
}

// planLog finds the patch for a log. Only its active segment can need one, and only after the end that the manifest
// records: a commit of the manifest flushes the buffer first.
func (r *replay) planLog(dir string, records []walRecord) error {
	m, err := readManifest(r.fs, dir)
	if err != nil {
		return lostFile(join(dir, manifestName), err)
	}
	old := len(records) > 0 && records[len(records)-1].segment >= m.nextFile
	if old && r.strict {
		return lostFile(join(dir, manifestName), errOldCopy)
	}
	if len(m.segments) == 0 || m.segments[len(m.segments)-1].sealed {
		return nil
	}
	meta := m.segments[len(m.segments)-1]
	id := identity{cluster: m.cluster, partition: m.partition, id: meta.id, salt: meta.salt}
	s, flushed := &segment{dir: dir, id: id, seed: id.seed(), meta: meta}, meta.end.position
	records = slices.DeleteFunc(records, func(w walRecord) bool { return w.segment != meta.id || w.seed != s.seed })
	for _, w := range records {
		flushed = max(flushed, w.flushed)
	}
	records = slices.DeleteFunc(records, func(w walRecord) bool { return w.position < flushed })
	doubt := old || !r.complete
	if len(records) == 0 && !doubt {
		return nil
	}
	if s.file, err = r.fs.Open(s.name()); err != nil {
		return lostFile(s.name(), err)
	}
	defer s.file.Close()
	p, err := s.patchWith(records, flushed, doubt)
	if err != nil {
		return &UnreadableError{Path: s.name(), Err: err}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.patches[s.name()] = p
	r.found.Logs += min(len(records), 1)
	for _, w := range records {
		r.found.Bytes += int64(len(w.frames))
		r.found.Corrupt = r.found.Corrupt || w.corrupt && !w.torn
	}
	return nil
}

// patchWith returns the patch that puts records into the file, which is synced up to from. The file may have some of
// them already, and later frames too. A corrupt record goes in as it is, unless the file has a good copy: the rules for
// corrupt frames then apply.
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
	if _, bad := decodeFrame(b[end-from:], s.seed); s.meta.reused && allZero(b[:s.zeroedTo(from)-from]) && bad != "" {
		clear(b) // the flush has not begun, so these are bytes of the file's last owner
	}
	lost := false // Open might not see that frames are missing at the end
	for _, w := range records {
		place := b[w.position-from : w.end()-from]
		if good, _ := s.checkFrames(place); !w.corrupt || !w.torn && !good {
			copy(place, w.frames)
		}
		good, headers := s.checkFrames(place)
		lost = !good && (lost || !headers)
	}
	p := patch{overlay{from, s.zeroedTo(end), [][]byte{b}}, max(size, s.zeroedTo(end))}
	if (doubt || lost || size%indexBlock != 0) && p.size%indexBlock == 0 {
		p.size++
	}
	return p, nil
}

// checkFrames reports whether b consists of good frames of the segment, and whether at least their headers decode.
func (s *segment) checkFrames(b []byte) (good, headers bool) {
	for good = true; len(b) > 0; {
		f, bad := decodeFrame(b, s.seed)
		if bad != "" || f.size() > int64(len(b)) {
			return false, false
		}
		good, b = good && f.verify(b[:f.size()], s.seed), b[f.size():]
	}
	return good, true
}
