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

// level is a node of the tree. The tokens on the path from the root to it are a prefix of one or more filters.
type level[T comparable] struct {
	next     map[string]*level[T] // by token; "*" is one of them
	exact    []T                  // subscriptions whose filter is exactly this prefix
	wildcard []T                  // subscriptions whose filter is this prefix followed by ">"
}

func (l *level[T]) empty() bool { return len(l.next) == 0 && len(l.exact) == 0 && len(l.wildcard) == 0 }

// Add adds a subscription with a valid filter.
func (t *Tree[T]) Add(filter string, s T) {
	t.mu.Lock()
	defer t.mu.Unlock()
	l := &t.root
	for token := range strings.SplitSeq(filter, ".") {
		if token == ">" {
			l.wildcard = append(l.wildcard, s)
			return
		}
		if l.next == nil {
			l.next = make(map[string]*level[T])
		}
		child := l.next[token]
		if child == nil {
			child = new(level[T])
			l.next[strings.Clone(token)] = child // the level may outlive this filter
		}
		l = child
	}
	l.exact = append(l.exact, s)
}

// Remove removes a subscription, if the tree has it with this filter.
func (t *Tree[T]) Remove(filter string, s T) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.root.remove(s, filter)
}

func (l *level[T]) remove(s T, filter string) {
	isRemoved := func(other T) bool { return other == s }
	token, rest, more := strings.Cut(filter, ".")
	if token == ">" {
		l.wildcard = slices.DeleteFunc(l.wildcard, isRemoved)
		return
	}
	child := l.next[token]
	if child == nil {
		return
	}
	if more {
		child.remove(s, rest)
	} else {
		child.exact = slices.DeleteFunc(child.exact, isRemoved)
	}
	if child.empty() {
		delete(l.next, token)
	}
}

// Match appends to found the subscriptions whose filters match the subject, which must have no wildcards.
func (t *Tree[T]) Match(subject []byte, found []T) []T {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.root.match(subject, found)
}

// match appends to found the subscriptions at and below l that match the remaining tokens of a subject.
func (l *level[T]) match(subject []byte, found []T) []T {
	found = append(found, l.wildcard...)
	token, rest, more := bytes.Cut(subject, []byte("."))
	for _, child := range [2]*level[T]{l.next[string(token)], l.next["*"]} {
		switch {
		case child == nil:
		case more:
			found = child.match(rest, found)
		default:
			found = append(found, child.exact...)
		}
	}
	return found
}
