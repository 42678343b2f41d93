package backup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/tidewire/tidewire/objects"
)

const lockName = "lock"

// ended reports whether the holder of a lock was a process of this machine that has ended.
func ended(lock, host string) bool {
	var pid int
	if _, err := fmt.Sscanf(lock, "process %d on "+strings.ReplaceAll(host, "%", "%%")+",", &pid); err != nil {
		return false
	}
	return pid == os.Getpid() || errors.Is(syscall.Kill(pid, 0), syscall.ESRCH)
}

// lockTimes are how the lock is kept. Its holder writes it anew after each interval. Others take a lock that stays the same for abandoned.
var lockTimes = struct{ interval, abandoned time.Duration }{15 * time.Second, time.Minute}

// Lock keeps other commands from changing the store until release is called. If a command has ended without releasing the lock, Lock waits until
// that is certain, and calls waiting first. ctx ends when the lock is lost. Error: ErrLocked.
func Lock(ctx context.Context, store objects.Store, waiting func(holder string)) (held context.Context, release func(), err error) {
	host, _ := os.Hostname()
	me := fmt.Sprintf("process %d on %s", os.Getpid(), host)
	content := func() []byte { return fmt.Appendf(nil, "%s, %s", me, time.Now().UTC().Format(time.RFC3339Nano)) }
	mine := content()
	var seen string
	var since time.Time
	for {
		err := objects.PutNewBytes(ctx, store, lockName, mine)
		if err == nil {
			break
		}
		if !errors.Is(err, objects.ErrExists) {
			return ctx, nil, err
		}
		b, err := objects.ReadAll(ctx, store, lockName, 1<<10)
		if errors.Is(err, objects.ErrNotFound) {
			continue
		}
		if err != nil {
			return ctx, nil, err
		}
		switch now := string(b); {
		case ended(now, host):
			if err := store.Delete(ctx, lockName); err != nil {
				return ctx, nil, err
			}
			continue
		case seen == "":
			seen, since = now, time.Now()
			waiting(now)
		case now != seen:
			return ctx, nil, fmt.Errorf("%w: %s", ErrLocked, now)
		case time.Since(since) > lockTimes.abandoned:
			if err := store.Delete(ctx, lockName); err != nil {
				return ctx, nil, err
			}
			continue
		}
		select {
		case <-time.After(lockTimes.interval / 10):
		case <-ctx.Done():
			return ctx, nil, context.Cause(ctx)
		}
	}
	held, lose := context.WithCancelCause(ctx)
	stop := make(chan struct{})
	var kept sync.WaitGroup
	kept.Go(func() {
		tick := time.NewTicker(lockTimes.interval)
		defer tick.Stop()
		for {
			select {
			case <-stop:
				return
			case <-tick.C:
			}
			b, err := objects.ReadAll(held, store, lockName, 1<<10)
			if errors.Is(err, objects.ErrNotFound) || err == nil && string(b) != string(mine) {
				lose(fmt.Errorf("%w: it has taken the lock of this one, which had not written for too long", ErrLocked))
				return
			}
			if next := content(); err == nil && objects.PutBytes(held, store, lockName, next) == nil {
				mine = next
			}
		}
	})
	return held, func() {
		close(stop)
		kept.Wait()
		if context.Cause(held) == nil || ctx.Err() != nil {
			_ = store.Delete(context.WithoutCancel(ctx), lockName) // if this fails, the next command waits until the lock is abandoned
		}
		lose(nil)
	}, nil
}
