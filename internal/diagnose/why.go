package diagnose

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Why examines a target, and everything on which it depends.
func (s *Snapshot) Why(t Target) *Report {
	r := s.examine(t)
	r.Findings = s.lasting(r.Findings, t.Kind != "").merged().sorted(r.About)
	r.State = prose.Printable(r.State)
	r.OK = len(r.Findings.Serious()) == 0
	return r
}

// examine returns a report with all findings, also those that have not lasted yet.
func (s *Snapshot) examine(t Target) *Report {
	r := &Report{
		About:   t.String(),
		State:   "it does not exist",
		Checked: slices.Concat(streamChecks, consumerChecks, nodeChecks),
	}
	found := &r.Findings
	s.examineCatalog(found)
	switch t.Kind {
	case KindStream:
		s.whyStream(r, t.Name)
	case KindSubject:
		s.whySubject(r, t.Name)
	case KindConsumer:
		if i := slices.IndexFunc(s.Consumers, func(c *adminv1.Consumer) bool { return c.Name == t.Name }); i >= 0 {
			c := s.Consumers[i]
			r.State = s.describeConsumer(c) + s.describeMirrors(s.StreamsOf(c)...)
			s.examineConsumer(found, c)
			s.examineMembers(found, c)
			s.examineStreams(found, s.StreamsOf(c))
		} else if slices.Contains(s.Targets(), t) {
			r.State = "a Kafka group with members; no committed offset is known"
		}
		s.examineKafkaGroups(found, func(g KafkaGroup) bool { return g.Name == t.Name })
	case KindNode:
		if i := slices.IndexFunc(s.Nodes, func(n *Node) bool { return n.About() == t.String() }); i >= 0 {
			s.whyNode(r, s.Nodes[i])
		}
	default:
		s.whyCluster(r)
	}
	s.examineShared(found)
	s.examineQuotas(found, t)
	s.examineBackground(found)
	s.examineCredentials(found, t)
	s.examineIssuers(found, t)
	s.examineRefusals(found, t)
	r.Checked = append(r.Checked,
		"failures: refused clients, expiring tokens, redeliveries, dropped records, rebalances, restarts and background tasks")
	r.Checked = append(r.Checked, "cluster: a majority answers; clocks, certificates, corrupt records and object storage")
	return r
}

func (s *Snapshot) whyCluster(r *Report) {
	s.examineOutages(&r.Findings, s.Streams)
	up := 0
	published := 0.0
	for _, n := range s.Nodes {
		s.examineNode(&r.Findings, n)
		published += n.Activity.GetPublishedRecords()
		if n.Reachable {
			up++
		}
	}
	for _, st := range s.Streams {
		s.examineStream(&r.Findings, st, false)
	}
	s.examineNodeFailures(&r.Findings, s.Nodes)
	s.examineReplication(&r.Findings, s.Streams)
	examineMoves(&r.Findings, s.Streams)
	s.examineCopying(&r.Findings)
	s.examineMirrors(&r.Findings, s.Streams)
	s.examineUnmirrored(&r.Findings)
	s.examineConsumers(&r.Findings, s.Consumers)
	r.Findings = append(r.Findings, s.kafkaGroupFindings()...)
	s.examineChurn(&r.Findings)
	s.examineResets(&r.Findings)
	s.examineSlowReaders(&r.Findings)
	s.examineScrapers(&r.Findings)
	s.examineUnstored(&r.Findings, s.Streams)
	s.examineUnmatched(&r.Findings, s.Streams)
	for _, st := range s.Deleted {
		s.examineDeleted(&r.Findings, st)
	}
	r.State = fmt.Sprintf("%d of %s up, %s, %s; %s published",
		up, prose.Plural(len(s.Nodes), "node"), prose.Plural(len(s.Streams), "stream"),
		prose.Plural(len(s.Consumers), "consumer")+youMaySee(len(s.Withheld) > 0), prose.Rate(published))
	if s.Unanswered {
		r.State += "; the consumers of partitions without a leader are not known"
	}
	r.State += s.describeMirrors(s.Streams...)
}

func (s *Snapshot) whyNode(r *Report, n *Node) {
	r.State = n.describe()
	r.Checked = slices.Concat(nodeChecks, []string{"streams: those with replicas on the node take publishes"})
	s.examineNode(&r.Findings, n)
	s.examineNodeFailures(&r.Findings, []*Node{n})
	s.examineOutages(&r.Findings, slices.DeleteFunc(slices.Clone(s.Streams), func(st *Stream) bool {
		return !slices.Contains(st.Activity.Nodes, n.Id)
	}))
	if st := s.Named[n.Activity.GetLargestStream()]; st != nil {
		s.examineRetention(&r.Findings, st)
	}
	for _, st := range s.Deleted {
		s.examineDeleted(&r.Findings, st)
	}
}

