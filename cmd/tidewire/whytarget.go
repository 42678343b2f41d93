package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/internal/problem"
	"github.com/tidewire/tidewire/internal/spelling"
	"github.com/tidewire/tidewire/proto/wire"
)

// The kinds of things that why examines.
const (
	kindStream   = "stream"
	kindConsumer = "consumer"
	kindNode     = "node"
	kindSubject  = "subject"
)

var targetKinds = []string{kindStream, kindConsumer, kindNode, kindSubject}

// target is what why examines. Its zero value is the whole cluster.
type target struct{ kind, name string }

func (t target) String() string {
	if t.kind == "" {
		return "cluster"
	}
	return t.kind + " " + t.name
}

// targets returns everything that has a name, including deleted streams.
func (s *snapshot) targets() (all []target) {
	for _, st := range s.streams {
		all = append(all, target{kindStream, st.Name})
	}
	for i, st := range s.deleted { // ordered by name
		if s.named[st.Name] == nil && (i == 0 || s.deleted[i-1].Name != st.Name) {
			all = append(all, target{kindStream, st.Name})
		}
	}
	for _, c := range s.consumers {
		all = append(all, target{kindConsumer, c.Name})
	}
	for _, n := range s.nodes {
		all = append(all, target{kindNode, strconv.FormatUint(n.Id, 10)})
	}
	return all
}

// resolve finds what a name means. kind may be empty. Then a name is a subject only if nothing else has it, because a stream usually
// captures its own name.
func (s *snapshot) resolve(kind, name string) (target, error) {
	var found []target
	var names []string
	for _, t := range s.targets() {
		if kind != "" && t.kind != kind {
			continue
		}
		if names = append(names, t.name); t.name == name {
			found = append(found, t)
		}
	}
	for _, n := range s.nodes {
		if n.Address == name && (kind == "" || kind == kindNode) {
			found = append(found, target{kindNode, strconv.FormatUint(n.Id, 10)})
		}
	}
	invalid := wire.ValidFilter(name)
	switch {
	case len(found) == 1:
		return found[0], nil
	case len(found) > 1:
		var kinds, commands []string
		for _, t := range found {
			kinds, commands = append(kinds, "a "+t.kind), append(commands, "tidewire why "+t.String())
		}
		return target{}, &problem.Error{ID: explain.AmbiguousName, What: fmt.Sprintf("%q is %s", name, strings.Join(kinds, " and ")), Code: problem.ExitUsage,
			Todo: "say which: " + strings.Join(commands, ", or ")}
	case kind == kindSubject && invalid != nil:
		return target{}, &problem.Error{ID: explain.Usage, What: "that is no subject", Err: invalid, Code: problem.ExitUsage, Todo: "see tidewire why --help"}
	case kind == kindSubject, kind == "" && invalid == nil && (len(s.capturing(name)) > 0 || strings.ContainsAny(name, ".*>") && !strings.Contains(name, ":")):
		return target{kindSubject, name}, nil
	}
	return target{}, s.unknown(kind, name, names)
}

// unknown is the error for a name that is not among names.
func (s *snapshot) unknown(kind, name string, names []string) error {
	p := &problem.Error{ID: explain.UnknownName, What: fmt.Sprintf("there is no %s %q", kind, name)}
	if kind == "" {
		p.What = fmt.Sprintf("there is no stream, consumer or node %q", name)
	}
	if near := spelling.Nearest(name, names); near != "" {
		p.Todo = "did you mean tidewire why " + strings.TrimSpace(kind+" "+near) + "?"
	}
	if s.unanswered && (kind == "" || kind == kindConsumer) {
		p.What = fmt.Sprintf("%q was not found", name)
		p.Err = errors.New("some partitions have no leader, and only a leader knows the consumers of a partition")
		p.Todo = "`tidewire why` without a name says why there is no leader"
	}
	return p
}

// capturing returns the streams that capture subjects of a filter.
func (s *snapshot) capturing(filter string) []*streamState {
	return slices.DeleteFunc(slices.Clone(s.streams), func(st *streamState) bool { return !overlap(st.Subjects, filter) })
}

func overlap(filters []string, filter string) bool {
	return slices.ContainsFunc(filters, func(f string) bool { return wire.Overlap(f, filter) })
}

// completeTargets completes the arguments of why.
func (cn *connection) completeTargets(c *cobra.Command, args []string, _ string) (out []string, _ cobra.ShellCompDirective) {
	if len(args) > 1 || cn.checkFlags() != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	if len(args) == 0 {
		out = slices.Clone(targetKinds)
	}
	ctx, cancel := context.WithTimeout(c.Context(), 3*completePatience) // the cluster waits two seconds for a node that hangs
	defer cancel()
	s, err := cn.snapshot(ctx, hostPorts(cn.address()))
	if err != nil { // an error is no completion
		return out, cobra.ShellCompDirectiveNoFileComp
	}
	for _, t := range s.targets() {
		if len(args) == 0 || args[0] == t.kind {
			out = append(out, cobra.CompletionWithDesc(t.name, t.kind))
		}
	}
	if len(args) == 1 && args[0] == kindSubject {
		for _, st := range s.streams {
			out = append(out, st.Subjects...)
		}
	}
	return out, cobra.ShellCompDirectiveNoFileComp
}
