package storage

import (
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
)

// errGone means that a segment was recycled after a reader had looked it up, or holds nothing more for the reader. The
// reader must look again.
var errGone = errors.New("storage: segment is gone")

// segment is one segment file. Log.mu guards meta and tally. The open file is reference-counted: a goroutine holds the
// segment while it reads or writes the file, and a held file is neither closed nor recycled.
type segment struct {
	fs      FS
	dir     string
	seed    uint32
	id      identity
	meta    segmentMeta
	tally   tally             // zero until the sealed segment is counted
	recycle func(name string) // gives the file to the pool

	// ready is the end of the part of the file that belongs to this segment: the frames, and the zeros after them. Only
	// the writer uses it.
	ready    int64
	buffer   writeBuffer
	hinted   atomic.Bool // there may be a file of hints
	oldBytes atomic.Bool // bytes of a previous owner, or of removed entries, may follow the end

	building sync.Mutex // held to rebuild the index, so that only one goroutine does; taken before mu

	mu      sync.Mutex // guards the fields below; taken after Log.mu, never before it
	file    File
	index   *sparseIndex
	holders int
	dropped bool // no longer part of the log: the file is recycled when nobody holds it
	gone    bool // recycled, or the log is closed
}

const tempSuffix = ".tmp"

func segmentName(dir string, id uint64) string { return join(dir, fmt.Sprintf("%020d.seg", id)) }
func indexName(dir string, id uint64) string   { return join(dir, fmt.Sprintf("%020d.idx", id)) }

func (s *segment) name() string { return segmentName(s.dir, s.id.id) }

// hold keeps the file open and in place until release is called.
func (s *segment) hold() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.gone {
		return errGone
	}
	if s.file == nil {
		f, err := s.fs.Open(s.name())
		if err != nil {
			return err
		}
		s.file = f
	}
	s.holders++
	return nil
}

func (s *segment) release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.holders--
	if s.holders > 0 || s.gone {
		return
	}
	s.closeLocked()
	if s.dropped {
		s.recycleLocked()
	}
}

// drop marks the segment as no longer part of the log. Its file is recycled as soon as nobody holds it.
func (s *segment) drop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dropped = true
	if s.holders == 0 && !s.gone {
		s.closeLocked()
		s.recycleLocked()
	}
}

func (s *segment) isDropped() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.dropped
}

// forceClose closes the file even if somebody still holds it. The caller has made sure that nobody is reading.
func (s *segment) forceClose() {
	s.buffer.abandon()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.gone {
		return
	}
	s.closeLocked()
	if s.dropped {
		s.recycleLocked()
	}
	s.gone = true
}

// closeLocked closes the file and the index. It ignores errors, because they cannot lose anything that was written.
func (s *segment) closeLocked() {
	if s.index != nil {
		_ = s.index.close()
		s.index = nil
	}
	if s.file != nil {
		_ = s.file.Close()
		s.file = nil
	}
}

func (s *segment) recycleLocked() {
	s.gone = true
	// The index is missing if the segment was never sealed. If the removal fails, the next Open repeats it.
	_ = s.fs.Remove(indexName(s.dir, s.id.id))
	if s.hinted.Load() {
		_ = s.fs.Remove(hintName(s.dir, s.id.id))
	}
	s.recycle(s.name())
}

// scanner returns a scanner that starts at the segment's first frame. end
// is the exact state after the last frame. The caller holds the segment.
func (s *segment) scanner(end mark) scanner {
	s.mu.Lock()
	defer s.mu.Unlock()
	scan := scanner{
		seed:      s.seed,
		chunk:     scanChunk,
		end:       end.position,
		known:     end,
		lenient:   true,
		compacted: s.meta.compacted,
		at:        s.beginning(),
		chained:   true,
	}
	if s.file != nil {
		scan.file = s
	}
	return scan
}

// minGrowthBytes returns the least number of zeros that are written ahead of small writes.
func (s *segment) minGrowthBytes() int64 { return min(minGrowth, s.meta.capacity/16) }

// isLargeWrite reports whether a write of that many bytes is faster without zeros written ahead of it.
func (s *segment) isLargeWrite(bytes int64) bool { return bytes >= s.minGrowthBytes() }

// zeroedTo returns the position up to which the file must have zeros, if its frames end at end. In a new file the zeros
// continue to the end of the file.
func (s *segment) zeroedTo(end int64) int64 {
	end = roundUp(end, indexBlock)
	if s.meta.reused {
		// A recycled file has old bytes further on. One more block of zeros separates them from the frames.
		end = min(end+indexBlock, max(end, s.meta.capacity))
	}
	return end
}

