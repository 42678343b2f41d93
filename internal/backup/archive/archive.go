// Package archive encodes the records of one partition for storage outside the cluster. Backups and tiered storage
// use it. It does no I/O of its own.
//
// An archive is one object. It holds runs as RECORDS carries them (docs/protocol.md, section 9): the batches are byte
// for byte those of the log, with the offset, leader epoch and broker time beside them. Replicas cut their segments
// differently, so an archive has runs and not segments. Fixed integers are little-endian:
//
//	blocks             Length u32 | CRC-32C u32 of the runs | the runs, Length bytes, at least one
//	index              for each block: Position u64 | Base u64 | Time u64 | Length u32
//	footer (72 bytes)  First u64 | End u64 | Records u64 | FirstTime u64 | LastTime u64 | LastEpoch u64 |
//	                   Index u64 (its position) | Blocks u32 | CRC-32C u32 of the index and of the footer up to here |
//	                   Version u32 | Magic "TWAR"
//
// A run is Base, Epoch and Time as uvarints, and then the batches with their size as a uvarint. Runs are in the order
// of their offsets, and their times never decrease. The archive covers the offsets [First, End). Offsets that no batch
// covers belong to records that were removed: they stay free. A block has about BlockBytes, and at most MaxBlockBytes.
// A reader needs two or three reads to find an offset: the end of the archive, and the block.
//
// The version is 2 if the archive has a large batch (wire.MaxLargeBatch), and otherwise 1. The run of a large batch is
// alone in its block, which may exceed MaxBlockBytes.
//
// A reader refuses a version that it does not know with ErrVersion. All other bytes that do not fit are ErrCorrupt.
package archive

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"iter"
	"sort"

	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// BlockBytes is the size at which a Writer ends a block. A reader always reads entire blocks.
	BlockBytes = 256 << 10
	// MaxBlockBytes is the size of the largest block without a large batch: one run of the largest entry, also if a node has
	// removed records from all its batches.
	MaxBlockBytes = 8 << 20
	// maxLargeBlock is the size of the largest block with a large batch.
	maxLargeBlock = wire.MaxLargeBatch + runHead
	runHead       = 64 // an upper bound for the bytes of a run besides its batches

	version      = 1
	largeVersion = 2

	magic       = "TWAR"
	footerBytes = 8*7 + 4 + 4 + 8
	itemBytes   = 8 + 8 + 8 + 4 // one block's entry in the index
	blockHead   = 8             // the length and the CRC before a block's runs
	// tailBytes is how much Open reads at first: the footer, and the index of an archive of 64 MiB.
	tailBytes = 16 << 10
)

var (
	// ErrCorrupt means that the bytes are not those that a Writer wrote.
	ErrCorrupt = errors.New("archive: corrupt")
	// ErrVersion means that a later version of Tidewire wrote the archive.
	ErrVersion = errors.New("archive: unknown version")
	// ErrOrder means that a run does not follow the ones before it.
	ErrOrder = errors.New("archive: runs out of order")
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func corrupt(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrCorrupt, fmt.Sprintf(format, args...))
}

// Summary says what an archive holds.
type Summary struct {
	First, End          uint64 // the offsets that it covers: [First, End)
	Records             uint64
	FirstTime, LastTime uint64 // broker times of the first and the last run, Unix ms; 0 without records
	LastEpoch           uint64 // leader epoch of the last run; 0 without records
	Bytes               int64  // size of the archive
	Large               bool   // it has a large batch
}

// blockLimit returns the size of the largest block.
func blockLimit(large bool) int {
	if large {
		return maxLargeBlock
	}
	return MaxBlockBytes
}

// item describes a block in the index.
type item struct {
	position   uint64
	base, time uint64 // of the first run
	length     uint32 // of the runs
}

// Writer writes an archive. It keeps one block in memory.
type Writer struct {
	w       io.Writer
	at      int64
	block   []byte // the runs of the current block, after room for its head
	current item
	index   []item
	sum     Summary
	err     error
}

// NewWriter begins an archive whose first offset is first.
func NewWriter(w io.Writer, first uint64) *Writer {
	return &Writer{w: w, block: make([]byte, blockHead, BlockBytes+BlockBytes/4), sum: Summary{First: first, End: first}}
}

