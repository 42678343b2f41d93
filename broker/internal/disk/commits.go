package disk

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/storage"
)

// commitsFile, the commit note, stores how far the log of each partition was committed. It reveals a log whose end has
// vanished without a trace, or that was put back from a copy. It is overwritten in place and rarely synced: with an
// older note, or without one, the node only notices less. It has one record for each partition, little-endian:
//
//	Group u64 | Generation u64 | Index u64 | Term u64 | End u64 | Files u64 | CRC-32 u32
const (
	commitsFile = "partitions.seen"
	commitBytes = 6*8 + 4
)

// Commit is a committed entry of a partition.
type Commit struct {
	Group, Generation uint64
	Index             storage.Index
	Term              storage.Term
	End               storage.Offset // after its last record
	Files             uint64         // storage.Log.FileCount after the commit
}

// ReadCommits returns the intact records that WriteCommits has stored.
func (d *Dir) ReadCommits() []Commit {
	b, _ := readAll(d.Fs, commitsFile)
	return decodeCommits(b)
}

func decodeCommits(b []byte) (all []Commit) {
	for record := range slices.Chunk(b, commitBytes) {
		var c Commit
		n, err := binary.Decode(record, binary.LittleEndian, &c)
		if err == nil && len(record) == commitBytes &&
			binary.LittleEndian.Uint32(record[n:]) == crc32.ChecksumIEEE(record[:n]) {
			all = append(all, c)
		}
	}
	return all
}

func encodeCommits(all []Commit) []byte {
	b := make([]byte, 0, commitBytes*len(all))
	for _, c := range all {
		from := len(b)
		for _, v := range []uint64{c.Group, c.Generation, uint64(c.Index), uint64(c.Term), uint64(c.End), c.Files} {
			b = binary.LittleEndian.AppendUint64(b, v)
		}
		b = binary.LittleEndian.AppendUint32(b, crc32.ChecksumIEEE(b[from:]))
	}
	return b
}

// OldLog returns the error for a log that is an old copy: its file count is lower than the commit note says.
func (d *Dir) OldLog(dir string) error {
	reason := fmt.Sprintf("%s is an old copy, and may have records that were erased since. Put the newest files back, "+
		"or replace the node. If you have restored this partition on all nodes, remove %s", dir, commitsFile)
	return &env.DataDirError{ID: explain.DataDirDamaged, Dir: d.Dir, Reason: reason}
}

// WriteCommits replaces the commit note. With sync, a power cut cannot bring an earlier note back.
func (d *Dir) WriteCommits(all []Commit, sync bool) error {
	if sync {
		return d.Replace(commitsFile, encodeCommits(all))
	}
	return d.withoutReserve().overwrite(commitsFile, encodeCommits(all))
}

// overwrite writes a file in place, and does not sync it.
func (d *Dir) overwrite(name string, b []byte) error {
	f, err := d.Fs.Open(name)
	if errors.Is(err, fs.ErrNotExist) {
		f, err = d.Fs.Create(name)
	}
	if err != nil {
		return err
	}
	size, err := f.Size()
	if err == nil && size > int64(len(b)) {
		err = f.Truncate(int64(len(b)))
	}
	if err == nil {
		_, err = f.WriteAt(b, 0)
	}
	return errors.Join(err, f.Close())
}
