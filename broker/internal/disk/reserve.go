package disk

import (
	"errors"
	"io/fs"

	"go.uber.org/zap"
)

// The reserve is a file that takes a little of the disk. It is for the case that another program fills the disk. Then operators delete
// streams to get space back, and for that the node has to write an entry of the catalog and a manifest. The node removes the reserve when
// less than the size of the reserve is free, and makes it again when there is plenty. The content of the file means nothing.
const (
	reserveFile  = "reserve"
	reserveBytes = 8 << 20
)

// keepReserve removes or makes the reserve, depending on the free space. Only one goroutine at a time may call it.
func (dk *Disk) keepReserve() error {
	d := dk.State()
	size := min(reserveBytes, d.Floor/2) // a small disk has a small reserve
	have, err := dk.Data.Fs.Size(reserveFile)
	if errors.Is(err, fs.ErrNotExist) {
		have, err = 0, nil
	}
	switch {
	case err != nil:
		return err
	case have > 0 && d.Free < have:
		dk.Log.Warn("the disk is full: the node removes the reserve, so that streams can be deleted", zap.Int64("bytes", have), zap.Int64("free", d.Free))
		return dk.Data.Fs.Remove(reserveFile)
	case have < size && !d.Full && d.Free > d.Floor+4*size:
		return dk.makeReserve(size)
	}
	return nil
}

// makeReserve writes zeros, as a file with holes takes no space. It first removes a file that a kill or a power cut has left unfinished.
func (dk *Disk) makeReserve(size int64) error {
	if err := dk.Data.Fs.Remove(reserveFile); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, err := dk.Data.Fs.Create(reserveFile)
	if err != nil {
		return err
	}
	zeros := make([]byte, 1<<20)
	for at := int64(0); at < size && err == nil; at += int64(len(zeros)) {
		_, err = f.WriteAt(zeros[:min(int64(len(zeros)), size-at)], at)
	}
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return errors.Join(err, dk.Data.Fs.Remove(reserveFile))
	}
	return nil
}