// beginning returns the state before the segment's first frame.
func (s *segment) beginning() mark {
	return mark{position: headerBytes, index: s.meta.first - 1, term: s.meta.before, offset: s.meta.base, crc: s.seed}
}

// locate returns a scanner at the last indexed frame for which before returns true, or at the first frame if there is
// none. The caller holds the segment, which is sealed at end.
//
// If the index is bad, locate rebuilds it by scanning the whole segment once.
func (s *segment) locate(end mark, before func(sparseItem) bool) (scanner, error) {
	scan := s.scanner(end)
	index, err := s.loadIndex(end, nil)
	if err != nil {
		return scan, err
	}
	// An index written before the segment was truncated has items beyond the segment's end.
	inside := func(it sparseItem) bool { return it.position < end.position && before(it) }
	it, ok, err := index.find(inside)
	// The index file is corrupt, so rebuild it and search again.
	if errors.Is(err, errBadIndex) {
		index, err = s.loadIndex(end, index)
		if err == nil {
			it, ok, err = index.find(inside)
		}
	}
	if err != nil || !ok {
		return scan, err
	}
	scan.moveTo(mark{position: it.position, index: it.index - 1, offset: it.offset}, unknownCRC)
	return scan, nil
}

// loadIndex returns the index of a sealed segment. It maps the index file if that is good, else it rebuilds the index.
// bad is an index that the caller found to be bad, or nil.
func (s *segment) loadIndex(end mark, bad *sparseIndex) (*sparseIndex, error) {
	s.building.Lock()
	defer s.building.Unlock()
	s.mu.Lock()
	index := s.index
	s.mu.Unlock()
	// Use the loaded index. If bad is set, another goroutine has already replaced the bad one.
	if index != nil && index != bad {
		return index, nil
	}
	if bad == nil {
		index = s.mapIndex()
	} else {
		index = nil // the file is known to be bad, so do not map it again
	}
	if index == nil {
		b, _, err := s.rebuildIndex(end)
		if err != nil {
			return nil, err
		}
		index = &sparseIndex{seed: s.seed, items: b[indexHead:], n: (len(b) - indexHead) / indexItem}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if bad != nil { // others may still be reading the bad index, so it is unmapped only when the file is closed
		index.unmap = bad.unmap
	}
	s.index = index
	return index, nil
}

// rebuildIndex scans a segment that is sealed at end, and writes its index file. Corrupt ranges get no items. It returns
// the bytes of the file. The caller holds the segment and s.building.
func (s *segment) rebuildIndex(end mark) ([]byte, tally, error) {
	var b sparseBuilder
	scan := s.scanner(end)
	t := tally{end: end.position}
	for {
		position := scan.at.position
		f, _, g, err := scan.next()
		switch {
		case errors.Is(err, io.EOF):
			file := withTally(encodeIndex(s.id.id, s.seed, b.items), t)
			s.writeIndex(file)
			return file, t, nil
		case err != nil:
			return nil, t, err
		case g == nil:
			b.add(f.index, f.base, f.time, f.records, position)
			if f.records == 0 {
				t.bookkeeping += f.size()
			}
		}
	}
}

// mapIndex maps the index file. It returns nil if there is no good one.
func (s *segment) mapIndex() *sparseIndex {
	f, err := s.fs.Open(indexName(s.dir, s.id.id))
	if err != nil {
		return nil
	}
	defer f.Close()
	m, err := f.Map()
	if err != nil {
		return nil
	}
	index, err := openIndex(m.Bytes(), s.id.id, s.seed)
	if err != nil {
		_ = m.Unmap()
		return nil
	}
	index.unmap = m.Unmap
	return index
}

// writeIndex writes the index file. It does not sync the file and ignores
// errors, because a reader that finds no index, or a torn one, rebuilds it.
func (s *segment) writeIndex(b []byte) {
	name := indexName(s.dir, s.id.id)
	temp := name + tempSuffix
	_ = s.fs.Remove(temp)
	f, err := s.fs.Create(temp)
	if err != nil {
		return
	}
	_, err = f.WriteAt(b, 0)
	if errors.Join(err, f.Close()) == nil {
		err = s.fs.Rename(temp, name)
	}
	if err != nil {
		_ = s.fs.Remove(temp)
	}
}