func (w *Writer) write(b []byte) {
	if w.err == nil {
		_, w.err = w.w.Write(b)
		w.at += int64(len(b))
	}
}

// Size returns about how large the archive would be if it ended now.
func (w *Writer) Size() int64 {
	return w.at + int64(len(w.block)) + int64(len(w.index)+1)*itemBytes + footerBytes
}

// End returns the offset after the last record so far.
func (w *Writer) End() uint64 { return w.sum.End }

// Add appends a run. It checks the CRC of each batch, and does not keep run.Batches.
//
// Errors: ErrOrder; those of wire.ParseBatch and wire.ErrChecksum for a bad batch; those of the io.Writer. After an
// error of the io.Writer, all calls fail.
func (w *Writer) Add(run *wire.Run) error {
	end, records, err := span(run)
	_, large := run.FirstLarge()
	switch {
	case w.err != nil:
		return w.err
	case err != nil:
		return fmt.Errorf("archive: run at offset %d: %w", run.Base, err)
	case run.Base < w.sum.End || run.Time < w.sum.LastTime || records == 0:
		return fmt.Errorf("%w: %d records at offset %d and time %d after offset %d and time %d",
			ErrOrder, records, run.Base, run.Time, w.sum.End, w.sum.LastTime)
	case len(run.Batches) > blockLimit(large)-runHead:
		return fmt.Errorf("archive: run at offset %d: %d bytes are too many", run.Base, len(run.Batches))
	}
	if large || len(w.block)+len(run.Batches) > MaxBlockBytes-runHead {
		w.endBlock()
	}
	if len(w.block) == blockHead {
		w.current = item{position: uint64(w.at), base: run.Base, time: run.Time}
	}
	w.block = run.AppendTo(w.block)
	if w.sum.Records == 0 {
		w.sum.FirstTime = run.Time
	}
	w.sum.End = end
	w.sum.LastTime = run.Time
	w.sum.LastEpoch = run.Epoch
	w.sum.Records += records
	w.sum.Large = w.sum.Large || large
	if len(w.block) >= BlockBytes {
		w.endBlock()
	}
	return w.err
}

// span returns the offset after a run, and its number of records. It checks the CRC of each batch.
func span(run *wire.Run) (end, records uint64, err error) {
	end = run.Base
	for rest := run.Batches; len(rest) > 0; {
		b, err := wire.ParseBatch(rest)
		if err == nil {
			err = b.Verify()
		}
		if err != nil {
			return 0, 0, err
		}
		end += uint64(b.Span)
		records += uint64(b.Count)
		rest = rest[len(b.Bytes):]
	}
	if end < run.Base {
		return 0, 0, errors.New("the offset exceeds 64 bits")
	}
	return end, records, nil
}

// endBlock writes the current block, unless it is empty, and adds it to the index.
func (w *Writer) endBlock() {
	if len(w.block) == blockHead {
		return
	}
	runs := w.block[blockHead:]
	binary.LittleEndian.PutUint32(w.block, uint32(len(runs)))
	binary.LittleEndian.PutUint32(w.block[4:], crc32.Checksum(runs, castagnoli))
	w.current.length = uint32(len(runs))
	w.index = append(w.index, w.current)
	w.write(w.block)
	w.block = w.block[:blockHead]
}

// Finish ends the archive. end is the offset after the last one that it covers, at least End.
func (w *Writer) Finish(end uint64) (Summary, error) {
	if end < w.sum.End {
		return Summary{}, fmt.Errorf("%w: the end %d is below offset %d", ErrOrder, end, w.sum.End)
	}
	w.endBlock()
	w.sum.End = end
	position := w.at
	tail := make([]byte, 0, len(w.index)*itemBytes+footerBytes)
	for _, i := range w.index {
		tail = binary.LittleEndian.AppendUint64(tail, i.position)
		tail = binary.LittleEndian.AppendUint64(tail, i.base)
		tail = binary.LittleEndian.AppendUint64(tail, i.time)
		tail = binary.LittleEndian.AppendUint32(tail, i.length)
	}
	for _, n := range []uint64{w.sum.First, end, w.sum.Records, w.sum.FirstTime, w.sum.LastTime, w.sum.LastEpoch,
		uint64(position)} {
		tail = binary.LittleEndian.AppendUint64(tail, n)
	}
	tail = binary.LittleEndian.AppendUint32(tail, uint32(len(w.index)))
	tail = binary.LittleEndian.AppendUint32(tail, crc32.Checksum(tail, castagnoli))
	if w.sum.Large {
		tail = binary.LittleEndian.AppendUint32(tail, largeVersion)
	} else {
		tail = binary.LittleEndian.AppendUint32(tail, version)
	}
	w.write(append(tail, magic...))
	w.sum.Bytes = w.at
	return w.sum, w.err
}

