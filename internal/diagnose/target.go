package diagnose

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/proto/wire"
)

// The kinds of things that why examines.
const (
	KindStream   = "stream"
	KindConsumer = "consumer"
	KindNode     = "node"
	KindSubject  = "subject"
)

// TargetKinds lists the kinds.
var TargetKinds = []string{KindStream, KindConsumer, KindNode, KindSubject}

// Target is what why examines. Its zero value is the whole cluster.
type Target struct{ Kind, Name string }

func (t Target) String() string {
	if t.Kind == "" {
		return "cluster"
	}
	return t.Kind + " " + t.Name
}

// Targets returns everything that has a name, including deleted streams.
func (s *Snapshot) Targets() (all []Target) {
	for _, st := range s.Streams {
		all = append(all, Target{Kind: KindStream, Name: st.Name})
	}
	for i, st := range s.Deleted { // ordered by name
		if s.Named[st.Name] == nil && (i == 0 || s.Deleted[i-1].Name != st.Name) {
			all = append(all, Target{Kind: KindStream, Name: st.Name})
		}
	}
	for _, c := range s.Consumers {
		all = append(all, Target{Kind: KindConsumer, Name: c.Name})
	}
	known := s.consumersByName()
	groups := s.kafkaGroups()
	for i, g := range groups {
		if known[g.Name] == nil && !s.Unanswered && (i == 0 || groups[i-1].Name != g.Name) {
			all = append(all, Target{Kind: KindConsumer, Name: g.Name})
		}
	}
	for _, n := range s.Nodes {
		all = append(all, Target{Kind: KindNode, Name: strconv.FormatUint(n.Id, 10)})
	}
	return all
}

// Resolve finds what a name means. kind may be empty. Then a name is a subject only if nothing else has it, because a
// stream usually captures its own name.
func (s *Snapshot) Resolve(kind, name string) (Target, error) {
	var found []Target
	var names []string
	for _, t := range s.Targets() {
		if kind != "" && t.Kind != kind {
			continue
		}
		names = append(names, t.Name)
		if t.Name == name {
			found = append(found, t)
		}
	}
	for _, n := range s.Nodes {
		if n.Address == name && (kind == "" || kind == KindNode) {
			found = append(found, Target{Kind: KindNode, Name: strconv.FormatUint(n.Id, 10)})
		}
	}
	invalid := wire.ValidFilter(name)
	switch {
	case len(found) == 1:
		return found[0], nil
	case len(found) > 1:
		var kinds, commands []string
		for _, t := range found {
			kinds = append(kinds, "a "+t.Kind)
			commands = append(commands, "tidewire why "+t.Kind+" "+prose.QuoteArg(t.Name))
		}
		return Target{}, &problem.Error{
			ID:   explain.AmbiguousName,
			What: fmt.Sprintf("%q is %s", name, strings.Join(kinds, " and ")),
			Code: problem.ExitUsage,
			Todo: "say which: " + strings.Join(commands, ", or "),
		}
	case kind == KindSubject && invalid != nil:
		return Target{}, &problem.Error{
			ID:   explain.Usage,
			What: "that is not a subject",
			Err:  invalid,
			Code: problem.ExitUsage,
			Todo: "see tidewire why --help",
		}
	case kind == KindSubject, kind == "" && invalid == nil &&
		(len(s.capturing(name)) > 0 || strings.ContainsAny(name, ".*>") && !strings.Contains(name, ":")):
		return Target{Kind: KindSubject, Name: name}, nil
	}
	return Target{}, s.unknown(kind, name, names)
}

// unknown is the error for a name that is not among names.
func (s *Snapshot) unknown(kind, name string, names []string) error {
	p := &problem.Error{ID: explain.UnknownName, What: fmt.Sprintf("there is no %s %q", kind, name)}
	if kind == "" {
		p.What = fmt.Sprintf("there is no stream, consumer or node %q", name)
	}
	if near := prose.Nearest(name, names); near != "" {
		p.Todo = "did you mean tidewire why " + strings.TrimSpace(kind+" "+prose.QuoteArg(near)) + "?"
	}
	if s.Unanswered && (kind == "" || kind == KindConsumer) {
		p.What = fmt.Sprintf("%q was not found", name)
		p.Err = errors.New("some partitions have no leader, and only a leader knows the consumers of a partition")
		p.Todo = "`tidewire why` without a name says why there is no leader"
	}
	return p
}

// capturing returns the streams that capture subjects of a filter.
func (s *Snapshot) capturing(filter string) []*Stream {
	return slices.DeleteFunc(slices.Clone(s.Streams), func(st *Stream) bool { return !overlap(st.Subjects, filter) })
}

func overlap(filters []string, filter string) bool {
	return slices.ContainsFunc(filters, func(f string) bool { return wire.Overlap(f, filter) })
}
