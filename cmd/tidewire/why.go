package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/internal/prose"
	"github.com/tidewire/tidewire/internal/spelling"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const whyLong = `Explain why nothing arrives, why there is no leader, why something is slow, or why disk space
is not freed. Each finding comes with what helps. If nothing is wrong, the command says what
it has checked. It changes nothing.

NAME is a stream, a consumer, the number or address of a node, or a subject or filter. If the
name is ambiguous, give its KIND first: stream, consumer, node or subject. Without a name, the
command looks at the whole cluster.

Any node that runs can answer, also if the others are down. The exit code is 0 whatever the
command finds; a script can read the field ok.`

const whyExample = `  tidewire why                     # the whole cluster
  tidewire why orders              # a stream, its consumers and its nodes
  tidewire why consumer billing
  tidewire why node 2
  tidewire why orders.eu.new       # which stream takes this subject, and who reads it
  tidewire why -o json | jq -e .ok`

func (a *app) whyCommand() *cobra.Command {
	var v *view
	var cn *connection
	c := &cobra.Command{
		Use: "why [[KIND] NAME]", Short: "Explain what is wrong, and what helps", Long: whyLong, Example: whyExample, Args: cobra.MaximumNArgs(2),
		RunE: func(c *cobra.Command, args []string) error {
			kind := ""
			if len(args) == 2 {
				if kind = args[0]; !slices.Contains(targetKinds, kind) {
					return usage(c, fmt.Errorf("the kind %q is none of %s", kind, strings.Join(targetKinds, ", ")))
				}
			}
			s, err := cn.firstSnapshot(c.Context())
			if err != nil {
				return err
			}
			var t target
			if len(args) > 0 {
				if t, err = s.resolve(kind, args[len(args)-1]); err != nil {
					return err
				}
			}
			r := s.why(t)
			r.addFlags(connectionFlags(c))
			return v.print(r, func() { a.showReport(r, v.wide()) })
		},
	}
	cn = a.connection(c)
	c.ValidArgsFunction = cn.completeTargets
	v = a.view(c, report{})
	return c
}

// connectionFlags returns the flags with which the user has chosen the cluster, each with its value.
func connectionFlags(c *cobra.Command) (flags [][2]string) {
	for _, name := range []string{"server", "context", "certs", "token-file"} {
		if f := c.Flags().Lookup(name); f.Changed {
			flags = append(flags, [2]string{"--" + name, prose.QuoteArg(f.Value.String())})
		}
	}
	return flags
}

// addFlags adds flags to the commands that lack them. Otherwise a command that the user copies could change another cluster.
func (r *report) addFlags(flags [][2]string) {
	for i := range r.Findings {
		for j := range r.Findings[i].Do {
			do := &r.Findings[i].Do[j]
			for _, flag := range flags {
				if do.Command != "" && !strings.Contains(do.Command, " "+flag[0]+" ") {
					do.Command += " " + flag[0] + " " + flag[1]
				}
			}
		}
	}
}

// why examines a target, and everything on which it depends.
func (s *snapshot) why(t target) *report {
	r := &report{About: t.String(), State: "it does not exist", Checked: slices.Concat(streamChecks, consumerChecks, nodeChecks)}
	found := &r.Findings
	s.examineCluster(found)
	switch t.kind {
	case kindStream:
		s.whyStream(r, t.name)
	case kindSubject:
		s.whySubject(r, t.name)
	case kindConsumer:
		if i := slices.IndexFunc(s.consumers, func(c *adminv1.Consumer) bool { return c.Name == t.name }); i >= 0 {
			r.State = s.describeConsumer(s.consumers[i])
			s.examineConsumer(found, s.consumers[i])
			examineMembers(found, s.consumers[i])
			s.examineStreams(found, s.streamsOf(s.consumers[i]))
		}
	case kindNode:
		if i := slices.IndexFunc(s.nodes, func(n *nodeState) bool { return n.about() == t.String() }); i >= 0 {
			s.whyNode(r, s.nodes[i])
		}
	default:
		s.whyCluster(r)
	}
	r.Checked = append(r.Checked, "cluster: a majority answers; clocks, certificates, damaged records and the object store")
	r.State, r.Findings = prose.Printable(r.State), r.Findings.sorted(r.About)
	r.OK = len(r.Findings.serious()) == 0
	return r
}

