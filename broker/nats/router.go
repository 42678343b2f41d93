package nats

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
)

// router knows who subscribes to what on this node.
type router struct {
	mu   sync.RWMutex
	root level
}

// subscription is one SUB of a client.
type subscription struct {
	conn   *conn
	sid    string
	filter string
	queue  string // name of its group; empty: none
	max    atomic.Int64
	got    atomic.Int64            // messages that were delivered
	begins atomic.Pointer[[]begin] // for records of streams; replaced as a whole
}

// level is a place in the tree of filters: the tokens on the way to it are the beginning of a filter.
type level struct {
	next map[string]*level // by token; "*" is one of them
	here []*subscription   // their filter ends here
	rest []*subscription   // their filter goes on with ">" and ends there
}

func (l *level) empty() bool { return len(l.next) == 0 && len(l.here) == 0 && len(l.rest) == 0 }

func (r *router) add(s *subscription) {
	r.mu.Lock()
	defer r.mu.Unlock()
	l := &r.root
	for token := range strings.SplitSeq(s.filter, ".") {
		if token == ">" {
			l.rest = append(l.rest, s)
			return
		}
		if l.next == nil {
			l.next = make(map[string]*level)
		}
		below := l.next[token]
		if below == nil {
			below = new(level)
			l.next[token] = below
		}
		l = below
	}
	l.here = append(l.here, s)
}

func (r *router) remove(s *subscription) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.root.remove(s, s.filter)
}

func (l *level) remove(s *subscription, filter string) {
	is := func(other *subscription) bool { return other == s }
	token, rest, more := strings.Cut(filter, ".")
	if token == ">" {
		l.rest = slices.DeleteFunc(l.rest, is)
		return
	}
	below := l.next[token]
	if below == nil {
		return
	}
	if more {
		below.remove(s, rest)
	} else {
		below.here = slices.DeleteFunc(below.here, is)
	}
	if below.empty() {
		delete(l.next, token)
	}
}

// match appends the subscriptions to a subject to found.
func (l *level) match(subject []byte, found []*subscription) []*subscription {
	found = append(found, l.rest...)
	token, rest, more := bytes.Cut(subject, []byte("."))
	for _, below := range [2]*level{l.next[string(token)], l.next["*"]} {
		switch {
		case below == nil:
		case more:
			found = below.match(rest, found)
		default:
			found = append(found, below.here...)
		}
	}
	return found
}

// literal reports whether messages can have the subject: it has no wildcard and no empty token.
func literal[S ~string | ~[]byte](subject S) bool {
	start := 0
	for i := 0; i <= len(subject); i++ {
		if i < len(subject) && subject[i] != '.' {
			continue
		}
		if i == start || i == start+1 && (subject[start] == '*' || subject[start] == '>') {
			return false
		}
		start = i + 1
	}
	return true
}

// validFilter reports whether a client may subscribe to the filter.
func validFilter(filter string) bool {
	last := false
	for token := range strings.SplitSeq(filter, ".") {
		if token == "" || last {
			return false
		}
		last = token == ">"
	}
	return true
}

// recipients is room for the result of match.
var recipients = sync.Pool{New: func() any { return new([]*subscription) }}

// message is a message on its way to subscribers. Nobody keeps its bytes.
type message struct {
	subject, reply []byte
	head, data     []byte

	shown []byte // the subject that clients see, if it is another one
	taker *conn  // has got it last

	from   *tail // for a record of a stream
	offset uint64
}

// name is the subject that clients see.
func (m *message) name() []byte {
	if m.shown != nil {
		return m.shown
	}
	return m.subject
}

// wants reports whether the subscription existed when the message came.
func (s *subscription) wants(m *message) bool {
	if all := s.begins.Load(); m.from != nil && all != nil {
		for _, b := range *all {
			if b.tail == m.from {
				return m.offset >= b.offset
			}
		}
	}
	return true
}

// listens reports whether anybody subscribes to the subject of the message.
func (r *router) listens(m *message) bool {
	room := recipients.Get().(*[]*subscription)
	r.mu.RLock()
	found := r.root.match(m.subject, (*room)[:0])
	r.mu.RUnlock()
	heard := slices.ContainsFunc(found, func(s *subscription) bool { return s.wants(m) })
	clear(found)
	*room = found[:0]
	recipients.Put(room)
	return heard
}

// deliver gives a message to every subscriber, and to one member of each group. It leaves out the client without, which may be nil. It returns
// whether anybody got the message.
func (r *router) deliver(m *message, without *conn) bool {
	if !literal(m.subject) {
		return false
	}
	room := recipients.Get().(*[]*subscription)
	r.mu.RLock()
	found := r.root.match(m.subject, (*room)[:0])
	r.mu.RUnlock()
	heard, grouped := false, 0
	for _, s := range found {
		switch {
		case s.conn == without || !s.wants(m):
		case s.queue == "":
			heard = s.deliver(m) || heard
		default:
			found[grouped] = s
			grouped++
		}
	}
	for groups := found[:grouped]; len(groups) > 0; {
		members := 1 // they come first
		for i := 1; i < len(groups); i++ {
			if groups[i].queue == groups[0].queue {
				groups[i], groups[members] = groups[members], groups[i]
				members++
			}
		}
		first := rand.IntN(members)
		for i := range members { // another member takes its place if it is just leaving
			if groups[(first+i)%members].deliver(m) {
				heard = true
				break
			}
		}
		groups = groups[members:]
	}
	clear(found)
	*room = found[:0]
	recipients.Put(room)
	return heard
}

// deliver gives the message to the client, unless the subscription has ended.
func (s *subscription) deliver(m *message) bool {
	got, most := s.got.Add(1), s.max.Load()
	if most > 0 && got > most {
		return false
	}
	if most > 0 && got == most {
		defer s.conn.unsubscribe(s)
	}
	m.taker = s.conn
	return s.conn.message(s.sid, m)
}
