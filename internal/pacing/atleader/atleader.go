// Package atleader has the rule for a request that only the leader of a Raft group can answer: try again during an
// election, and stop waiting when another server leads.
package atleader

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/internal/pacing/backoff"
)

// The errors that decide whether a request may be sent again. Package raft exports and explains them.
var (
	ErrNotLeader      = errors.New("raft: this node does not lead the group")
	ErrNoPeer         = errors.New("raft: no such peer")
	ErrClosed         = errors.New("raft: closed")
	ErrUnknownOutcome = errors.New("raft: leadership was lost, so the outcome is unknown")
)

// NotTaken reports whether err proves that the leader did nothing. Any request may be sent again then.
func NotTaken(err error) bool {
	return errors.Is(err, ErrNotLeader) || errors.Is(err, ErrNoPeer) || errors.Is(err, ErrClosed)
}

// Unanswered reports whether err means that no leader has answered. An idempotent request may be sent again then.
func Unanswered(err error) bool { return NotTaken(err) || errors.Is(err, ErrUnknownOutcome) }

const (
	// The pause between two attempts is a tenth of the time since the first one, within these limits.
	minPause = 10 * time.Millisecond
	maxPause = 250 * time.Millisecond
	// firstLook is when Await first looks for a new leader. It then pauses as Retry does.
	firstLook = 50 * time.Millisecond
	// lastAnswer is how long the old leader has to answer once a new one is known. After a transfer it does answer, and
	// only that answer tells the outcome.
	lastAnswer = 450 * time.Millisecond
)

// Retry calls attempt until it returns false, and returns the last error. If ctx ends first, it adds the error of ctx.
func Retry(ctx context.Context, attempt func() (again bool, err error)) error {
	began := time.Now()
	for {
		again, err := attempt()
		if !again {
			return err
		}
		if !backoff.Sleep(ctx, pause(began)) {
			return fmt.Errorf("%w: %w", ctx.Err(), err)
		}
	}
}

func pause(began time.Time) time.Duration { return min(max(time.Since(began)/10, minPause), maxPause) }

// Await calls ask, which sends a request to leader. If current names another leader meanwhile, Await cancels ask and
// returns ErrUnknownOutcome. current runs on another goroutine, and returns "" if it knows no leader. again is
// NotTaken or Unanswered, and tells whether the caller needs the outcome.
func Await[S ~string](
	ctx context.Context, leader S, again func(error) bool, current func(context.Context) S, ask func(context.Context) error,
) error {
	asking, cancel := context.WithCancel(ctx)
	watched := make(chan struct{})
	// The watcher cancels ask once another server leads. It starts from a timer, so a quick answer needs no goroutine.
	watch := time.AfterFunc(firstLook, func() {
		defer close(watched)
		defer cancel()
		began := time.Now()
		for asking.Err() == nil {
			if now := current(asking); now != "" && now != leader {
				break
			}
			backoff.Sleep(asking, max(pause(began), firstLook))
		}
		// The caller cannot repeat a request with an unknown outcome. So give the old leader time to answer.
		if !again(ErrUnknownOutcome) {
			backoff.Sleep(asking, lastAnswer)
		}
	})
	defer func() {
		cancel()
		// If the watcher has started, wait for it, so that current is not called after Await returns.
		if !watch.Stop() {
			<-watched
		}
	}()
	err := ask(asking)
	// The watcher has cancelled the request, and not the caller. The old leader may have carried it out.
	if errors.Is(err, context.Canceled) && asking.Err() != nil && ctx.Err() == nil {
		return ErrUnknownOutcome
	}
	return err
}

// Successor returns what Await's current should return when one server was asked about several groups. leaders holds
// the present leader of each group. The server's answer stays useful while it leads any group, or a leader is unknown.
func Successor[K comparable, S ~string](asked S, leaders map[K]S) (next S) {
	for _, leader := range leaders {
		next = leader
		if leader == asked || leader == "" {
			break
		}
	}
	return next
}
