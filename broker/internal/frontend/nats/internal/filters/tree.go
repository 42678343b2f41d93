// Package filters finds the subscriptions whose filters match a subject.
package filters

import (
	"bytes"
	"slices"
	"strings"
	"sync"
)

// Tree has subscriptions of type T. The zero value is empty. Its methods are safe for concurrent use.
type Tree[T comparable] struct {
	mu   sync.RWMutex
	root level[T]
}

// level is a place in the tree of filters: the tokens on the way to it are the beginning of a filter.
type level[T comparable] struct {
	next map[string]*level[T] // by token; "*" is one of them
	here []T                  // their filter ends here
	rest []T                  // their filter goes on with ">" and ends there
}

func (l *level[T]) empty() bool { return len(l.next) == 0 && len(l.here) == 0 && len(l.rest) == 0 }

// Add adds a subscription with a valid filter.
func (t *Tree[T]) Add(filter string, s T) {
	t.mu.Lock()
	defer t.mu.Unlock()
	l := &t.root
	for token := range strings.SplitSeq(filter, ".") {
		if token == ">" {
			l.rest = append(l.rest, s)
			return
		}
		if l.next == nil {
			l.next = make(map[string]*level[T])
		}
		below := l.next[token]
		if below == nil {
			below = new(level[T])
			l.next[strings.Clone(token)] = below // the level may outlive this filter
		}
		l = below
	}
	l.here = append(l.here, s)
}

// Remove removes a subscription, if the tree has it with this filter.
func (t *Tree[T]) Remove(filter string, s T) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.root.remove(s, filter)
}

func (l *level[T]) remove(s T, filter string) {
	is := func(other T) bool { return other == s }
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

// Match appends the subscriptions to a subject without wildcards to found.
func (t *Tree[T]) Match(subject []byte, found []T) []T {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.root.match(subject, found)
}

// match appends the subscriptions to a subject to found.
func (l *level[T]) match(subject []byte, found []T) []T {
	found = append(found, l.rest...)
	token, rest, more := bytes.Cut(subject, []byte("."))
	for _, below := range [2]*level[T]{l.next[string(token)], l.next["*"]} {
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
