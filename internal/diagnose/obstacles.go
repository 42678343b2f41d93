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

// explainObstacles adds to a finding about a consumer's progress what holds it up, other than its own code.
func (s *Snapshot) explainObstacles(f *Finding, c *adminv1.Consumer) {
	if t := s.refusalOf(c); t != nil {
		f.because("That is probably because the %s was refused %s ago: %s", t.who(), prose.Roughly(t.Ago), cmp.Or(t.Words, t.Code))
		others := f.Do
		f.Do = nil
		f.refusal = &t.Cause
		f.do("Correct that, and restart the client if it has stopped retrying.")
		if f.Kind == "consumer-stuck" || f.Kind == "consumer-full" { // the client may be that of another team, with the same name
			f.Do = append(f.Do, others...)
		}
		return
	}
	if hosts, sure := s.slowHosts(c); sure {
		f.Why = ""
		f.Do = nil
		f.because("It has %s. The network to its members at %s is slow, congested or lossy.", s.left(c), prose.SomeNames(hosts)).
			do("Fix that network, or run the members closer to the cluster.")
		return
	}
	if t := &s.failuresOf(c).ackLimit; s.failuresOf(c).atAckLimit(c) && f.Kind != "consumer-absent" {
		f.because("It is at its max_ack_pending of %s unacked records, so it gets a new record only after an ack. "+
			"More workers do not help.", t.Words)
		if f.Kind == "consumer-behind" {
			f.Do = nil
		}
		if f.Do == nil || !s.failuresOf(c).redelivered.continues() {
			f.do("Check that its workers ack each record. If they do, raise max_ack_pending.")
		}
	}
	if f.Kind != "consumer-absent" {
		for _, suspect := range s.suspects(c) {
			f.because("%s", suspect)
		}
	}
	if f.Kind != "consumer-behind" {
		return
	}
	if t := &s.failuresOf(c).rewound; t.Total > 0 {
		f.because("A seek or a commit moved its offsets back %s ago, so it gets old records again.", prose.Roughly(t.Ago))
		s.adviseSkip(f, c, "To undo a mistaken rewind, seek each partition to its previous offset. A higher offset skips unprocessed records.")
	}
	if t := &s.failuresOf(c).redelivered; t.continues() && t.exceeds(manyRedelivered, c) {
		f.Do = nil
		f.because("Redeliveries take part of its workers' time.").do("Remove the cause of the redeliveries first.")
	}
}

// slowHosts returns the hosts with a bad network at which a consumer may run. Only a Kafka group says where it does.
func (s *Snapshot) slowHosts(c *adminv1.Consumer) (hosts []string, sure bool) {
	_, hosts = hostsOf(constant(s.Nodes, ClientSlow))
	if len(hosts) == 0 {
		return nil, false
	}
	for _, g := range s.kafkaGroups() {
		if g.is(c) && len(g.Hosts) > 0 {
			hosts = slices.DeleteFunc(hosts, func(host string) bool { return !slices.Contains(g.Hosts, host) })
			return hosts, len(hosts) == len(g.Hosts)
		}
	}
	return hosts, false
}

// suspects returns a sentence for each trouble of clients that may hold a consumer up.
func (s *Snapshot) suspects(c *adminv1.Consumer) (all []string) {
	for _, r := range s.reached() {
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

// unreached reports whether the members of a consumer seem unable to reach a leader of its stream: publishers avoid the
// node, or it lost a host soon after the consumer's last commit there.
func (s *Snapshot) unreached(c *adminv1.Consumer, st *Stream, n *Node) bool {
	idle := c.MostIdle.GetIdle().AsDuration()
	return s.avoided(st, n) > 0 || len(s.lostHosts(n, idle-time.Minute)) > len(s.lostHosts(n, idle+FailureStep))
}

// refusalOf returns a refusal that names a consumer, and continues or came when the consumer stopped; otherwise nil.
func (s *Snapshot) refusalOf(c *adminv1.Consumer) *tally {
	idle := c.MostIdle.GetIdle().AsDuration()
	names := func(cause Cause) bool { return cause.About.Consumer == c.Name }
	for _, t := range s.refusals(names) {
		stopped := len(c.Members) == 0 && t.Ago < idle+leastPause
		blocks := names(t.Cause) && t.Code != "FENCED_INSTANCE_ID" && t.Reason != wire.CodeOverloaded.String()
		if blocks && (stopped || t.continues()) {
			return t
		}
	}
	return nil
}

// quotes reports whether a finding about a consumer has such a refusal as its cause.
func (f *Finding) quotes(t *tally) bool {
	r := f.refusal
	return r != nil && r.Reason == t.Reason && r.User == t.User && r.About.Consumer == t.About.Consumer
}

// leftBehind reports whether the last member of a group has left other groups of the same stream, at different times.
func (s *Snapshot) leftBehind(c *adminv1.Consumer) bool {
	own := &s.failuresOf(c).exits
	steps := make(map[time.Duration]bool)
	for _, other := range s.failing() {
		if t := &other.exits; t.Member == own.Member && t.Stream == own.Stream && len(t.steps()) == 1 {
			steps[t.Ago/FailureStep] = true
		}
	}
	return len(steps) >= repeatedSteps
}
