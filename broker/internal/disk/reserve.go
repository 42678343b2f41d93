package disk

import (
	"cmp"
	"errors"
	"io/fs"

	"go.uber.org/zap"
)

// The reserve is a file that takes a little of the disk. It is for the case that another program fills the disk. Then operators delete
// streams to get space back, and for that the node has to write an entry of the catalog and a manifest. Before that, it must move the
// records of the WAL to their segments, so the reserve also has the size of the WAL. The node removes the reserve when too little is free
// for all this, and makes it again when there is plenty. The content of the file means nothing.
const (
	reserveFile  = "reserve"
	reserveBytes = 8 << 20
)

// keepReserve removes or makes the reserve, depending on the free space. Only one goroutine at a time may call it.
func (dk *Disk) keepReserve() error {
	d := dk.State()
	size, wal := min(reserveBytes, d.Floor/2), dk.WAL.Stats() // a small disk has a small reserve
	have, err := dk.Data.Fs.Size(reserveFile)
	if errors.Is(err, fs.ErrNotExist) {
		have, err = 0, nil
	}
	switch {
	case err != nil:
		return err
	case have > 0 && d.Free < min(have, cmp.Or(size, reserveBytes)+wal.Buffered):
		dk.Log.Warn("the disk is full: the node removes the reserve, so that streams can be deleted", zap.Int64("bytes", have), zap.Int64("free", d.Free))
		return dk.Data.Fs.Remove(reserveFile)
	case size > 0 && have < size+wal.Bytes && !d.Full && d.Free > d.Floor+4*size+2*wal.Bytes:
		return dk.growReserve(have, size+wal.Bytes)
	}
	return nil
}

// growReserve allocates blocks or writes zeros, as a file with holes takes no space.
func (dk *Disk) growReserve(have, size int64) error {
	f, err := dk.Data.Fs.Open(reserveFile)
	if errors.Is(err, fs.ErrNotExist) {
		f, err = dk.Data.Fs.Create(reserveFile)
	}
	if err != nil {
		return err
	}
	if quick, ok := f.(interface{ Allocate(size int64) error }); ok && quick.Allocate(size) == nil {
		have = size
	}
	zeros := make([]byte, min(1<<20, size-have))
	for at := have; at < size && err == nil; at += int64(len(zeros)) {
		_, err = f.WriteAt(zeros[:min(int64(len(zeros)), size-at)], at)
	}
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return errors.Join(err, dk.Data.Fs.Remove(reserveFile))
	}
	return nil
}
