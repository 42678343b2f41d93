package storage

import (
	"errors"
	"fmt"
	"maps"
	"slices"
)

// Erase destroys the data of removed logs that recycled files still hold. It deletes the recycled files of the pool. In
// all logs that are open with this pool, it also cuts off the old bytes after the end of each segment in a recycled
// file. When Erase returns nil, the data is gone even after a crash. A WAL has its own Erase.
//
// Logs can write during Erase. They get no recycled files, and the files that they drop are deleted.
func (p *Pool) Erase() error {
	p.deleting.Lock() // waits until the pool's goroutine has finished its current file
	defer p.deleting.Unlock()
	p.moving.Lock()
	p.mu.Lock()
	p.erasing = true
	p.excess = append(p.excess, p.recycled...)
	p.recycled = nil
	p.bytes = 0
	logs := slices.Collect(maps.Keys(p.logs))
	p.mu.Unlock()
	p.moving.Unlock()
	defer func() {
		p.mu.Lock()
		p.erasing = false
		p.mu.Unlock()
	}()

	// Delete first, because cutting may need the space. If this fails, the second attempt below reports it.
	_ = p.deleteExcess()
	var errs []error
	for _, l := range logs {
		errs = append(errs, l.cutOldBytes())
	}
	// Logs may have dropped more segments meanwhile, so delete again.
	errs = append(errs, p.deleteExcess(), p.fs.SyncDir(p.dir))
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("storage: erase recycled files: %w", err)
	}
	return nil
}

// deleteExcess deletes the files in p.excess. A file that cannot be deleted stays in that list.
func (p *Pool) deleteExcess() error {
	p.mu.Lock()
	files := p.excess
	p.excess = nil
	p.mu.Unlock()
	var errs []error
	for _, f := range files {
		if err := p.fs.Remove(f.name); err != nil && !isMissing(err) {
			errs = append(errs, err)
			p.mu.Lock()
			p.excess = append(p.excess, f)
			p.mu.Unlock()
		}
	}
	return errors.Join(errs...)
}

// EraseClosed cuts off the old bytes in the recycled files of a closed log, as Pool.Erase does for open logs. The log
// must not be opened meanwhile. cfg.FS is required.
//
// It refuses a log with a torn tail: the next Open must still find that, and report it. Other errors: those of Open.
func EraseClosed(cfg Config) error {
	m, err := readManifest(cfg.FS, cfg.Dir)
	noOldBytes := err == nil && !slices.ContainsFunc(m.segments, func(s segmentMeta) bool { return s.reused })
	if isMissing(err) || noOldBytes {
		return nil
	}
	l, err := Inspect(Config{FS: cfg.FS, Dir: cfg.Dir})
	if err != nil {
		return err
	}
	torn := l.Recovered().CutNonZero
	_ = l.Close() // always fails, because a log that is open for inspection cannot write its manifest
	if torn {
		return fmt.Errorf("storage: the log in %s was not closed properly", cfg.Dir)
	}
	l, err = Open(cfg)
	if err != nil {
		return err
	}
	return errors.Join(l.cutOldBytes(), l.Close())
}

// cutOldBytes cuts off the bytes that previous owners of the log's files left after the ends of its segments.
func (l *Log) cutOldBytes() error {
	sealed, err := l.cutActive()
	if errors.Is(err, ErrClosed) {
		return nil
	}
	if err != nil {
		return err
	}
	defer l.reading.Done()
	for _, s := range sealed {
		if err := l.cutSealed(s); err != nil {
			return err
		}
	}
	return nil
}

// cutActive cuts the active segment and returns the sealed segments that have old bytes. Those need no lock, because
// nobody writes to them. If it returns no error, it has counted the caller as a reader, which keeps the files open.
func (l *Log) cutActive() (sealed []*segment, err error) {
	if err := l.beginWrite(); err != nil {
		return nil, err
	}
	defer l.writeMu.Unlock()
	active := l.activeLocked()
	for _, s := range l.segments {
		if s.oldBytes.Load() && s != active {
			sealed = append(sealed, s)
		}
	}
	if active != nil && active.oldBytes.Load() {
		err = l.cutAfterZeros(active)
	}
	if err == nil {
		l.reading.Add(1)
	}
	return sealed, err
}

// cutAfterZeros shortens the file of the active segment to its frames and the zeros after them.
func (l *Log) cutAfterZeros(s *segment) error {
	return l.timed(func() error {
		if err := l.flushActive(); err != nil {
			return err
		}
		if err := s.file.Truncate(s.ready); err != nil {
			return err
		}
		if err := l.cfg.Syncs.sync(s.file); err != nil {
			return l.fail("sync", err)
		}
		s.oldBytes.Store(false)
		return nil
	})
}

// cutSealed shortens the file of a sealed segment to its last block, and zeroes the rest of that block.
func (l *Log) cutSealed(s *segment) error {
	if err := s.hold(); errors.Is(err, errGone) || isMissing(err) {
		return nil
	} else if err != nil {
		return err
	}
	defer s.release()
	l.mu.RLock()
	end := s.meta.end.position
	l.mu.RUnlock()
	size, err := s.file.Size()
	if blockEnd := roundUp(end, indexBlock); err == nil && size > blockEnd {
		size = blockEnd
		err = s.file.Truncate(blockEnd)
	}
	if err == nil {
		err = writeZeros(s.file, end, size) // removed entries may follow the end (Log.cut)
	}
	if err == nil {
		err = l.cfg.Syncs.sync(s.file)
	}
	s.oldBytes.Store(err != nil)
	return err
}
