package bearer

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/pacing/backoff"
)

const (
	// askTimeout limits one call of the source.
	askTimeout = 20 * time.Second
	// maxCalls limits the calls that a source can keep running by ignoring its context.
	maxCalls = 4
	// longestPoll is the wait before a source is asked again that has returned the same token.
	// oauth2.ReuseTokenSource has a new token only in the last ten seconds of the old one.
	longestPoll = 2 * time.Second
	// The wait after a failure or a refusal doubles from firstRetry to maxRetry.
	firstRetry = 100 * time.Millisecond
	maxRetry   = 30 * time.Second
	// unknownLifetime is assumed if neither the token nor the clock tells the lifetime.
	unknownLifetime = time.Minute
)

// Keeper holds the current token, and asks the source for the next one. All callers share one call of the source. It
// asks only while somebody calls Get or waits in Next. It is safe for concurrent use.
//
// The schedule does not depend on a correct clock. The lifetime of a JWT is exp - iat. If the token is known to be new,
// the keeper asks again after half of that. Otherwise, and while the source returns the same token, it asks every two
// seconds: such a source has a cache or reads a file, so asking is cheap.
type Keeper struct {
	source Source      // nil: the token is fixed
	failed func(error) // see New
	ctx    context.Context
	cancel context.CancelFunc
	calls  chan struct{}  // has an element for each running call of the source
	asks   sync.WaitGroup // the goroutines that run ask

	mu       sync.Mutex
	token    Token
	lifetime time.Duration // of the token; unknownLifetime if that is not known
	expires  time.Time     // of the token, by this clock; zero if that is not known
	refused  bool          // a node has refused the token
	refusals int           // how many tokens in a row were refused before this one
	err      error         // of the last call
	failures int           // how many calls in a row have failed
	lastCall time.Time     // when the last call ended
	tokenAt  time.Time     // when the source last returned a token
	due      time.Time     // when to ask again
	caches   bool          // the source has returned the same token twice
	asking   bool          // ask is running
	changed  chan struct{} // closed and replaced when a call ends or due moves
}

// Fixed returns a keeper that always has this token.
func Fixed(t Token) *Keeper { return &Keeper{token: t} }

// New returns a keeper that asks source. It calls failed, unless that is nil, when the source begins to fail after it
// has given a token.
func New(source Source, failed func(error)) *Keeper {
	k := &Keeper{source: source, failed: failed, calls: make(chan struct{}, maxCalls), changed: make(chan struct{})}
	k.ctx, k.cancel = context.WithCancel(context.Background())
	return k
}

// Renews reports whether the keeper can get another token. k may be nil.
func (k *Keeper) Renews() bool { return k != nil && k.source != nil }

// Close ends the context of a running call of the source. It does not wait for a source that ignores that. k may be nil.
func (k *Keeper) Close() {
	if k.Renews() {
		k.mu.Lock()
		k.cancel()
		k.mu.Unlock()
		k.asks.Wait()
	}
}

