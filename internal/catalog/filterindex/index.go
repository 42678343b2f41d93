// Package filterindex finds the streams or consumers whose subject filters overlap a given filter, without a visit to
// the others. It uses no goroutine, disk, network or clock.
//
// An Index never changes. A new version shares all but a few nodes with the old one, so each state of the catalog can
// have its own, and any goroutine may read it.
package filterindex

import (
	"slices"
	"strings"
)

// Index has names by their subject filters. The zero value is empty.
type Index struct{ root node }

// node stands for the first tokens of some filters.
type node struct {
	next  *tree[node]     // by the token that follows
	names *tree[struct{}] // that have a filter which ends here
}

// Replace returns the index in which a name has the filters after in place of the filters before.
func (x Index) Replace(name string, before, after []string) Index {
	if slices.Equal(before, after) {
		return x
	}
	for _, f := range before {
		x.root = x.root.edit(f, func(names *tree[struct{}]) *tree[struct{}] { return names.without(name) })
	}
	for _, f := range after {
		x.root = x.root.edit(f, func(names *tree[struct{}]) *tree[struct{}] { return names.with(name, struct{}{}) })
	}
	return x
}

// edit returns n with changed names for a filter, of which n stands for the tokens before rest.
func (n node) edit(rest string, change func(*tree[struct{}]) *tree[struct{}]) node {
	token, rest, more := strings.Cut(rest, ".")
	child, _ := n.next.get(token)
	if more {
		child = child.edit(rest, change)
	} else {
		child.names = change(child.names)
	}
	if child == (node{}) {
		n.next = n.next.without(token)
	} else {
		n.next = n.next.with(token, child)
	}
	return n
}

// Overlapping returns the sorted names that have a filter which overlaps one of these, as wire.Overlap decides.
func (x Index) Overlapping(filters []string) []string {
	var s search
	for _, f := range filters {
		s.below(x.root, f)
	}
	slices.Sort(s.names)
	return slices.Compact(s.names)
}

// search collects the result of Overlapping.
type search struct {
	names   []string
	visited int // how many nodes it has looked at
}

// below adds the names under n whose remaining tokens overlap the filter rest.
func (s *search) below(n node, rest string) {
	token, rest, more := strings.Cut(rest, ".")
	visit := func(childToken string, child node) {
		s.visited++
		switch {
		case token == ">" || childToken == ">":
			s.all(child)
		case more:
			s.below(child, rest)
		default:
			child.names.each(s.add)
		}
	}
	if token == "*" || token == ">" {
		n.next.each(visit)
		return
	}
	for _, childToken := range [...]string{token, "*", ">"} {
		if child, found := n.next.get(childToken); found {
			visit(childToken, child)
		}
	}
}

// all adds the names at and under n.
func (s *search) all(n node) {
	n.names.each(s.add)
	n.next.each(func(_ string, child node) { s.all(child) })
}

func (s *search) add(name string, _ struct{}) { s.names = append(s.names, name) }
