package client

import (
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// A stream can lose a subject, and keeps its records of that subject. Nodes report only the subjects that a stream
// captures at present, and a node that lags reports older ones. So the client only adds to what it knows of a stream:
//
//   - If it publishes to a stream that has lost the subject, the node says so. The client then forgets the stream, and
//     looks again where each waiting record belongs, as it does after a stream was deleted.
//   - If a node names a stream for a filter, the client reads that stream, also if it knows no subject of it that the
//     filter matches.

// withFilters returns the union of the filters in known and more. It does not change known.
func withFilters(known, more []string) []string {
	if slices.Equal(known, more) {
		return known
	}
	for _, f := range more {
		if !slices.Contains(known, f) {
			known = append(slices.Clip(known), f)
		}
	}
	return known
}

// mayMatch reports whether the stream can have records that filter matches. The caller holds topology.mu.
func (st *stream) mayMatch(filter string) bool {
	return slices.Contains(st.namedFor, filter) || slices.ContainsFunc(st.filters, func(f string) bool {
		return wire.Overlap(f, filter)
	})
}

// learnNamed remembers which streams a node has returned for the filter of the request m, so that the client reads them
// even if it knows no matching subject of theirs. top is the node's answer, or nil.
func (t *topology) learnNamed(m wire.Metadata, top *wire.Topology) {
	if m.Select != wire.SelectFilter || top == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range top.Streams {
		if st := t.streams[top.Streams[i].ID]; st != nil && !st.mayMatch(m.Name) {
			st.namedFor = append(st.namedFor, m.Name)
		}
	}
}
