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
	// A node sends an issuer at most one request for each askEvery, and bursts of askBurst, whatever its clients send.
	askEvery = 5 * time.Second
	askBurst = 3
	// If a refresh has not brought the key that a token names, the node does not ask for that key again within
	// missingFor. Otherwise a client with an old token could use up the requests that a key rotation needs. The node
	// remembers up to maxMissing such keys.
	missingFor = 4 * askEvery
	maxMissing = 64
	// maxProblem is how many bytes of an error the node keeps. The issuer chooses part of its text.
	maxProblem = 500
)

// issuer keeps the keys of one issuer current.
type issuer struct {
	Config
	log    *zap.Logger
	known  atomic.Pointer[Known] // the keys in use
	wake   chan struct{}         // wakes run, because a token needs a key that the node does not have
	stored *Known                // what the Store has; after the start, only run uses it

	mu           sync.Mutex           // guards the fields below
	next         *round               // the next refresh, which has not begun yet
	problem      string               // the error of the last refresh; empty if it has succeeded
	failingSince time.Time            // when refreshes began to fail
	skew         time.Duration        // how far this node's clock is ahead of the issuer's
	missing      map[string]time.Time // when a refresh last lacked a key id or URL that a token has named
	skipped      []skippedKey         // the unusable keys of the last key set
}

// round is one refresh of the keys, for which several clients can wait.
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
		wake:   make(chan struct{}, 1),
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
	case last == nil: // nothing is stored
	case last.Source == known.Source: // the stored keys come from the source in the settings
		known = *last
		is.stored = last
	case strings.HasSuffix(last.Source, " "+c.Keys):
		// The URL has changed while the node was down. Keep the earlier URLs, because tokens may still name them.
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
	limiter := rate.NewLimiter(rate.Every(askEvery), askBurst)
	for limiter.Wait(ctx) == nil {
		current := is.beginRound()
		current.err = is.refresh(ctx, dial)
		// Another node may still reach the issuer, or may have read newer keys before the issuer went down.
		if current.err != nil && !is.KeysAreFile() {
			is.adopt(others(ctx, is.Prefix))
		}
		saveFailed := is.save(store) // before a client learns that its key is known
		close(current.done)
		pause := refreshEvery
		if current.err != nil || saveFailed {
			pause = askEvery
		}
		select {
		case <-is.wake:
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
}

// beginRound returns the round for which clients wait so far. It serves all their requests, so it clears wake.
func (is *issuer) beginRound() *round {
	is.mu.Lock()
	defer is.mu.Unlock()
	current := is.next
	is.next = &round{done: make(chan struct{})}
	select {
	case <-is.wake:
	default:
	}
	return current
}

// requestRefresh wakes run, and returns a round that begins after this call.
func (is *issuer) requestRefresh() *round {
	is.mu.Lock()
	defer is.mu.Unlock()
	select {
	case is.wake <- struct{}{}:
	default:
	}
	return is.next
}

// recentlyMissing reports whether a refresh within missingFor has not brought this key id or URL.
func (is *issuer) recentlyMissing(id string) bool {
	is.mu.Lock()
	defer is.mu.Unlock()
	return time.Since(is.missing[id]) < missingFor
}

// noteMissing records that a refresh has not brought this key id or URL. If the map is full, it starts a new one.
func (is *issuer) noteMissing(id string) {
	is.mu.Lock()
	defer is.mu.Unlock()
	if is.missing == nil || len(is.missing) >= maxMissing {
		is.missing = make(map[string]time.Time)
	}
	if id != "" { // a token without a key id may match any later key
		is.missing[id] = time.Now()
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

// refresh fetches the issuer's keys once, and puts them into use. After an error, the previous keys stay in use.
func (is *issuer) refresh(ctx context.Context, dial DialFunc) error {
	f, err := is.newFetcher(dial)
	if err != nil {
		is.noteRefresh(err, 0)
		return err
	}
	last := is.known.Load()
	fetched, err := f.fetch(ctx, *last)
	announced := ""
	if is.follows() && err == nil {
		announced = f.announcedURL(ctx)
	}
	fetched.Source = f.source()
	fetched.URLs = is.acceptedURLs(last.URLs, announced, f.URL)
	// Since changes only with the keys, because adopt compares it to find the node with the newest ones.
	if !equalJSON(last.Keys, fetched.Keys) {
		fetched.Since = time.Now().UTC()
	}
	if !equalJSON(last, &fetched) {
		is.known.Store(&fetched)
		is.log.Info("the keys of an issuer are in use", zap.String("url", is.url()), zap.Int("keys", len(fetched.Keys)))
	}
	// A refresh that fails because the node stops says nothing about the issuer.
	if ctx.Err() == nil {
		is.noteRefresh(err, f.skew)
	}
	return err
}

// adopt takes over the newest keys that another node has read from the same source. A node without them could lead a
// partition, and would refuse all its clients.
func (is *issuer) adopt(others []*Known) {
	for _, theirs := range others {
		mine := *is.known.Load()
		if theirs.Source == mine.Source && theirs.Since.After(mine.Since) && !equalJSON(theirs.Keys, mine.Keys) {
			mine.Keys = theirs.Keys
			mine.Since = theirs.Since
			mine.Endpoints = theirs.Endpoints
			is.known.Store(&mine)
			is.log.Info("the node uses the keys that another node has read from an issuer", zap.Int("keys", len(mine.Keys)))
		}
	}
}

func equalJSON(a, b any) bool {
	first, _ := json.Marshal(a) // parseKeys returns only keys that encode
	second, _ := json.Marshal(b)
	return bytes.Equal(first, second)
}

// save stores keys that have changed. It reports whether that has failed.
func (is *issuer) save(store Store) (failed bool) {
	known := is.known.Load()
	if len(known.Keys) == 0 || equalJSON(known, is.stored) {
		return false
	}
	if err := store.WriteKeys(is.Prefix, known); err != nil {
		is.log.Warn("the keys of an issuer cannot be stored, so the next start may need the issuer", zap.Error(err))
		return true
	}
	is.stored = known
	return false
}

// noteRefresh records the outcome of a refresh. It logs when refreshes begin to fail, and when they work again.
func (is *issuer) noteRefresh(err error, skew time.Duration) {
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
		is.failingSince = time.Now()
		is.log.Warn("the keys of an issuer cannot be refreshed: the node continues with those that it has",
			zap.Int("keys", len(is.known.Load().Keys)), zap.String("error", is.problem))
	}
}