// Archive is an archive that Open has opened. It is safe for concurrent use if its io.ReaderAt is.
type Archive struct {
	r     io.ReaderAt
	sum   Summary
	index []item
}

// Open reads the footer and the index of an archive of size bytes.
//
// Errors: ErrCorrupt, ErrVersion, and those of r.
func Open(r io.ReaderAt, size int64) (*Archive, error) {
	if size < footerBytes {
		return nil, corrupt("%d bytes are too few", size)
	}
	tail := make([]byte, min(size, tailBytes))
	if err := readAt(r, tail, size-int64(len(tail))); err != nil {
		return nil, err
	}
	foot := tail[len(tail)-footerBytes:]
	if string(foot[footerBytes-4:]) != magic {
		return nil, corrupt("it does not end as an archive does")
	}
	v := binary.LittleEndian.Uint32(foot[footerBytes-8:])
	if v != version && v != largeVersion {
		return nil, fmt.Errorf("%w: version %d, and this version of Tidewire reads up to version %d",
			ErrVersion, v, largeVersion)
	}
	// The positions of fields within the footer: see the package comment.
	const indexAt, blocksAt, checksumAt = 48, 56, 60
	position := binary.LittleEndian.Uint64(foot[indexAt:])
	blocks := binary.LittleEndian.Uint32(foot[blocksAt:])
	length := uint64(blocks)*itemBytes + footerBytes
	if length > uint64(size) || position != uint64(size)-length {
		return nil, corrupt("an index of %d blocks does not fit into %d bytes", blocks, size)
	}
	if length > uint64(len(tail)) {
		tail = make([]byte, length)
		if err := readAt(r, tail, int64(position)); err != nil {
			return nil, err
		}
	}
	tail = tail[uint64(len(tail))-length:]
	foot = tail[len(tail)-footerBytes:]
	checked := tail[:len(tail)-footerBytes+checksumAt]
	if crc32.Checksum(checked, castagnoli) != binary.LittleEndian.Uint32(foot[checksumAt:]) {
		return nil, corrupt("the checksum of the index is wrong")
	}
	u64 := func(at int) uint64 { return binary.LittleEndian.Uint64(foot[at:]) }
	a := &Archive{r: r, index: make([]item, blocks),
		sum: Summary{
			First:     u64(0),
			End:       u64(8),
			Records:   u64(16),
			FirstTime: u64(24),
			LastTime:  u64(32),
			LastEpoch: u64(40),
			Bytes:     size,
			Large:     v == largeVersion,
		}}
	// Check that the blocks are contiguous, that their offsets rise, and that their times do not fall.
	at := uint64(0)
	base := a.sum.First
	ms := a.sum.FirstTime
	for n := range a.index {
		b := tail[n*itemBytes:]
		i := item{
			position: binary.LittleEndian.Uint64(b),
			base:     binary.LittleEndian.Uint64(b[8:]),
			time:     binary.LittleEndian.Uint64(b[16:]),
			length:   binary.LittleEndian.Uint32(b[24:]),
		}
		inOrder := i.position == at && i.base >= base && i.time >= ms
		validLength := i.length > 0 && int64(i.length) <= int64(blockLimit(a.sum.Large))
		if !inOrder || !validLength {
			return nil, corrupt("impossible block %d in the index", n)
		}
		a.index[n] = i
		at = at + blockHead + uint64(i.length)
		base = i.base + 1
		ms = i.time
	}
	if at != position || base > a.sum.End || a.sum.End < a.sum.First {
		return nil, corrupt("the index ends at %d, not at %d", at, position)
	}
	return a, nil
}

