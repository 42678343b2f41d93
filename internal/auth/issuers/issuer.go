package issuers

import (
	"bytes"
	"context"
	"encoding/json"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"golang.org/x/time/rate"

	"github.com/tidewire/tidewire/internal/auth/creds"
)

const (
	// refreshEvery bounds how long a key stays valid after the issuer has withdrawn it.
	refreshEvery = time.Minute
	// A node asks an issuer at most once in askEvery, after a burst, whatever its clients send.
	askEvery = 5 * time.Second
	askBurst = 3
	// A node does not ask for the same unknown key again within lackingFor. So a client with an old token leaves most
	// requests for a rotation. The node remembers mostLacking such keys.
	lackingFor  = 4 * askEvery
	mostLacking = 64
	// maxProblem is how many bytes of an error the node keeps. The issuer chooses part of its text.
	maxProblem = 500
)

// issuer keeps the keys of one issuer current.
type issuer struct {
	Config
	log    *zap.Logger
	known  atomic.Pointer[Known]
	wanted chan struct{} // has an item if a token has needed a key that is not known
	stored *Known        // what the Store has; belongs to run

	mu      sync.Mutex // guards the fields below
	next    *round     // begins later
	problem string     // of the last refresh
	failed  time.Time  // when refreshes began to fail
	skew    time.Duration
	lacking map[string]time.Time // when the issuer last had no key with this id, or had not this URL
	skipped []skippedKey         // of the last key set
}

// round is one refresh.
type round struct {
	done chan struct{}
	err  error // set before done is closed
}

// await reports whether the round succeeds before ctx ends.
func (r *round) await(ctx context.Context) bool {
	select {
	case <-r.done:
		return r.err == nil
	case <-ctx.Done():
		return false
	}
}

// newIssuer checks the files in the settings, and loads the last good keys.
func newIssuer(c Config, store Store, log *zap.Logger) (*issuer, error) {
	is := &issuer{
		Config: c.withDefaults(),
		log:    log.With(zap.String("issuer", c.Prefix)),
		wanted: make(chan struct{}, 1),
		next:   &round{done: make(chan struct{})},
	}
	f, err := is.newFetcher(nil)
	if err != nil {
		return nil, err
	}
	known := Known{Source: f.source()}
	last, err := store.ReadKeys(c.Prefix)
	switch {
	case err != nil:
		is.log.Warn("the stored keys of an issuer cannot be used, so its tokens have to wait until it answers",
			zap.Error(err))
	case last == nil:
	case last.Source == known.Source:
		known = *last
		is.stored = last
	case strings.HasSuffix(last.Source, " "+c.Keys): // the URL has changed while the node was down
		known.URLs = last.URLs
	}
	known.URLs = is.acceptedURLs(known.URLs, f.URL)
	if c.KeysAreFile() {
		known.Keys, err = f.keys(context.Background(), c.Keys)
		if err != nil {
			return nil, err
		}
	}
	is.known.Store(&known)
	return is, nil
}

