package nats

import (
	"bytes"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
)

// router knows the subscriptions of this node's clients, and those that other nodes have announced.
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
			l.next[strings.Clone(token)] = below // the level may outlive this filter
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

// find appends the subscriptions that want a message to found.
func (r *router) find(m *message, found []*subscription) []*subscription {
	if !literal(m.subject) {
		return found
	}
	r.mu.RLock()
	found = r.root.match(m.subject, found)
	r.mu.RUnlock()
	return slices.DeleteFunc(found, func(s *subscription) bool { return !s.wants(m) })
}
