package atleader

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/internal/pacing/backoff"
)

func TestAwait(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		current       string
		answers, ends time.Duration
		answer, want  error
	}{
		"a slow leader":                {"a", 5000 * ms, 5000 * ms, nil, nil},
		"no leader is known":           {"", 5000 * ms, 5000 * ms, nil, nil},
		"a silent leader":              {"a", time.Hour, time.Minute, nil, context.DeadlineExceeded},
		"a deposed leader is silent":   {"b", time.Hour, 500 * ms, nil, ErrUnknownOutcome},
		"a deposed leader has done it": {"b", 400 * ms, 400 * ms, nil, nil},
		"a deposed leader refuses":     {"b", 400 * ms, 400 * ms, ErrNotLeader, ErrNotLeader},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			began := time.Now()
			err := Await(ctx, "a", NotTaken, func(context.Context) string { return c.current }, func(ctx context.Context) error {
				if !backoff.Sleep(ctx, c.answers) {
					return ctx.Err()
				}
				return c.answer
			})
			if took := time.Since(began); !errors.Is(err, c.want) || took != c.ends {
				t.Errorf("%s: %v after %v, want %v after %v", name, err, took, c.want, c.ends)
			}
		})
	}
}

func TestAwaitDoesNotWaitForTheOutcomeOfARead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		err := Await(t.Context(), "a", Unanswered, func(context.Context) string { return "b" }, func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		})
		if took := time.Since(began); !errors.Is(err, ErrUnknownOutcome) || took != 50*time.Millisecond {
			t.Errorf("%v after %v", err, took)
		}
	})
}

func TestRetryReportsTheLastRefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*minPause/2)
		defer cancel()
		attempts := 0
		err := Retry(ctx, func() (bool, error) { attempts++; return true, ErrNoPeer })
		if attempts != 3 || !errors.Is(err, ErrNoPeer) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%v after %d attempts", err, attempts)
		}
	})
}