func readAt(r io.ReaderAt, b []byte, at int64) error {
	n, err := r.ReadAt(b, at)
	if n == len(b) {
		return nil
	}
	if errors.Is(err, io.EOF) || err == nil {
		return corrupt("it ends at byte %d", at+int64(n))
	}
	return err
}

// Summary describes the archive.
func (a *Archive) Summary() Summary { return a.sum }

// Runs returns the runs that have offsets of at least from. The first run can begin earlier, because runs are never
// split. It checks the CRC of each block and of each batch. A run's Batches are valid until the next run. The
// sequence ends after an error.
//
// Errors: ErrCorrupt, and those of the io.ReaderAt.
func (a *Archive) Runs(from uint64) iter.Seq2[wire.Run, error] {
	return a.RunsWhile(from, func(int) error { return nil })
}

// RunsWhile does what Runs does, but calls admit with the size of each block before it reads the block. An error of
// admit ends the sequence.
func (a *Archive) RunsWhile(from uint64, admit func(bytes int) error) iter.Seq2[wire.Run, error] {
	return func(yield func(wire.Run, error) bool) {
		first := max(sort.Search(len(a.index), func(i int) bool { return a.index[i].base > from })-1, 0)
		var block []byte
		for n := first; n < len(a.index); n++ {
			err := admit(int(a.index[n].length))
			if err == nil {
				block, err = a.readBlock(n, block)
			}
			if err != nil {
				yield(wire.Run{}, err)
				return
			}
			next := a.index[n].base
			ms := a.index[n].time
			limit := a.sum.End
			if n+1 < len(a.index) {
				limit = a.index[n+1].base
			}
			for rest := block; len(rest) > 0; {
				var run wire.Run
				run, rest, err = wire.NextRun(rest)
				if err != nil {
					yield(wire.Run{}, corrupt("block %d: %v", n, err))
					return
				}
				end, _, err := span(&run)
				switch {
				case err != nil:
					err = corrupt("offset %d: %v", run.Base, err)
				case run.Base < next || run.Time < ms || end > limit || end == run.Base:
					err = corrupt("offsets [%d, %d) are out of place", run.Base, end)
				}
				if err != nil {
					yield(wire.Run{}, err)
					return
				}
				next = end
				ms = run.Time
				if end > from && !yield(run, nil) {
					return
				}
			}
		}
	}
}

// readBlock returns the runs of a block. It uses the memory of b if that is large enough.
func (a *Archive) readBlock(n int, b []byte) ([]byte, error) {
	i := a.index[n]
	size := blockHead + int(i.length)
	if cap(b) < size {
		b = make([]byte, blockHead, max(size, BlockBytes+BlockBytes/4))
	}
	b = b[:cap(b)][:size]
	if err := readAt(a.r, b, int64(i.position)); err != nil {
		return nil, err
	}
	runs := b[blockHead:]
	if binary.LittleEndian.Uint32(b) != i.length || crc32.Checksum(runs, castagnoli) != binary.LittleEndian.Uint32(b[4:]) {
		return nil, corrupt("the checksum of the block with offset %d is wrong", i.base)
	}
	return runs, nil
}

var errNextBlock = errors.New("archive: the block has ended")

// FindTime returns the first offset whose run has a broker time of at least ms, or the end of the archive if there is none.
func (a *Archive) FindTime(ms uint64) (uint64, error) {
	n := sort.Search(len(a.index), func(i int) bool { return a.index[i].time >= ms })
	// The block before block n begins earlier than ms, but a later run in it may be the answer. A block above
	// MaxBlockBytes has only one run.
	if n > 0 && a.index[n-1].length <= MaxBlockBytes {
		blocks := 0
		onlyOneBlock := func(int) error {
			blocks++
			if blocks > 1 {
				return errNextBlock
			}
			return nil
		}
		for run, err := range a.RunsWhile(a.index[n-1].base, onlyOneBlock) {
			switch {
			case errors.Is(err, errNextBlock):
			case err != nil:
				return 0, err
			case run.Time >= ms:
				return run.Base, nil
			}
		}
	}
	if n < len(a.index) {
		return a.index[n].base, nil
	}
	return a.sum.End, nil
}
