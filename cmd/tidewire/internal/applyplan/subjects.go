package applyplan

import (
	"slices"
	"strings"
)

// subjectTree is a trie of the streams' subject filters, with one level for each token. It finds the streams whose
// filters overlap a given filter, as wire.Overlap defines it. A search builds the nodes that it visits, so all
// calls of add must come before the first search.
type subjectTree struct {
	ends   []string // streams with a filter that ends at this node
	longer []suffix // the filters that have more tokens

	children map[string]*subjectTree // the filters in longer, grouped by their next token; nil until split
	merged   *subjectTree            // all children in one, so that a search for * need not visit each
}

// suffix is the rest of a stream's filter.
type suffix struct{ stream, tokens string }

func (t *subjectTree) add(stream string, filters ...string) {
	for _, f := range filters {
		if f == "" {
			t.ends = append(t.ends, stream)
		} else {
			t.longer = append(t.longer, suffix{stream: stream, tokens: f})
		}
	}
}

// streams returns the sorted names of the streams that overlap one of the filters.
func (t *subjectTree) streams(filters ...string) (names []string) {
	for _, f := range filters {
		t.search(f, func(stream string) bool {
			names = append(names, stream)
			return false
		})
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// overlaps reports whether a stream overlaps the filter.
func (t *subjectTree) overlaps(filter string) bool {
	return t.search(filter, func(string) bool { return true })
}

// search calls stop with the stream of each filter that overlaps filter, until stop returns true. It reports
// whether stop has returned true.
func (t *subjectTree) search(filter string, stop func(stream string) bool) bool {
	switch {
	case t == nil:
		return false
	case filter == "":
		return slices.ContainsFunc(t.ends, stop)
	case filter == ">":
		return slices.ContainsFunc(t.longer, func(s suffix) bool { return stop(s.stream) })
	case t.children == nil:
		t.split()
	}
	// A stream's filter that ends in > at this level overlaps every remaining filter.
	if t.children[">"].search("", stop) {
		return true
	}
	token, rest, _ := strings.Cut(filter, ".")
	if token == "*" {
		return t.merged.search(rest, stop)
	}
	// A literal token overlaps the same token and the wildcard *.
	return t.children[token].search(rest, stop) || t.children["*"].search(rest, stop)
}

// split builds the next level.
func (t *subjectTree) split() {
	t.children = map[string]*subjectTree{}
	t.merged = new(subjectTree)
	for _, s := range t.longer {
		token, rest, _ := strings.Cut(s.tokens, ".")
		if t.children[token] == nil {
			t.children[token] = new(subjectTree)
		}
		t.children[token].add(s.stream, rest)
		t.merged.add(s.stream, rest)
	}
}
