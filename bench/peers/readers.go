package main

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/tidewire/tidewire/internal/pacing/backoff"
)

// readers are consumers that read a stream from its first record at a limited rate, while something else is measured.
type readers struct {
	cancel  context.CancelFunc
	running sync.WaitGroup
	began   time.Time
	count   int
	bytes   atomic.Int64
	failed  atomic.Pointer[error]
}

// startReaders starts the readers of spec and returns when each has received a record.
func startReaders(ctx context.Context, system System, address string, spec Spec) (*readers, error) {
	ctx, cancel := context.WithCancel(ctx)
	r := &readers{cancel: cancel, count: spec.Readers}
	arrived := make(chan struct{}, spec.Readers)
	for range spec.Readers {
		r.running.Go(func() {
			limit := rateLimit{rate: spec.ReadRate}
			first := sync.OnceFunc(func() { arrived <- struct{}{} })
			err := system.Read(ctx, address, spec, func(bytes int) {
				first()
				r.bytes.Add(int64(bytes))
				limit.wait(ctx, bytes)
			})
			if err != nil && ctx.Err() == nil {
				r.failed.CompareAndSwap(nil, &err)
				first()
			}
		})
	}
	for range spec.Readers {
		select {
		case <-arrived:
		case <-ctx.Done():
			return nil, errors.Join(ctx.Err(), r.err())
		}
	}
	r.began = time.Now()
	r.bytes.Store(0)
	return r, r.err()
}

// stop stops the readers and returns how many bytes of values a second each of them has read.
func (r *readers) stop() (each float64, err error) {
	took := time.Since(r.began)
	bytes := r.bytes.Load()
	r.cancel()
	r.running.Wait()
	if r.count > 0 {
		each = float64(bytes) / took.Seconds() / float64(r.count)
	}
	return each, r.err()
}

func (r *readers) err() error {
	if err := r.failed.Load(); err != nil {
		return *err
	}
	return nil
}

// rateLimit limits reading to rate bytes a second.
type rateLimit struct {
	rate  float64
	began time.Time
	bytes float64
}

// wait counts bytes that were read, and sleeps if they are ahead of the rate.
func (p *rateLimit) wait(ctx context.Context, bytes int) {
	if p.began.IsZero() {
		p.began = time.Now()
	}
	p.bytes += float64(bytes)
	const step = 128 << 10 // look at the clock only once for this many bytes
	if int64(p.bytes)/step == int64(p.bytes-float64(bytes))/step {
		return
	}
	if early := time.Duration(p.bytes/p.rate*1e9) - time.Since(p.began); early > time.Millisecond {
		backoff.Sleep(ctx, early)
	}
}

// diskUsage returns how many bytes the files below dir occupy on the disk.
func diskUsage(dir string) (sum int64, err error) {
	err = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil // the server has removed a segment in the meantime
		}
		if err != nil {
			return err
		}
		info, err := d.Info()
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		if st, ok := info.Sys().(*syscall.Stat_t); ok {
			sum += st.Blocks * 512
		}
		return nil
	})
	return sum, err
}