// run refreshes the keys until ctx ends.
func (is *issuer) run(ctx context.Context, store Store, dial DialFunc, others Others) {
	for asks := rate.NewLimiter(rate.Every(askEvery), askBurst); asks.Wait(ctx) == nil; {
		is.mu.Lock()
		this := is.next
		is.next = &round{done: make(chan struct{})}
		select {
		case <-is.wanted:
		default:
		}
		is.mu.Unlock()

		this.err = is.refresh(ctx, dial)
		if this.err != nil && !is.KeysAreFile() {
			is.adopt(others(ctx, is.Prefix))
		}
		unstored := is.save(store) // before a client learns that its key is known
		close(this.done)
		pause := refreshEvery
		if this.err != nil || unstored {
			pause = askEvery
		}
		select {
		case <-is.wanted:
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
}

// ask returns a round that begins after this call.
func (is *issuer) ask() *round {
	is.mu.Lock()
	defer is.mu.Unlock()
	select {
	case is.wanted <- struct{}{}:
	default:
	}
	return is.next
}

// lacks reports whether the issuer has just answered without a key of this id.
func (is *issuer) lacks(id string) bool {
	is.mu.Lock()
	defer is.mu.Unlock()
	return time.Since(is.lacking[id]) < lackingFor
}

func (is *issuer) noteLacking(id string) {
	is.mu.Lock()
	defer is.mu.Unlock()
	if is.lacking == nil || len(is.lacking) >= mostLacking {
		is.lacking = make(map[string]time.Time)
	}
	if id != "" { // otherwise the next key may be any
		is.lacking[id] = time.Now()
	}
}

// noteSkipped records the unusable keys of a key set, and logs the new ones.
func (is *issuer) noteSkipped(skipped []skippedKey) {
	is.mu.Lock()
	defer is.mu.Unlock()
	for _, key := range skipped {
		if slices.Contains(is.skipped, key) {
			continue
		}
		level := zap.WarnLevel
		if key.forEncryption {
			level = zap.InfoLevel
		}
		is.log.Log(level, "a key of an issuer is skipped", zap.String("kid", key.id), zap.String("reason", key.why))
	}
	is.skipped = skipped
}

// whySkipped returns why the issuer's key with this id is unusable, or "" if it has no such key.
func (is *issuer) whySkipped(id string) string {
	is.mu.Lock()
	defer is.mu.Unlock()
	if at := slices.IndexFunc(is.skipped, func(key skippedKey) bool { return key.id == id }); at >= 0 && id != "" {
		return is.skipped[at].why
	}
	return ""
}

func (is *issuer) refresh(ctx context.Context, dial DialFunc) error {
	f, err := is.newFetcher(dial)
	if err != nil {
		is.note(err, 0)
		return err
	}
	last := is.known.Load()
	now, err := f.fetch(ctx, *last)
	announced := ""
	if is.follows() && err == nil {
		announced = f.announcedURL(ctx)
	}
	now.Source = f.source()
	now.URLs = is.acceptedURLs(last.URLs, announced, f.URL)
	if !same(last.Keys, now.Keys) {
		now.Since = time.Now().UTC()
	}
	if !same(last, &now) {
		is.known.Store(&now)
		is.log.Info("the keys of an issuer are in use", zap.String("url", is.url()), zap.Int("keys", len(now.Keys)))
	}
	if ctx.Err() == nil {
		is.note(err, f.skew)
	}
	return err
}

// adopt takes over the newest keys that another node has read from the same source. A node without them could lead a
// partition, and would refuse all its clients.
func (is *issuer) adopt(others []*Known) {
	for _, theirs := range others {
		mine := *is.known.Load()
		if theirs.Source == mine.Source && theirs.Since.After(mine.Since) && !same(theirs.Keys, mine.Keys) {
			mine.Keys = theirs.Keys
			mine.Since = theirs.Since
			mine.Endpoints = theirs.Endpoints
			is.known.Store(&mine)
			is.log.Info("the node uses the keys that another node has read from an issuer", zap.Int("keys", len(mine.Keys)))
		}
	}
}

func same(a, b any) bool {
	first, _ := json.Marshal(a) // parseKeys returns only keys that encode
	second, _ := json.Marshal(b)
	return bytes.Equal(first, second)
}

// save stores keys that have changed. It reports whether that has failed.
func (is *issuer) save(store Store) (failed bool) {
	now := is.known.Load()
	if len(now.Keys) == 0 || same(now, is.stored) {
		return false
	}
	if err := store.WriteKeys(is.Prefix, now); err != nil {
		is.log.Warn("the keys of an issuer cannot be stored, so the next start may need the issuer", zap.Error(err))
		return true
	}
	is.stored = now
	return false
}

// note records the outcome of a refresh, and logs a change.
func (is *issuer) note(err error, skew time.Duration) {
	is.mu.Lock()
	defer is.mu.Unlock()
	wasFailing := is.problem != ""
	if err == nil {
		if wasFailing {
			is.log.Info("an issuer answers again")
		}
		is.problem = ""
		is.skew = skew
		return
	}
	text := creds.HideTokens(err.Error())
	is.problem = strings.ToValidUTF8(text[:min(len(text), maxProblem)], "")
	if !wasFailing {
		is.failed = time.Now()
		is.log.Warn("the keys of an issuer cannot be refreshed: the node continues with those that it has",
			zap.Int("keys", len(is.known.Load().Keys)), zap.String("error", is.problem))
	}
}
