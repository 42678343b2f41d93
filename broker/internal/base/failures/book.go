// Package failures counts what fails in a node, for all protocols. The metric tidewire_failures_total and the findings
// of package diagnose both come from these counts. Only those of Book.Save outlive the process.
package failures

import (
	"cmp"
	"container/list"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// steps is how many time steps of counts an entry has.
	steps = int64(diagnose.FailureWindow / diagnose.FailureStep)
	// longRetention is how long a node remembers dropped and dead-lettered records, and failed nodes.
	longRetention = 24 * time.Hour

	maxCauses         = 256         // causes of each kind; a further one replaces the least recent one
	maxUserEntries    = 32          // entries for a user's refusals; further ones lose the client's name
	maxSubjectEntries = 16          // entries for a user's refusals that keep the subject; see keyLocked
	maxTextBytes      = 512         // bytes of a client's text that are shown
	logInterval       = time.Minute // between two log lines for one cause
)

// Book counts the recent failures of one node, by cause. The zero value is ready. Its methods are safe for concurrent
// use, and do not block.
type Book struct {
	// StreamOf returns the name of the stream that captures a subject or has done so, or "". It takes no lock.
	StreamOf func(subject string) string

	mu          sync.Mutex // its holder takes no other lock
	entries     map[diagnose.Cause]*entry
	kinds       map[string]*list.List // of *entry, the most recent first
	userEntries map[quotaKey]int      // the number of entries for refusals
	totals
}

// quotaKey is a key of Book.userEntries, which limits how many entries the refusals of one user can take. Refusals that
// name a stream, subject or consumer (named) have their own limit, apart from the others.
type quotaKey struct {
	user  string
	named bool
}

func quotaKeyOf(c *diagnose.Cause) quotaKey {
	return quotaKey{user: c.User, named: c.About != wire.About{Detail: c.About.Detail}}
}

// entry has the counts of one cause.
type entry struct {
	diagnose.Failure                // without Counts and Ago
	key              diagnose.Cause // its About lacks what may differ between the occurrences
	place            *list.Element  // in Book.kinds
	counts           [steps]uint64  // a ring, which ends at the step of last
	last, logged     time.Time
}

// stepOf numbers the steps by the wall clock, so that those of all nodes begin together. It is never below steps.
func stepOf(t time.Time) int64 { return max(t.UnixNano(), 0)/int64(diagnose.FailureStep) + steps }

// Add counts a failure, or f.Total of them. It copies the texts. It returns true once a minute for each cause, for a
// caller that wants to log it.
func (b *Book) Add(f diagnose.Failure) (log bool) {
	if f.Kind == diagnose.Refused && !isCounted(&f.Cause) {
		return false
	}
	count := max(f.Total, 1)
	f.Client = cut(f.Client, 2*maxTextBytes)
	f.Topic = cut(f.Topic, 2*maxTextBytes)
	f.Words = cut(f.Words, 2*maxTextBytes)
	f.About = withNames(f.About, func(name string) string { return cut(name, maxTextBytes) })
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	e := b.entryLocked(f.Cause, now)
	b.count(&f.Cause, count, now)
	if e == nil {
		return false
	}
	// Clear the ring's steps since the last occurrence, which still hold older counts.
	for step := max(stepOf(e.last), stepOf(now)-steps) + 1; step <= stepOf(now); step++ {
		e.counts[step%steps] = 0
	}
	e.counts[stepOf(now)%steps] += count
	e.Total += count
	e.Host = f.Host
	e.Session = f.Session
	e.last = now
	e.Stored = earliest(e.Stored, f.Stored)
	if f.Words != "" && f.Words != e.Words {
		e.Words = strings.Clone(f.Words)
		e.Filters = f.Filters
		e.Member = strings.Clone(cut(f.Member, 2*maxTextBytes))
	}
	if f.Words != "" {
		e.About.Detail = f.About.Detail
	}
	log = now.Sub(e.logged) >= logInterval
	if log {
		e.logged = now
	}
	return log
}

// keyLocked returns the part of a cause by which the book tells it from others. The more refusals a user has, the less
// detail the key keeps: first the subject, then only the stream, and then no name.
func (b *Book) keyLocked(c diagnose.Cause) diagnose.Cause {
	if c.Kind != diagnose.Refused {
		c.About = wire.About{}
		return c
	}
	// fits reports whether c, as it is at the call, has an entry already or may get one.
	fits := func(limit int) bool {
		return b.entries[c] != nil || b.userEntries[quotaKey{user: c.User, named: true}] < limit
	}
	c.About.Partition = 0
	c.About.HasPartition = false
	if fits(maxSubjectEntries) {
		return c
	}
	c.SomeSubjects = c.About.Subject != ""
	if c.About.Stream == "" && c.SomeSubjects && b.StreamOf != nil {
		c.About.Stream = b.StreamOf(c.About.Subject)
	}
	c.About.Subject = ""
	if !fits(maxUserEntries) {
		c.About = wire.About{Detail: c.About.Detail}
		c.SomeSubjects = false
	}
	return c
}

