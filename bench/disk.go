package bench

import (
	"fmt"
	"os"
	"time"
)

// Disk is the cost of one small durable write to a disk, without a broker.
type Disk struct {
	Dir     string   `json:"dir" doc:"directory where the disk was measured"`
	Bytes   int      `json:"write_bytes" doc:"bytes in each write"`
	Latency *Latency `json:"latency" doc:"time of a write and its fdatasync"`
}

const (
	diskFile = 4 << 20
	diskRuns = 2000
	diskTime = 2 * time.Second
)

// MeasureDisk repeatedly writes size bytes (at most 4 MiB) to a file in dir and syncs them with fdatasync. It
// overwrites blocks that the file already has, as a node does with its segments. It takes at most two seconds and
// removes the file.
func MeasureDisk(dir string, size int) (_ *Disk, err error) {
	f, err := os.CreateTemp(dir, ".tidewire-bench-*")
	if err != nil {
		return nil, err
	}
	defer os.Remove(f.Name())
	defer f.Close()
	if _, err := f.Write(make([]byte, diskFile)); err != nil {
		return nil, err
	}
	if err := datasync(f); err != nil {
		return nil, fmt.Errorf("sync %s: %w", f.Name(), err)
	}
	const seed, redundant = 1, false
	b := newValues(size, seed, redundant).next()
	h := NewHistogram()
	began := time.Now()
	for i := 0; i < diskRuns && time.Since(began) < diskTime; i++ {
		start := time.Now()
		if _, err := f.WriteAt(b, int64(i%(diskFile/size)*size)); err != nil {
			return nil, err
		}
		if err := datasync(f); err != nil {
			return nil, fmt.Errorf("sync %s: %w", f.Name(), err)
		}
		h.Record(time.Since(start))
	}
	return &Disk{Dir: dir, Bytes: size, Latency: h.Latency()}, nil
}
