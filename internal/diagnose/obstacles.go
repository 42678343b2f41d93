package diagnose

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// This file looks for the cause of a consumer's lag outside its own state: in failures, quotas and other consumers.

// explainObstacles adds outside causes to a finding about a consumer's progress: a refusal, a slow network, the ack
// limit, a quota, a rewind or redeliveries. If a cause is certain enough, its remedies replace those in f.Do.
func (s *Snapshot) explainObstacles(f *Finding, c *adminv1.Consumer) {
	if t := s.refusalOf(c); t != nil {
		f.because("That is probably because the %s was refused %s ago: %s",
			t.who(), prose.Roughly(t.Ago), cmp.Or(t.Words, t.Code))
		usualRemedies := f.Do
		f.Do = nil
		f.refusal = &t.Cause
		f.do("Correct that, and restart the client if it has stopped retrying.")
		// The refused client may belong to another team that uses the same consumer name.
		if f.Kind == "consumer-stuck" || f.Kind == "consumer-full" {
			f.Do = append(f.Do, usualRemedies...)
		}
		return
	}
	if hosts, sure := s.slowHosts(c); sure {
		f.Why = ""
		f.Do = nil
		f.because("It has %s. The network to its members at %s is slow, congested or lossy.",
			s.describeLag(c), prose.SomeNames(hosts)).
			do("Fix that network, or run the members closer to the cluster.")
		return
	}
	failures := s.failuresOf(c)
	if failures.atAckLimit(c) && f.Kind != "consumer-absent" {
		limit := failures.ackLimit.Words
		f.because("It is at its max_ack_pending of %s unacked records, so it gets a new record only after an ack. "+
			"More workers do not help.", limit)
		if f.Kind == "consumer-behind" {
			f.Do = nil
		}
		if f.Do == nil || !failures.redelivered.isOngoing() {
			f.do("Check that its workers ack each record. If they do, raise max_ack_pending.")
		}
	}
	if f.Kind != "consumer-absent" {
		for _, suspect := range s.suspectedCauses(c) {
			f.because("%s", suspect)
		}
	}
	if f.Kind != "consumer-behind" {
		return
	}
	if rewinds := &failures.rewound; rewinds.Total > 0 {
		f.because("A seek or a commit moved its offsets back %s ago, so it gets old records again.",
			prose.Roughly(rewinds.Ago))
		s.adviseSkip(f, c,
			"To undo a mistaken rewind, seek each partition to its previous offset. A higher offset skips unprocessed records.")
	}
	if redeliveries := &failures.redelivered; redeliveries.isOngoing() && redeliveries.exceeds(manyRedelivered, c) {
		f.Do = nil
		f.because("Redeliveries take part of its workers' time.").do("Remove the cause of the redeliveries first.")
	}
}

// slowHosts returns the client hosts with a slow network on which a consumer may run. Only Kafka groups report the
// hosts of their members, so for other consumers it returns all slow hosts. sure is true if all members run on slow
// hosts.
func (s *Snapshot) slowHosts(c *adminv1.Consumer) (hosts []string, sure bool) {
	_, hosts = hostsOf(persistentFailures(s.Nodes, ClientSlow))
	if len(hosts) == 0 {
		return nil, false
	}
	for _, g := range s.kafkaGroups() {
		if g.matches(c) && len(g.Hosts) > 0 {
			hosts = slices.DeleteFunc(hosts, func(host string) bool { return !slices.Contains(g.Hosts, host) })
			return hosts, len(hosts) == len(g.Hosts)
		}
	}
	return hosts, false
}

// suspectedCauses returns a sentence for each trouble of clients that may hold a consumer up.
func (s *Snapshot) suspectedCauses(c *adminv1.Consumer) (all []string) {
	for _, r := range s.reachedQuotas() {
		if r.Now && strings.HasPrefix(r.Limit, "read_") {
			all = append(all, fmt.Sprintf("If it reads as %s, the quota %s throttles it.", r.Who, r.Limit))
		}
	}
	if hosts, _ := s.slowHosts(c); len(hosts) > 0 {
		all = append(all, fmt.Sprintf("If it runs at %s, its slow network holds it up.", prose.SomeNames(hosts)))
	}
	return all
}

// atAckLimit reports whether a NATS consumer was at its limit just now, or since its last ack.
func (f *consumerFailures) atAckLimit(c *adminv1.Consumer) bool {
	return f.ackLimit.Total > 0 && f.ackLimit.Ago < max(FailureStep, c.MostIdle.GetIdle().AsDuration())
}

// membersCutOff reports whether the members of a consumer seem unable to reach n, a leader of its stream. There are two
// signs: publishers avoid the node, or the node lost a client host at about the time when the consumer became idle.
func (s *Snapshot) membersCutOff(c *adminv1.Consumer, st *Stream, n *Node) bool {
	idle := c.MostIdle.GetIdle().AsDuration()
	if s.avoided(st, n) > 0 {
		return true
	}
	// The first list has the hosts that were lost up to a minute after the last commit, the second those lost before it.
	return len(s.lostHosts(n, idle-time.Minute)) > len(s.lostHosts(n, idle+FailureStep))
}

// refusalOf returns a refusal that names a consumer, and continues or came when the consumer stopped; otherwise nil.
func (s *Snapshot) refusalOf(c *adminv1.Consumer) *failureSum {
	idle := c.MostIdle.GetIdle().AsDuration()
	names := func(cause Cause) bool { return cause.About.Consumer == c.Name }
	for _, t := range s.refusals(names) {
		stopped := len(c.Members) == 0 && t.Ago < idle+minQuietTime
		blocks := names(t.Cause) && t.Code != "FENCED_INSTANCE_ID" && t.Reason != wire.CodeOverloaded.String()
		if blocks && (stopped || t.isOngoing()) {
			return t
		}
	}
	return nil
}

// citesRefusal reports whether the finding already names the refusal t as its cause.
func (f *Finding) citesRefusal(t *failureSum) bool {
	r := f.refusal
	return r != nil && r.Reason == t.Reason && r.User == t.User && r.About.Consumer == t.About.Consumer
}

// seemsToChangeGroupID reports whether the last member of a group has also left other groups of the same stream, at
// different times. That suggests a client that makes up a new group id at each start.
func (s *Snapshot) seemsToChangeGroupID(c *adminv1.Consumer) bool {
	own := &s.failuresOf(c).exits
	steps := make(map[time.Duration]bool)
	for _, other := range s.failuresByConsumer() {
		if t := &other.exits; t.Member == own.Member && t.Stream == own.Stream && len(t.steps()) == 1 {
			steps[t.Ago/FailureStep] = true
		}
	}
	return len(steps) >= repeatedSteps
}
