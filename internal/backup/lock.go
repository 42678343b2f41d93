package backup

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
)

const lockName = "lock"

// lockTimes are how the lock is kept. Its holder writes it anew after each interval. Others take a lock that stays the same for abandoned.
var lockTimes = struct{ interval, abandoned time.Duration }{15 * time.Second, time.Minute}

// Lock keeps other commands from changing the store until release is called. If a command has ended without releasing the lock, Lock waits until
// that is certain, and calls waiting first. ctx ends when the lock is lost.
//
// Errors: ErrLocked; objects.ErrRefused if the store has no conditional writes, without which no lock holds.
func Lock(ctx context.Context, store objects.Store, waiting func(holder string)) (held context.Context, release func(), err error) {
	l := &lock{store: store, space: processSpace(), id: rand.Text()[:8]}
	if err := l.acquire(ctx, waiting); err != nil {
		return ctx, nil, err
	}
	held, lose := context.WithCancelCause(ctx)
	stop := make(chan struct{})
	var kept sync.WaitGroup
	kept.Go(func() { l.keep(held, lose, stop) })
	return held, func() {
		close(stop)
		kept.Wait()
		l.remove(ctx)
		lose(nil)
	}, nil
}

type lock struct {
	store  objects.Store
	space  string   // see processSpace
	id     string   // random
	claims []string // objects of takeOver
}

// processSpace names the processes whose ids this one can check: those of the same PID namespace since the same boot. A host name does not
// do that, because containers can share it. The result is empty if the system does not tell.
func processSpace() string {
	boot, err1 := os.ReadFile("/proc/sys/kernel/random/boot_id")
	namespace, err2 := os.Readlink("/proc/self/ns/pid")
	if err1 != nil || err2 != nil {
		return ""
	}
	return fmt.Sprintf("%.8x", sha256.Sum256(append(boot, namespace...)))
}

func (l *lock) content() []byte {
	host, _ := os.Hostname()
	return fmt.Appendf(nil, "process %d on %s (%s/%s), %s", os.Getpid(), host, l.space, l.id, time.Now().UTC().Format(time.RFC3339Nano))
}

// ended reports whether the process that wrote a lock has certainly ended.
func (l *lock) ended(content string) bool {
	var pid int
	_, err := fmt.Sscanf(content, "process %d on", &pid)
	return err == nil && l.space != "" && strings.Contains(content, " ("+l.space+"/") && errors.Is(syscall.Kill(pid, 0), syscall.ESRCH)
}

func (l *lock) acquire(ctx context.Context, waiting func(holder string)) error {
	var seen string
	var since time.Time
	for told, round := false, 0; ; {
		err := objects.PutNewBytes(ctx, l.store, lockName, l.content())
		if err == nil {
			return l.prove(ctx)
		}
		if !errors.Is(err, objects.ErrExists) {
			return err
		}
		b, err := objects.ReadAll(ctx, l.store, lockName, 1<<10)
		if errors.Is(err, objects.ErrNotFound) {
			continue
		}
		if err != nil {
			return err
		}
		if since.IsZero() {
			seen = string(b)
			since = time.Now()
		}
		switch {
		case string(b) != seen:
			return fmt.Errorf("%w: %s", ErrLocked, b)
		case round == 0 && l.ended(seen), time.Since(since) > lockTimes.abandoned:
			if err := l.takeOver(ctx, seen, round); err != nil {
				return err
			}
			round++
			since = time.Now()
			continue
		case !told:
			told = true
			waiting(seen)
		}
		if !backoff.Sleep(ctx, lockTimes.interval/10) {
			return context.Cause(ctx)
		}
	}
}

// takeOver deletes an abandoned lock, unless another command does. If both did, the second would delete the new lock of the first. So a command
// first creates an object whose name comes from the abandoned lock. If that command dies too, the next round has another name.
func (l *lock) takeOver(ctx context.Context, abandoned string, round int) error {
	claim := fmt.Sprintf("%s-%.8x-%d", lockName, sha256.Sum256([]byte(abandoned)), round)
	err := objects.PutNewBytes(ctx, l.store, claim, l.content())
	if errors.Is(err, objects.ErrExists) {
		return nil
	}
	if err != nil {
		return err
	}
	l.claims = append(l.claims, claim)
	return l.store.Delete(ctx, lockName)
}

// prove tries to create the lock a second time. Some services accept the condition of a write and ignore it.
func (l *lock) prove(ctx context.Context) error {
	err := objects.PutNewBytes(ctx, l.store, lockName, l.content())
	if errors.Is(err, objects.ErrExists) {
		return nil
	}
	l.remove(ctx)
	if err != nil {
		return err
	}
	return &objects.Error{Do: "lock " + l.store.String(), Kind: objects.ErrRefused,
		Why: "the repository ignores conditional writes (If-None-Match), so two commands could destroy each other's backups: use a service that has them, or a directory"}
}

// keep writes the lock anew until stop is closed. It gives the lock up before another command may take it for abandoned.
func (l *lock) keep(held context.Context, lose context.CancelCauseFunc, stop <-chan struct{}) {
	patience := lockTimes.abandoned - lockTimes.interval
	late := time.AfterFunc(patience, func() {
		lose(fmt.Errorf("%w, or may be: this one could not write its lock for %s", ErrLocked, patience))
	})
	defer late.Stop()
	tick := time.NewTicker(lockTimes.interval)
	defer tick.Stop()
	for {
		select {
		case <-stop:
			return
		case <-tick.C:
		}
		b, err := objects.ReadAll(held, l.store, lockName, 1<<10)
		if errors.Is(err, objects.ErrNotFound) || err == nil && holder(b) != holder(l.content()) {
			lose(fmt.Errorf("%w: it has taken the lock of this one, which had not written for too long", ErrLocked))
			return
		}
		if err == nil && objects.PutBytes(held, l.store, lockName, l.content()) == nil {
			late.Reset(patience)
		}
	}
}

// holder returns a lock without its time.
func holder(content []byte) string {
	name, _, _ := strings.Cut(string(content), ", ")
	return name
}

// remove deletes the lock, unless another command has taken it. If that fails, the next command waits until the lock is abandoned.
func (l *lock) remove(ctx context.Context) {
	ctx = context.WithoutCancel(ctx)
	if b, err := objects.ReadAll(ctx, l.store, lockName, 1<<10); err == nil && holder(b) == holder(l.content()) {
		_ = l.store.Delete(ctx, lockName)
	}
	for _, name := range l.claims {
		_ = l.store.Delete(ctx, name)
	}
}
