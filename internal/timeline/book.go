package timeline

import (
	"crypto/rand"
	"fmt"
	"slices"
	"sync"
	"time"
)

// MostOfKind is how many events of each kind a node keeps. Each kind has its own limit, so a storm of one pushes out no
// other.
const MostOfKind = 200

// farAhead is how far in the future the time of an event must be to count as wrong.
const farAhead = time.Hour

// Book is a node's bounded store of events. It has the events that the node knows, its own and those of other nodes.
// The zero value is ready. Its methods are safe for concurrent use, and never wait for long.
//
// Adding is idempotent and its order does not matter, so nodes that pass on all they have end up with the same events.
type Book struct {
	mu     sync.Mutex
	run    string           // a random name of this book, so that no other book gives the same ids and cursors
	count  uint64           // of the events that were added
	byKind map[Kind][]entry // the oldest first
}

type entry struct {
	Event
	number uint64 // Book.count after it was added
}

// Cursor is a reader's position in a book. The zero value is the beginning of any book. So is a cursor from another
// book, such as that of the same node before a restart.
type Cursor struct {
	Run   string `json:"run,omitempty"`
	Count uint64 `json:"count,omitempty"`
}

func (b *Book) initLocked() {
	if b.byKind == nil {
		b.run = rand.Text()[:10]
		b.byKind = make(map[Kind][]entry)
	}
}

// Add adds events, except those that the book already has, and those of an unknown kind. An event without an ID gets a
// new one, and an event without a time gets the current time.
func (b *Book) Add(events ...Event) {
	now := time.Now()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.initLocked()
	for _, e := range events {
		if _, known := kinds[e.Kind]; !known {
			continue
		}
		if e.ID == "" {
			e.ID = fmt.Sprintf("%s-%08d", b.run, b.count)
		}
		if e.Time.IsZero() {
			e.Time = now
		}
		b.addLocked(e.bounded(), now)
	}
}

// repeatsWithin is for how long AddUnlessRepeated leaves out an event like an earlier one.
const repeatsWithin = 5 * time.Minute

// AddUnlessRepeated adds an event, unless a recent one has its kind, name and user.
func (b *Book) AddUnlessRepeated(e Event) {
	b.mu.Lock()
	repeats := slices.ContainsFunc(b.byKind[e.Kind], func(old entry) bool {
		return old.Name == e.Name && old.User == e.User && time.Since(old.Time).Abs() < repeatsWithin
	})
	b.mu.Unlock()
	if !repeats {
		b.Add(e)
	}
}

// addLocked inserts an event in the order of time, unless the book has it. If its kind then has too many events, it
// drops one, which may be the new event.
func (b *Book) addLocked(e Event, now time.Time) {
	all := b.byKind[e.Kind]
	at, has := slices.BinarySearchFunc(all, e, func(old entry, e Event) int { return byTime(old.Event, e) })
	if has {
		return
	}
	all = slices.Insert(all, at, entry{Event: e, number: b.count + 1})
	kept := true
	if len(all) > MostOfKind {
		// Drop the oldest event, unless the newest is far in the future. Events from a wrong clock would otherwise push
		// out all that are added later.
		drop := 0
		if last := len(all) - 1; all[last].Time.Sub(now) > farAhead {
			drop = last
		}
		all = slices.Delete(all, drop, drop+1)
		kept = drop != at
	}
	b.byKind[e.Kind] = all
	// If the new event was the one to drop, the book is unchanged, so the cursors must not advance.
	if kept {
		b.count++
	}
}

// Since returns the events that were added after a cursor, the oldest first, and the cursor after them.
func (b *Book) Since(c Cursor) (events []Event, next Cursor) {
	b.mu.Lock()
	b.initLocked()
	next = Cursor{Run: b.run, Count: b.count}
	if c.Run != b.run {
		c.Count = 0
	}
	if c != next {
		for _, all := range b.byKind {
			for i := range all {
				if all[i].number > c.Count {
					events = append(events, all[i].Event)
				}
			}
		}
	}
	b.mu.Unlock()
	slices.SortFunc(events, byTime)
	return events, next
}

// sameWithin is how far apart the reports of several nodes about one event can be.
const sameWithin = 30 * time.Second

// Read returns the events for display, the oldest first. If several nodes have reported the same event, such as a lost
// connection, it merges their reports into one.
func (b *Book) Read() (out []Event) {
	type subject struct {
		kind   Kind
		node   uint64
		client Client
	}
	all, _ := b.Since(Cursor{})
	first := make(map[subject]int) // the index in out of the report into which later ones are merged
	for _, e := range all {
		key := subject{e.Kind, e.Node, e.Client}
		i, has := first[key]
		if has && out[i].seenAgainIn(&e) {
			out[i].join(&e)
			continue
		}
		first[key] = len(out)
		out = append(out, e)
	}
	return out
}

// seenAgainIn reports whether a later report about the same subject is another node's view of e.
func (e *Event) seenAgainIn(later *Event) bool {
	fromOtherNode := len(later.SeenBy) > 0 && !slices.Contains(e.SeenBy, later.SeenBy[0])
	return fromOtherNode && later.Time.Sub(e.Time) <= sameWithin
}

// join adds the report of another node.
func (e *Event) join(other *Event) {
	e.SeenBy = slices.Sorted(slices.Values(slices.Concat(e.SeenBy, other.SeenBy)))
	e.Streams = slices.Clip(e.Streams)
	e.Publishes = e.Publishes || other.Publishes
	e.Reads = e.Reads || other.Reads
	for _, st := range other.Streams {
		if !e.HasStream(st.ID) {
			e.Streams = append(e.Streams, st)
		}
	}
}