func (s *Snapshot) whyStream(r *Report, name string) {
	for _, st := range s.Deleted {
		if st.Name == name {
			r.State = "it is deleted"
			f := s.examineDeleted(&r.Findings, st)
			if s.Named[name] == nil {
				f.Level = LevelProblem // the user expects the stream
			}
		}
	}
	st := s.Named[name]
	if st == nil {
		return
	}
	r.State = st.describe(s.Withheld[st.Id]) + s.describeMirrors(st)
	s.examineStreams(&r.Findings, []*Stream{st})
	s.examineRetention(&r.Findings, st)
	s.examineConsumers(&r.Findings, st.Consumers)
	s.examineKafkaGroups(&r.Findings, func(g KafkaGroup) bool { return slices.Contains(g.Streams, st.Id) })
}

func (s *Snapshot) whySubject(r *Report, filter string) {
	streams := s.capturing(filter)
	if len(streams) == 0 {
		r.State = "no stream" + youMaySee(len(s.Hidden) > 0) + " captures it"
		s.explainUncaptured(&r.Findings, filter)
		return
	}
	s.examineStreams(&r.Findings, streams)
	var names, readers []string
	var matching []*adminv1.Consumer
	for _, st := range streams {
		names = append(names, st.Name)
	}
	for _, c := range s.Consumers {
		if overlap(c.Filters, filter) {
			readers = append(readers, c.Name)
			matching = append(matching, c)
		}
	}
	s.examineConsumers(&r.Findings, matching)
	withheld := slices.ContainsFunc(streams, func(st *Stream) bool { return s.Withheld[st.Id] })
	r.State = "goes to stream " + prose.SomeNames(names) + "; no consumer" + youMaySee(withheld) + " has a filter that matches it"
	if len(readers) > 0 {
		r.State = "goes to stream " + prose.SomeNames(names) + ", and to consumer " + prose.SomeNames(readers)
	}
	r.State += s.describeMirrors(streams...)
}

// explainUncaptured adds a finding for a subject or filter that no stream captures.
func (s *Snapshot) explainUncaptured(found *Findings, filter string) {
	f := found.add(LevelProblem, "subject-uncaptured", "subject "+filter, "No stream%s captures %s.",
		youMaySee(len(s.Hidden) > 0), filter).
		because("Readers get nothing, and only a node for experiments (tidewire dev) creates a stream for a publish.")
	if len(s.Hidden) > 0 {
		f.do("If the stream exists, ask an administrator for a permission on this subject.")
	}
	first, _, _ := strings.Cut(filter, ".")
	var names []string
	for _, t := range s.Targets() {
		names = append(names, t.Name)
	}
	if near := prose.Nearest(filter, names); near != "" {
		f.do("If you meant "+near+":", "why", operand(near))
	} else if st := s.Named[prose.Nearest(first, names)]; st != nil {
		f.because("Stream %s captures %s.", st.Name, prose.SomeNames(st.Subjects)).
			do("Correct the subject, or add it to that stream:",
				"stream", "edit", operand(st.Name), "--add-subject", filter)
	}
	f.do("Create a stream for it:", "stream", "create", "NAME", "--subject", filter)
	for _, st := range s.Deleted {
		if overlap(st.Subjects, filter) {
			s.examineDeleted(found, st)
		}
	}
}

// examineStreams examines streams that the user has asked about, and their nodes.
func (s *Snapshot) examineStreams(found *Findings, streams []*Stream) {
	var nodes []*Node
	for _, n := range s.Nodes {
		if slices.ContainsFunc(streams, func(st *Stream) bool { return slices.Contains(st.Activity.Nodes, n.Id) }) {
			s.examineNode(found, n)
			nodes = append(nodes, n)
		}
	}
	s.examineNodeFailures(found, nodes)
	s.examineReplication(found, streams)
	s.examineUnstored(found, streams)
	s.examineUnmatched(found, streams)
	for _, st := range streams {
		s.examineStream(found, st, true)
		examineArrivals(found, st)
	}
	examineMoves(found, streams)
	s.examineMirrors(found, streams)
}

// youMaySee returns the words to put after a count that leaves out what the user may not see.
func youMaySee(withheld bool) string {
	if withheld {
		return " that you may see"
	}
	return ""
}