// Get returns the token for a new connection or call. It waits for the source only if it has no token that may work.
// If k is nil, it returns the zero Token.
func (k *Keeper) Get(ctx context.Context) (Token, error) {
	if k == nil {
		return Token{}, nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.source == nil {
		return k.token, nil
	}
	k.askIfDueLocked()
	// A doubtful token was refused, or is in the last fifth of its lifetime. It may work, but a new one is worth a
	// wait.
	unusable := k.token.Text == "" || k.expiresWithinLocked(0)
	doubtful := k.refused || k.expiresWithinLocked(k.lifetime/5)
	mustWait := unusable || (doubtful && k.err == nil) // a failing source must not hold up a token that may still work
	if mustWait {
		for k.asking {
			if err := k.waitLocked(ctx, nil); err != nil {
				return Token{}, fmt.Errorf("the token source has not answered: %w", err)
			}
		}
	}
	switch {
	case unusable && k.err != nil:
		return Token{}, k.err
	case k.token.Text == "":
		// The source has neither failed nor given a token. So the keeper was closed before it asked.
		return Token{}, context.Cause(k.ctx)
	}
	return k.token, nil
}

// Next waits until the keeper has a token other than old. It fails only if ctx ends. The keeper must have a source.
func (k *Keeper) Next(ctx context.Context, old Token) (Token, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.askIfDueLocked() // also if a newer token is there already: a node may have refused that one too
	for k.token.Text == old.Text {
		var due <-chan time.Time
		k.askIfDueLocked()
		// The end of a running call wakes this loop. Without a call, a timer must wake it when the next one is due.
		if !k.asking && k.ctx.Err() == nil {
			due = time.After(time.Until(k.due))
		}
		if err := k.waitLocked(ctx, due); err != nil {
			return Token{}, err
		}
	}
	return k.token, nil
}

// Refused tells the keeper that a node does not accept a token, so that it asks the source early. It returns the
// error of the source if that is failing.
func (k *Keeper) Refused(t Token) error {
	if !k.Renews() {
		return nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	// Only the first refusal of the current token counts, because many connections may report the same one. The pause
	// grows with each refused token, so that a node which refuses them all does not flood the source.
	if t.Text == k.token.Text && !k.refused {
		k.refused = true
		if early := k.lastCall.Add(retryPause(k.refusals)); early.Before(k.due) {
			k.due = early
			k.signalLocked()
		}
	}
	return k.err
}

func (k *Keeper) expiresWithinLocked(d time.Duration) bool {
	return !k.expires.IsZero() && reached(k.expires.Add(-d))
}

// waitLocked releases the lock until something has changed or the timer fires.
func (k *Keeper) waitLocked(ctx context.Context, timer <-chan time.Time) error {
	changed := k.changed
	k.mu.Unlock()
	defer k.mu.Lock()
	select {
	case <-changed:
	case <-timer:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	return nil
}

func (k *Keeper) signalLocked() {
	close(k.changed)
	k.changed = make(chan struct{})
}

func (k *Keeper) askIfDueLocked() {
	if !k.asking && reached(k.due) && k.ctx.Err() == nil {
		k.asking = true
		k.asks.Go(k.ask)
	}
}

// ask calls the source once, stores the result, and schedules the next call.
func (k *Keeper) ask() {
	t, err := k.call()
	k.mu.Lock()
	now := time.Now()
	beginsToFail := err != nil && k.err == nil && k.token.Text != ""
	k.asking = false
	k.lastCall = now
	k.err = err
	switch {
	case err != nil:
		// Back off, but by at most a thirtieth of the lifetime or one poll. So there are many attempts before the token
		// expires.
		k.due = now.Add(min(retryPause(k.failures+1), max(k.lifetime/30, k.pollLocked())))
		k.failures++
	case t.Text == k.token.Text:
		// The source has a cache or reads a file. Poll until it has the next token.
		k.due = now.Add(k.pollLocked())
		k.tokenAt = now
		k.failures = 0
		k.caches = true
	default:
		k.takeLocked(t, now)
	}
	k.signalLocked()
	k.mu.Unlock()
	if beginsToFail && k.failed != nil && k.ctx.Err() == nil {
		k.failed(err)
	}
}

// takeLocked makes t the current token. It estimates when the token expires by this clock, and schedules the next call.
func (k *Keeper) takeLocked(t Token, now time.Time) {
	if k.refused {
		k.refusals++
	} else {
		k.refusals = 0
	}
	previousTokenAt := k.tokenAt
	k.token = t
	k.refused = false
	k.tokenAt = now
	k.failures = 0
	k.lifetime = unknownLifetime
	k.expires = time.Time{}
	// The token does not say when it expires, so only polling finds its successor.
	if t.expires.IsZero() {
		k.due = now.Add(longestPoll)
		return
	}
	left := t.expires.Sub(now)
	switch {
	// exp - iat comes from the issuer's clock alone. Use this machine's clock only if the token lacks a valid iat.
	case !t.issued.IsZero() && t.expires.After(t.issued):
		k.lifetime = t.expires.Sub(t.issued)
	case left > 0:
		k.lifetime = left
	}
	// The token is new if the source had another one a moment ago, or if the clock agrees with that. The first token may
	// have any age, which a wrong clock can hide.
	recent := k.lifetime / 5
	isNew := !previousTokenAt.IsZero() && (now.Sub(previousTokenAt) <= recent || now.Sub(t.issued).Abs() <= recent)
	if isNew {
		k.due = now.Add(k.lifetime / 2)
		k.expires = now.Add(k.lifetime)
		// A source with a cache may have held the token for a while. Ask earlier if the clock suggests that.
		early := left * 3 / 4
		if k.caches && early > 0 && early < k.lifetime/2 {
			k.due = now.Add(max(early, k.pollLocked()))
		}
		return
	}
	// The token's age is unknown, so poll for its successor, and take the expiry from this clock if that is plausible.
	if left <= 0 || left > k.lifetime { // the clock is wrong, or the node will say that the token has expired
		left = k.lifetime
	}
	k.due = now.Add(k.pollLocked())
	k.expires = now.Add(left)
}

// pollLocked returns the wait before the source is asked whether it has a new token by now.
func (k *Keeper) pollLocked() time.Duration {
	if k.lifetime == 0 {
		return longestPoll
	}
	return min(max(k.lifetime/20, firstRetry), longestPoll)
}

var errSilent = fmt.Errorf("the token source has not answered within %v", askTimeout)

// call asks the source. It returns after askTimeout even if the source does not.
func (k *Keeper) call() (Token, error) {
	ctx, cancel := context.WithTimeoutCause(k.ctx, askTimeout, errSilent)
	defer cancel()
	select {
	case k.calls <- struct{}{}:
	case <-ctx.Done():
		return Token{}, context.Cause(ctx)
	}
	var text string
	done := make(chan error, 1)
	go func() {
		var err error
		text, err = k.source(ctx)
		<-k.calls
		done <- err
	}()
	select {
	case err := <-done:
		if err != nil {
			return Token{}, redactedError{err}
		}
		return Parse(text)
	case <-ctx.Done():
		return Token{}, context.Cause(ctx)
	}
}

// retryPause returns the wait after n failures in a row.
func retryPause(n int) time.Duration {
	if n == 0 {
		return 0
	}
	return backoff.Doubled(firstRetry, maxRetry, n-1)
}

// reached reports whether t has come by the monotonic clock or by the wall clock. The first stops while a laptop sleeps.
func reached(t time.Time) bool {
	now := time.Now()
	return !now.Before(t) || !now.Round(0).Before(t.Round(0))
}
