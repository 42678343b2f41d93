package timeline

import (
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// Scope selects the events about a part of a cluster: some streams, one of their consumers or all, and some nodes.
type Scope struct {
	Streams  []Stream // an ID of 0 stands for all streams that have had the name
	Subjects []string // of the streams
	Consumer string   // empty: all consumers of the streams
	Nodes    []uint64

	// UsedBy reports whether a client, or a member of a role, has a permission for one of the streams. It may be nil.
	UsedBy func(holder string) bool
}

// Has reports whether an event concerns the scope.
func (s *Scope) Has(e *Event) bool {
	switch e.Kind.Topic() {
	case OfStream:
		return s.hasStreamOf(e)
	case OfConsumer:
		if s.Consumer != "" { // consumers of different streams can have the same name
			return e.Name == s.Consumer && (len(s.Subjects) == 0 || s.hasSubjectOf(e))
		}
		return s.hasSubjectOf(e)
	case OfQuota, OfAccess:
		return s.hasHolderOf(e) || s.hasSubjectOf(e)
	case OfClient:
		return s.hasStreamOf(e) || s.hasHolderOf(e) || (len(s.Streams) == 0 && s.hasNodeOf(e))
	case OfLeaders:
		matchByNode := len(s.Streams) == 0 || (e.Kind.IsChange() && len(e.Streams) == 0)
		return s.hasStreamOf(e) || (matchByNode && s.hasNodeOf(e))
	}
	// The other events are about nodes. One that names neither a stream nor a node concerns all nodes.
	if len(e.Streams) > 0 {
		return s.hasStreamOf(e)
	}
	return slices.Contains(s.Nodes, e.Node) || (e.Node == 0 && len(s.Nodes) > 0)
}

func (s *Scope) hasStreamOf(e *Event) bool {
	return slices.ContainsFunc(e.Streams, func(of Stream) bool {
		return slices.Contains(s.Streams, of) || slices.Contains(s.Streams, Stream{Name: of.Name})
	})
}

func (s *Scope) hasNodeOf(e *Event) bool { return slices.ContainsFunc(s.Nodes, e.HasNode) }

func (s *Scope) hasHolderOf(e *Event) bool {
	return e.Holder != "" && s.UsedBy != nil && s.UsedBy(e.Holder)
}

func (s *Scope) hasSubjectOf(e *Event) bool {
	return slices.ContainsFunc(e.Filters, func(f string) bool {
		return slices.ContainsFunc(s.Subjects, func(g string) bool { return wire.Overlap(f, g) })
	})
}
