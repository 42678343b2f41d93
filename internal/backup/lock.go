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

const (
	// lockName is the name of the object that locks a repository.
	lockName = "lock"
	// maxLockBytes limits how much of that object is read.
	maxLockBytes = 1 << 10
)

// lockTimes make the lock a lease. Its holder rewrites it after each interval. Other commands consider the lock
// abandoned if it has not changed for the time abandoned.
var lockTimes = struct{ interval, abandoned time.Duration }{interval: 15 * time.Second, abandoned: time.Minute}

// Lock keeps other commands from changing the store until release is called. If another command may have ended
// without releasing the lock, Lock calls waiting, and waits until the lock counts as abandoned. The context held
// ends if the lock is lost.
//
// Errors: ErrLocked; objects.ErrRefused if the store has no conditional writes, without which no lock holds.
func Lock(
	ctx context.Context, store objects.Store, waiting func(holder string),
) (held context.Context, release func(), err error) {
	l := &lock{store: store, space: processSpace(), id: rand.Text()[:8]}
	if err := l.acquire(ctx, waiting); err != nil {
		return ctx, nil, err
	}
	held, lose := context.WithCancelCause(ctx)
	stop := make(chan struct{})
	var kept sync.WaitGroup
	kept.Go(func() { l.renew(held, lose, stop) })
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
	claims []string // the names of the objects that takeOver has created
}

// processSpace returns an id of this PID namespace in this boot of the machine. Two processes with the same id can
// check whether the other one still runs. A host name is not enough, because containers can share it. The result is
// empty if the system does not provide the information.
func processSpace() string {
	boot, err1 := os.ReadFile("/proc/sys/kernel/random/boot_id")
	namespace, err2 := os.Readlink("/proc/self/ns/pid")
	if err1 != nil || err2 != nil {
		return ""
	}
	return fmt.Sprintf("%.8x", sha256.Sum256(append(boot, namespace...)))
}

// content returns the text of the lock object: who holds it, and the current time.
func (l *lock) content() []byte {
	host, _ := os.Hostname()
	return fmt.Appendf(nil, "process %d on %s (%s/%s), %s",
		os.Getpid(), host, l.space, l.id, time.Now().UTC().Format(time.RFC3339Nano))
}

// holderHasEnded reports whether the process that wrote a lock with this content has certainly ended.
func (l *lock) holderHasEnded(content string) bool {
	var pid int
	_, err := fmt.Sscanf(content, "process %d on", &pid)
	canCheck := err == nil && l.space != "" && strings.Contains(content, " ("+l.space+"/")
	return canCheck && errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) // signal 0 only tests for the process
}

// acquire creates the lock object. If one exists, it watches it: a lock that changes has a live holder, and one
// that stays the same is taken over.
func (l *lock) acquire(ctx context.Context, waiting func(holder string)) error {
	var seen string     // the content of the other command's lock
	var since time.Time // when it was first seen, or the last takeover began
	notified := false
	round := 0
	for {
		err := objects.PutNewBytes(ctx, l.store, lockName, l.content())
		if err == nil {
			return l.checkConditionalWrites(ctx)
		}
		if !errors.Is(err, objects.ErrExists) {
			return err
		}
		b, err := objects.ReadAll(ctx, l.store, lockName, maxLockBytes)
		// The holder has released the lock since the failed write, so try again at once.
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
			// The holder has renewed the lock, or another command has taken it. Either way, a live command holds it.
			return fmt.Errorf("%w: %s", ErrLocked, b)
		case round == 0 && l.holderHasEnded(seen), time.Since(since) > lockTimes.abandoned:
			// A dead holder allows the first takeover at once. If another command has the claim, the next round must
			// wait for the full time: starting it at once would let both commands delete the lock.
			if err := l.takeOver(ctx, seen, round); err != nil {
				return err
			}
			round++
			since = time.Now()
			continue
		case !notified:
			notified = true
			waiting(seen)
		}
		if !backoff.Sleep(ctx, lockTimes.interval/10) {
			return context.Cause(ctx)
		}
	}
}

// takeOver deletes an abandoned lock, unless another command is doing so. If both deleted it, the second would
// delete the new lock of the first. So a command must first create a claim: an object whose name is derived from
// the abandoned lock. If the command with the claim dies too, the next round uses another name.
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

// checkConditionalWrites tries to create the lock a second time, which must fail. Some services accept the
// condition of a write and ignore it.
func (l *lock) checkConditionalWrites(ctx context.Context) error {
	err := objects.PutNewBytes(ctx, l.store, lockName, l.content())
	if errors.Is(err, objects.ErrExists) {
		return nil
	}
	l.remove(ctx)
	if err != nil {
		return err
	}
	return &objects.Error{
		Do:   "lock " + l.store.String(),
		Kind: objects.ErrRefused,
		Why: "the repository ignores conditional writes (If-None-Match), " +
			"so two commands could destroy each other's backups: use a service that has them, or a directory",
	}
}

// renew rewrites the lock at each interval, until stop is closed. It calls lose if another command has taken the
// lock, or if the writes fail for so long that one soon could.
func (l *lock) renew(held context.Context, lose context.CancelCauseFunc, stop <-chan struct{}) {
	// Give the lock up one interval before other commands may take it, so that two holders never overlap.
	timeout := lockTimes.abandoned - lockTimes.interval
	expiry := time.AfterFunc(timeout, func() {
		lose(fmt.Errorf("%w, or may be: this one could not write its lock for %s", ErrLocked, timeout))
	})
	defer expiry.Stop()
	tick := time.NewTicker(lockTimes.interval)
	defer tick.Stop()
	for {
		select {
		case <-stop:
			return
		case <-tick.C:
		}
		b, err := objects.ReadAll(held, l.store, lockName, maxLockBytes)
		hasOtherHolder := err == nil && holder(b) != holder(l.content())
		if errors.Is(err, objects.ErrNotFound) || hasOtherHolder {
			lose(fmt.Errorf("%w: it has taken the lock of this one, which had not written for too long", ErrLocked))
			return
		}
		if err == nil && objects.PutBytes(held, l.store, lockName, l.content()) == nil {
			expiry.Reset(timeout)
		}
	}
}

// holder returns the part of a lock's content that names its holder, without the time.
func holder(content []byte) string {
	name, _, _ := strings.Cut(string(content), ", ")
	return name
}

// remove deletes the lock, unless another command has taken it. If that fails, the next command waits until the
// lock is abandoned.
func (l *lock) remove(ctx context.Context) {
	ctx = context.WithoutCancel(ctx)
	b, err := objects.ReadAll(ctx, l.store, lockName, maxLockBytes)
	if err == nil && holder(b) == holder(l.content()) {
		_ = l.store.Delete(ctx, lockName)
	}
	for _, name := range l.claims {
		_ = l.store.Delete(ctx, name)
	}
}
