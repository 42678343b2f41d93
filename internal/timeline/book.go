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

// Book has the events that a node knows, its own and those of other nodes. The zero value is ready. Its methods are safe
// for concurrent use, and never wait for long.
//
// Adding is idempotent and its order does not matter, so nodes that pass on all they have end up with the same events.
type Book struct {
	mu     sync.Mutex
	run    string           // random, so that no other book gives the same ids and cursors
	count  uint64           // of the events that were added
	byKind map[Kind][]entry // the oldest first
}

type entry struct {
	Event
	number uint64 // Book.count after it was added
}

// Cursor says how much of a book a reader has got. The zero value is the beginning of any book.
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

// Add adds events, unless the book has them or does not know their kind. It gives an event without an ID a new one, and
// one without a time the present.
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

func (b *Book) addLocked(e Event, now time.Time) {
	all := b.byKind[e.Kind]
	at, has := slices.BinarySearchFunc(all, e, func(old entry, e Event) int { return byTime(old.Event, e) })
	if has {
		return
	}
	all = slices.Insert(all, at, entry{Event: e, number: b.count + 1})
	if len(all) > MostOfKind {
		drop := 0
		// Or the events of a wrong clock would push out all later ones.
		if last := len(all) - 1; all[last].Time.Sub(now) > farAhead {
			drop = last
		}
		all = slices.Delete(all, drop, drop+1)
		if drop == at {
			b.byKind[e.Kind] = all
			return
		}
	}
	b.byKind[e.Kind] = all
	b.count++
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

// Read returns the events for people, the oldest first. It joins the reports of several nodes about one event.
func (b *Book) Read() (out []Event) {
	type subject struct {
		kind   Kind
		node   uint64
		client Client
	}
	all, _ := b.Since(Cursor{})
	first := make(map[subject]int) // in out
	for _, e := range all {
		key := subject{e.Kind, e.Node, e.Client}
		i, has := first[key]
		if len(e.SeenBy) > 0 && has && e.Time.Sub(out[i].Time) <= sameWithin && !slices.Contains(out[i].SeenBy, e.SeenBy[0]) {
			out[i].join(&e)
			continue
		}
		first[key] = len(out)
		out = append(out, e)
	}
	return out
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
