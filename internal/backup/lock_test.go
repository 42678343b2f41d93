package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/internal/testing/s3test"
)

func quickLocks(t *testing.T) {
	before := lockTimes
	lockTimes.interval, lockTimes.abandoned = 10*time.Millisecond, 50*time.Millisecond
	t.Cleanup(func() { lockTimes = before })
}

// busy is a store whose lock another command writes anew all the time.
type busy struct {
	objects.Store
	writes int
}

func (b *busy) Get(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	b.writes++
	if err := objects.PutBytes(ctx, b.Store, lockName, fmt.Appendf(nil, "process 1 on another machine, %d", b.writes)); err != nil {
		return nil, err
	}
	return b.Store.Get(ctx, name, offset, length)
}

// TestLock lets only one command at a time change a store, and takes over the lock of one that has died.
func TestLock(t *testing.T) {
	quickLocks(t)
	store, _ := directory(t)
	if err := objects.PutBytes(t.Context(), store, lockName, []byte("process 1 on another machine, long ago")); err != nil {
		t.Fatal(err)
	}
	if _, _, err := Lock(t.Context(), &busy{Store: store}, func(string) {}); !errors.Is(err, ErrLocked) {
		t.Fatal(err)
	}
	waited := 0
	for range 2 { // the second time, the lock is free
		_, release, err := Lock(t.Context(), store, func(string) { waited++ })
		if err != nil {
			t.Fatal(err)
		}
		release()
	}
	if waited != 1 {
		t.Errorf("the lock was in use %d times", waited)
	}
}

// waits reports whether Lock waits for the holder of a lock, instead of taking it at once.
func waits(t *testing.T, store objects.Store) bool {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	_, release, err := Lock(ctx, store, func(string) { cancel() })
	if err == nil {
		release()
	} else if !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	return err != nil
}

// TestLockBetweenContainers: the id of a process says nothing in another container, even if that has the same host name.
func TestLockBetweenContainers(t *testing.T) {
	host, _ := os.Hostname()
	const unused = 1 << 30 // above the highest id of a process
	for _, c := range []struct {
		pid   int
		space string
		waits bool
	}{
		{os.Getpid(), "another", true},
		{unused, "another", true},
		{os.Getpid(), processSpace(), true},
		{unused, processSpace(), runtime.GOOS != "linux"},
	} {
		store, _ := directory(t)
		text := fmt.Sprintf("process %d on %s (%s/ID), today", c.pid, host, c.space)
		if err := objects.PutBytes(t.Context(), store, lockName, []byte(text)); err != nil {
			t.Fatal(err)
		}
		if got := waits(t, store); got != c.waits {
			t.Errorf("%s: Lock waits: %t", text, got)
		}
	}
	store, _ := directory(t)
	if err := objects.PutBytes(t.Context(), store, lockName, fmt.Appendf(nil, "process %d on %s, as older versions write it", os.Getpid(), host)); err != nil {
		t.Fatal(err)
	}
	if !waits(t, store) {
		t.Error("Lock takes the lock of an older version")
	}
}

// TestTakeOverOnce: two commands find the same lock abandoned. The slower one must leave the new lock of the other alone.
func TestTakeOverOnce(t *testing.T) {
	store, _ := directory(t)
	fast, slow := &lock{store: store, id: "fast"}, &lock{store: store, id: "slow"}
	err := errors.Join(objects.PutBytes(t.Context(), store, lockName, []byte("abandoned")), fast.takeOver(t.Context(), "abandoned", 0),
		fast.acquire(t.Context(), nil), slow.takeOver(t.Context(), "abandoned", 0))
	if err != nil {
		t.Fatal(err)
	}
	if !waits(t, store) {
		t.Error("the lock is gone")
	}
	fast.remove(t.Context())
	for o, err := range store.List(t.Context(), "", "") {
		t.Errorf("%s is left: %v", o.Name, err)
	}
}

// TestLockEndsWithoutStore: a command that cannot write its lock stops before another one takes the lock.
func TestLockEndsWithoutStore(t *testing.T) {
	quickLocks(t)
	server := s3test.New(t)
	var broken atomic.Bool
	server.SetFault(func(w http.ResponseWriter, _ *http.Request) bool {
		return broken.Load() && s3test.Answer(w, http.StatusForbidden, "AccessDenied")
	})
	held, release, err := Lock(t.Context(), must[objects.Store](t)(objects.Open(server.URL)), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer release()
	broken.Store(true)
	if <-held.Done(); !errors.Is(context.Cause(held), ErrLocked) {
		t.Error(context.Cause(held))
	}
}

// TestLockNeedsConditionalWrites refuses a service that ignores If-None-Match, and leaves nothing there.
func TestLockNeedsConditionalWrites(t *testing.T) {
	server := s3test.New(t)
	server.SetFault(func(_ http.ResponseWriter, r *http.Request) bool {
		r.Header.Del("If-None-Match")
		return false
	})
	store := must[objects.Store](t)(objects.Open(server.URL))
	if _, _, err := Lock(t.Context(), store, nil); !errors.Is(err, objects.ErrRefused) || !strings.Contains(err.Error(), "conditional writes") {
		t.Fatal(err)
	}
	for o, err := range store.List(t.Context(), "", "") {
		t.Errorf("%s is left: %v", o.Name, err)
	}
}
