package storage

import (
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
)

// checkOrphans checks the files that m does not list. If a segment has a number that m has not assigned yet, the log
// created it and crashed before the commit, so it holds no frame. If it does hold a frame, m is an old copy of the
// manifest, and removing the file would destroy data. checkOrphans then returns an error.
//
// It also makes sure that the numbers of these files are not used again.
func (l *Log) checkOrphans(m *manifest, names []string) error {
	next := m.nextFile
	for _, n := range names {
		number, _, _ := strings.Cut(n, ".")
		id, err := strconv.ParseUint(number, 10, 64)
		if err != nil || !isLogFile(n) || id < next {
			continue
		}
		m.nextFile = max(m.nextFile, id+1)
		if !strings.HasSuffix(n, ".seg") {
			continue
		}
		holds, err := l.holdsFrame(n, id)
		if err != nil {
			return err
		}
		if holds {
			return &CorruptError{
				Path:       join(l.dir, manifestName),
				FirstIndex: m.head.index + 1,
				EndIndex:   m.head.index + 1,
				Start:      m.start,
				End:        m.start,
				Reason:     "the manifest is older than " + n,
			}
		}
	}
	return nil
}

// holdsFrame reports whether the segment file n begins with a header of this log and this number, followed by a good
// frame. The header of a recycled file may still be that of another segment.
func (l *Log) holdsFrame(n string, number uint64) (bool, error) {
	f, err := l.fs.Open(join(l.dir, n))
	if err != nil {
		return false, err
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return false, err
	}
	var b [headerBytes]byte
	if _, err := f.ReadAt(b[:], 0); err != nil && !errors.Is(err, io.EOF) {
		return false, err
	}
	header, err := decodeHeader(b[:], n)
	if _, newer := errors.AsType[*VersionError](err); newer {
		return false, err
	}
	ours := header.cluster == l.cfg.Cluster && header.partition == l.cfg.Partition && header.id == number
	if err != nil || !ours {
		return false, nil
	}
	scan := scanner{file: f, seed: header.seed(), chunk: scanChunk, end: size}
	_, _, reason, err := scan.frameAt(headerBytes)
	return reason == "" && err == nil, err
}

// removeOrphans removes the log's files that the manifest does not list. A crash
// before or after a commit leaves such files. Other files in the directory stay.
func (l *Log) removeOrphans(names []string) {
	listed := map[string]bool{manifestName: true, logHintsName: true}
	for i := range l.manifest.segments {
		id := l.manifest.segments[i].id
		listed[segmentName(".", id)] = true
		listed[indexName(".", id)] = true
		listed[hintName(".", id)] = true
	}
	for i := range l.manifest.snapshots {
		listed[snapshotName(".", l.manifest.snapshots[i].file)] = true
	}
	for _, n := range names {
		if !listed[n] && isLogFile(n) {
			removeOrphan(l.fs, l.dir, n, l.cfg.Pool)
			l.report.Orphans++
		}
	}
}

// isLogFile reports whether n looks like a file of a log.
func isLogFile(n string) bool {
	for _, suffix := range []string{".seg", ".idx", ".hint", ".snap", tempSuffix} {
		if strings.HasSuffix(n, suffix) {
			return true
		}
	}
	return false
}

// removeOrphan recycles a segment file and deletes any other file. If that fails, the next Open finds the file again.
func removeOrphan(fsys FS, dir, n string, pool *Pool) {
	if strings.HasSuffix(n, ".seg") {
		recycleFile(fsys, pool, join(dir, n))
		return
	}
	_ = fsys.Remove(join(dir, n))
}

// purge deletes the files of a log whose manifest says that it was removed. It deletes the manifest last, after the
// other deletions are durable. Otherwise a crash could bring back data without a manifest.
func (l *Log) purge() error {
	fsys := l.fs
	dir := l.dir
	names, err := fsys.List(dir)
	if err != nil {
		return fmt.Errorf("storage: remove %s: %w", dir, err)
	}
	for _, n := range names {
		if !isLogFile(n) {
			continue
		}
		if err := fsys.Remove(join(dir, n)); err != nil && !isMissing(err) {
			return fmt.Errorf("storage: remove %s: %w", dir, err)
		}
	}
	if err := fsys.SyncDir(dir); err != nil {
		return fmt.Errorf("storage: remove %s: %w", dir, err)
	}
	if err := l.cfg.WAL.forget(l.cfg.Partition); err != nil { // after the deletions, which make room for a checkpoint
		return fmt.Errorf("storage: remove %s: %w", dir, err)
	}
	if err := fsys.Remove(join(dir, manifestName)); err != nil {
		return fmt.Errorf("storage: remove %s: %w", dir, err)
	}
	_ = fsys.Remove(dir) // fails if dir holds other files or is the root
	return nil
}