// entryLocked returns the entry that counts a cause, and makes it the most recent one. It returns nil if there is no
// room.
func (b *Book) entryLocked(c diagnose.Cause, now time.Time) *entry {
	if b.entries == nil {
		b.entries = make(map[diagnose.Cause]*entry)
		b.kinds = make(map[string]*list.List)
		b.userEntries = make(map[quotaKey]int)
	}
	c = b.keyLocked(c)
	e := b.entries[c]
	if e == nil && c.Kind == diagnose.Refused && b.userEntries[quotaKeyOf(&c)] >= maxUserEntries {
		// The user has too many entries. Count the refusal without the client's name and topic, so that one user cannot
		// displace the entries of all others.
		c.Client = ""
		c.Topic = ""
		e = b.entries[c]
	}
	if b.kinds[c.Kind] == nil {
		b.kinds[c.Kind] = list.New()
	}
	order := b.kinds[c.Kind]
	if e != nil {
		order.MoveToFront(e.place)
		return e
	}
	e = &entry{last: now}
	if order.Len() == maxCauses {
		oldest := order.Back().Value.(*entry)
		if c.Kind != diagnose.Refused && now.Sub(oldest.last) < time.Minute {
			return nil // evicting so recent an entry would let many failing queues displace each other
		}
		e.logged = oldest.logged // so a stream of new causes cannot fill the log
		b.removeLocked(oldest)
	}
	c.Client = strings.Clone(c.Client)
	c.Topic = strings.Clone(c.Topic)
	c.About = withNames(c.About, strings.Clone)
	e.Cause = c
	e.key = c
	e.place = order.PushFront(e)
	b.entries[c] = e
	if c.Kind == diagnose.Refused {
		b.userEntries[quotaKeyOf(&c)]++
	}
	return e
}

func (b *Book) removeLocked(e *entry) {
	delete(b.entries, e.key)
	b.kinds[e.Kind].Remove(e.place)
	if e.Kind == diagnose.Refused {
		of := quotaKeyOf(&e.key)
		b.userEntries[of]--
		if b.userEntries[of] == 0 {
			delete(b.userEntries, of)
		}
	}
}

// Forget drops the failures that somebody has dealt with, so that their findings end. The metrics keep them.
func (b *Book) Forget(match func(*diagnose.Cause) bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, e := range b.entries {
		if match(&e.Cause) {
			b.removeLocked(e)
		}
	}
}

// Unquote drops the error texts of workers for a stream, because they may quote its records.
func (b *Book) Unquote(stream uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, e := range b.entries {
		if e.Stream == stream && e.Filters != nil {
			e.Words = ""
		}
	}
}

// Recent returns the failures that findings are made of, the newest first. It forgets the older ones.
func (b *Book) Recent() []diagnose.Failure {
	all := b.snapshot()
	for i := range all {
		f := &all[i]
		f.Client = Shown(f.Client)
		f.Topic = Shown(f.Topic)
		f.Words = Shown(f.Words)
		f.Member = Shown(f.Member)
		f.About = withNames(f.About, Shown)
	}
	slices.SortFunc(all, func(a, b diagnose.Failure) int { return cmp.Compare(a.Ago, b.Ago) })
	return all
}

// snapshot returns copies of the entries that still count, with their Counts and Ago. It removes the others.
func (b *Book) snapshot() (all []diagnose.Failure) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	for _, e := range b.entries {
		f := e.Failure
		f.Ago = now.Sub(e.last)
		// Copy the ring to Counts, which is indexed by age in steps. The loop stops at the last occurrence, because the
		// ring's later steps still hold counts from the previous round.
		for age := steps - 1; age >= max(stepOf(now)-stepOf(e.last), 0); age-- {
			if count := e.counts[(stepOf(now)-age)%steps]; count > 0 {
				if f.Counts == nil {
					f.Counts = make([]uint64, age+1)
				}
				f.Counts[age] = count
			}
		}
		longLived := f.Kind == diagnose.Dropped || f.Kind == diagnose.DeadLettered || f.Kind == diagnose.PeerFailed
		stillRemembered := longLived && f.Ago < longRetention
		if f.Counts != nil || stillRemembered {
			all = append(all, f)
		} else {
			b.removeLocked(e)
		}
	}
	return all
}

// withNames returns a with change applied to each of its names.
func withNames(a wire.About, change func(string) string) wire.About {
	a.Stream = change(a.Stream)
	a.Subject = change(a.Subject)
	a.Consumer = change(a.Consumer)
	return a
}

func cut(text string, limit int) string { return text[:min(len(text), limit)] }

// Shown returns the start of a client's text as UTF-8, with tokens hidden. Add keeps more than this, so that a token at
// the end is complete and can be recognized.
func Shown(text string) string {
	return strings.ToValidUTF8(cut(creds.HideTokens(text), maxTextBytes), "")
}