func (s *snapshot) whyCluster(r *report) {
	up, published := 0, 0.0
	for _, n := range s.nodes {
		s.examineNode(&r.Findings, n)
		if published += n.activity.GetPublishedRecords(); n.Reachable {
			up++
		}
	}
	for _, st := range s.streams {
		s.examineStream(&r.Findings, st)
	}
	for _, c := range s.consumers {
		s.examineConsumer(&r.Findings, c)
	}
	for _, st := range s.deleted {
		s.examineDeleted(&r.Findings, st)
	}
	r.State = fmt.Sprintf("%d of %s up, %s, %s; %s published", up, prose.Plural(len(s.nodes), "node"), prose.Plural(len(s.streams), "stream"), prose.Plural(len(s.consumers), "consumer"), prose.Rate(published))
	if s.unanswered {
		r.State += "; the consumers of partitions without a leader are not known"
	}
}

func (s *snapshot) whyNode(r *report, n *nodeState) {
	r.State, r.Checked = n.describe(), slices.Concat(nodeChecks, []string{"streams: those with replicas on the node have leaders"})
	s.examineNode(&r.Findings, n)
	for _, st := range s.streams {
		if slices.Contains(st.activity.Nodes, n.Id) {
			s.examineLeaders(&r.Findings, st)
		}
	}
	if st := s.named[n.activity.GetLargestStream()]; st != nil {
		s.examineRetention(&r.Findings, st)
	}
	for _, st := range s.deleted {
		s.examineDeleted(&r.Findings, st)
	}
}

func (s *snapshot) whyStream(r *report, name string) {
	for _, st := range s.deleted {
		if st.Name == name {
			r.State = "it is deleted"
			if f := s.examineDeleted(&r.Findings, st); s.named[name] == nil {
				f.Level = levelProblem // the user expects the stream
			}
		}
	}
	st := s.named[name]
	if st == nil {
		return
	}
	r.State = st.describe()
	s.examineStreams(&r.Findings, []*streamState{st})
	s.examineRetention(&r.Findings, st)
	for _, c := range st.consumers {
		s.examineConsumer(&r.Findings, c)
	}
}

func (s *snapshot) whySubject(r *report, filter string) {
	streams := s.capturing(filter)
	if len(streams) == 0 {
		r.State = "no stream captures it"
		s.explainUncaptured(&r.Findings, filter)
		return
	}
	s.examineStreams(&r.Findings, streams)
	var names, readers []string
	for _, st := range streams {
		names = append(names, st.Name)
	}
	for _, c := range s.consumers {
		if overlap(c.Filters, filter) {
			readers = append(readers, c.Name)
			s.examineConsumer(&r.Findings, c)
		}
	}
	r.State = "goes to stream " + prose.SomeNames(names) + "; no consumer has a filter that matches it"
	if len(readers) > 0 {
		r.State = "goes to stream " + prose.SomeNames(names) + ", and to consumer " + prose.SomeNames(readers)
	}
}

// explainUncaptured adds a subject or filter that no stream captures.
func (s *snapshot) explainUncaptured(found *findings, filter string) {
	f := found.add(levelProblem, "subject-uncaptured", "subject "+filter, "No stream captures %s.", filter).
		because("Readers get nothing, and only a node for experiments (tidewire dev) creates a stream for a publish.")
	first, _, _ := strings.Cut(filter, ".")
	var names []string
	for _, t := range s.targets() {
		names = append(names, t.name)
	}
	if near := spelling.Nearest(filter, names); near != "" {
		f.do("If you meant "+near+":", "why", near)
	} else if st := s.named[spelling.Nearest(first, names)]; st != nil {
		f.because("Stream %s captures %s.", st.Name, prose.SomeNames(st.Subjects)).do("Correct the subject, or add it to that stream:", "stream", "edit", st.Name, "--add-subject", filter)
	}
	f.do("Create a stream for it:", "stream", "create", "NAME", "--subject", filter)
	for _, st := range s.deleted {
		if overlap(st.Subjects, filter) {
			s.examineDeleted(found, st)
		}
	}
}

// examineStreams examines streams that the user has asked about, and their nodes.
func (s *snapshot) examineStreams(found *findings, streams []*streamState) {
	for _, n := range s.nodes {
		if slices.ContainsFunc(streams, func(st *streamState) bool { return slices.Contains(st.activity.Nodes, n.Id) }) {
			s.examineNode(found, n)
		}
	}
	for _, st := range streams {
		s.examineStream(found, st)
		examineArrivals(found, st)
	}
}
