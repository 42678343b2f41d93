package diagnose

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// A consumer counts as failing if its redeliveries, or its dropped and dead-lettered records, exceed these fractions
	// of the records that it processes. A few are normal in a busy queue.
	manyRedelivered = 0.1
	manyDiscarded   = 0.01
	// A single incident with fewer than fewDeadLetters dead letters gets only a note, however slow the queue is.
	fewDeadLetters = 10
	// churnSteps replaces repeatedSteps for members that leave cleanly. It is higher, because each deployment has such
	// exits.
	churnSteps = 6
)

// Terminated is the error of a record that a NATS client drops on purpose.
const Terminated = "TERM"

// consumerFailures are the failures of one consumer.
type consumerFailures struct {
	redelivered, deadLettered, dropped failureSum
	droppedSince                       map[uint64]int64 // the earliest Failure.Stored, by stream

	ackLimit, rewound failureSum

	// These count the members that have left.
	exits      failureSum // for any reason
	rebalances failureSum // like exits, but without a last member that leaves cleanly, as that of a periodic job does
	lost       failureSum // with the reason MemberLost
	replaced   failureSum // with the reason MemberReplaced
}

// failuresByConsumer returns the failures of the consumers, by name.
func (s *Snapshot) failuresByConsumer() map[string]*consumerFailures {
	if s.byConsumer != nil {
		return s.byConsumer
	}
	s.byConsumer = make(map[string]*consumerFailures)
	for _, n := range s.Nodes {
		for i := range n.Failures {
			f := &n.Failures[i]
			if f.Consumer == "" {
				continue
			}
			if s.byConsumer[f.Consumer] == nil {
				s.byConsumer[f.Consumer] = &consumerFailures{droppedSince: make(map[uint64]int64)}
			}
			s.byConsumer[f.Consumer].add(f, n.Id)
		}
	}
	return s.byConsumer
}

func (c *consumerFailures) add(f *Failure, node uint64) {
	switch f.Kind {
	case Redelivered:
		c.redelivered.add(f, node)
	case Rewound:
		c.rewound.add(f, node)
	case AckLimit:
		c.ackLimit.add(f, node)
	case DeadLettered:
		c.deadLettered.add(f, node)
	case Dropped:
		c.dropped.add(f, node)
		if f.Stored != 0 {
			c.droppedSince[f.Stream] = min(f.Stored, cmp.Or(c.droppedSince[f.Stream], f.Stored))
		}
	case Rebalanced:
		c.exits.add(f, node)
		if f.Reason != LastMemberLeft {
			c.rebalances.add(f, node)
		}
		if f.Reason == MemberLost {
			c.lost.add(f, node)
		} else if f.Reason == MemberReplaced {
			c.replaced.add(f, node)
		}
	}
}

// exitsWithin reports whether members have left repeatedly in the last d, and keep leaving.
func (c *consumerFailures) exitsWithin(d time.Duration) bool {
	return c.exits.isOngoing() && time.Duration(c.exits.steps()[repeatedSteps-1])*FailureStep <= d
}

const pollTimeout = "A running Kafka client leaves if it does not poll within max.poll.interval.ms."

// mayDeploy reports whether the exits could be those of a rolling deployment.
func (c *consumerFailures) mayDeploy() bool {
	return c.rebalances.Total > 0 && !c.exits.repeats(churnSteps)
}

// leavesByItself reports whether the members are Kafka clients that left on purpose, and were not lost or replaced.
func (c *consumerFailures) leavesByItself() bool {
	return c.exits.Protocol == "kafka" && c.lost.Total == 0 && c.exits.Reason != MemberReplaced
}

func (s *Snapshot) failuresOf(c *adminv1.Consumer) *consumerFailures {
	if found := s.failuresByConsumer()[c.Name]; found != nil {
		return found
	}
	return new(consumerFailures)
}

// exceeds reports whether the failures are more than a fraction of the records that the consumer processes, either
// in the last minute or in the last FailureWindow.
func (t *failureSum) exceeds(fraction float64, c *adminv1.Consumer) bool {
	return slices.ContainsFunc([]time.Duration{time.Minute, FailureWindow}, func(last time.Duration) bool {
		return float64(t.countInLast(last)) > fraction*c.Speed*last.Seconds()
	})
}

// lastError adds the text of the last error to the explanation, if there is one.
func (f *Finding) lastError(t *failureSum) *Finding {
	if t.Words != "" {
		f.because("The last error: %q.", t.Words)
	}
	return f
}

// examineDiscarded reports the records that a queue has dropped or dead-lettered.
func (s *Snapshot) examineDiscarded(found *Findings, c *adminv1.Consumer) {
	failures := s.failuresOf(c)
	if t := &failures.dropped; t.Total > 0 {
		f := found.add(levelNote, "consumer-dropping", AboutConsumer(c), "Queue %s has dropped %s, last %s ago.", c.Name,
			prose.Plural(t.Total, "record"), prose.Roughly(t.Ago)).
			because("Its workers have rejected them or failed on each delivery, and the queue keeps no dead letters.").
			lastError(t).
			do("Fix the worker. To keep such records, give the queue a dead-letter subject, or store a NATS consumer's advisories in a stream.")
		if c.Queue.GetDiscardFailed() {
			f.because("Its setting discard_failed asks for that.")
		} else if t.isOngoing() && t.exceeds(manyDiscarded, c) {
			f.Level = LevelProblem
		} else if t.Ago < FailureWindow && (t.About.Detail != wire.DetailTerminated || t.exceeds(manyDiscarded, c)) {
			f.Level = levelWarning
		}
		incomplete := slices.ContainsFunc(s.Nodes, func(n *Node) bool { return len(n.crashes()) > 0 || !n.Reachable })
		if incomplete {
			f.because("It may have dropped more: a node is down, or has lost its last counts in a crash.")
		}
		for _, st := range s.StreamsOf(c) { // one by one, because another team may have a queue with this name
			s.adviseRewind(f, c, st, failures.droppedSince[st.Id], incomplete)
		}
	}
	if t := &failures.deadLettered; t.Total > 0 {
		f := found.add(levelNote, "consumer-dead-letters",
			AboutConsumer(c), "Queue %s has dead-lettered %s, last %s ago.", c.Name,
			prose.Plural(t.Total, "record"), prose.Roughly(t.Ago)).
			because("Its workers have rejected them or failed on each delivery.").
			lastError(t).
			do("Fix the worker.")
		if (t.isOngoing() || t.countInLast(FailureWindow) >= fewDeadLetters) && t.exceeds(manyDiscarded, c) {
			f.Level = levelWarning
		}
		if c.Queue.GetDeadLetter() != "" { // a NATS consumer has advisories instead
			f.do("Then run the dead letters again:", "consumer", "redrive", operand(c.Name))
		}
	}
}

// adviseRewind adds a seek command that redelivers the dropped records of a stream, and skips none of the backlog.
// oldestDropped is when the oldest of them was stored, in Unix ms; 0 if that is not known. incomplete says that earlier
// records may have been dropped too.
func (s *Snapshot) adviseRewind(f *Finding, c *adminv1.Consumer, st *Stream, oldestDropped int64, incomplete bool) {
	if oldestDropped == 0 {
		return
	}
	age := s.Now.Sub(time.UnixMilli(oldestDropped))
	safe := c.UnknownPartitions == 0
	for _, p := range c.PartitionStates {
		if p.Stream == st.Name {
			exact := p.Lag.GetOldest() != nil && st.Tiering == nil // the age of a backlog in object storage is an estimate
			age = max(age, s.storedFor(p))
			safe = safe && p.Delayed == 0 && (p.Lag.GetRecords() == 0 || exact)
		}
	}
	if !safe {
		f.do("A seek could skip unacked records of stream " + st.Name + ". Ask again when the queue has no backlog and no delayed records there.")
		return
	}
	f.do("Then redeliver those that the stream still has. This also repeats the acked records since that time:",
		"consumer", "seek", operand(c.Name), s.Now.Add(-age).UTC().Format(time.RFC3339), "--stream", st.Name)
	if incomplete {
		f.do("If the worker began to fail before that time, seek to an earlier one.")
	}
}

// examineRetries finds a consumer that makes progress, but only with many redeliveries or rebalances.
func (s *Snapshot) examineRetries(found *Findings, c *adminv1.Consumer) {
	failures := s.failuresOf(c)
	if t := &failures.redelivered; t.isOngoing() && t.exceeds(manyRedelivered, c) {
		found.add(levelWarning, "consumer-failing", AboutConsumer(c), "Queue %s has had %s %s.", c.Name,
			prose.Numbered(t.countInLast(FailureWindow), "redelivery", "redeliveries"), t.describePeriod()).
			because("Its workers fail, exit, or take longer than the ack wait of %s. They ack %s.",
				prose.Duration(cmp.Or(c.Queue.GetAckWait().AsDuration(), consumers.DefaultAckWait)),
				prose.Rate(c.Speed)).
			lastError(t).
			do("Fix the worker, or give it a longer ack wait. See the settings and the oldest records:",
				"consumer", "show", operand(c.Name))
	}
	if t := &failures.rewound; t.isOngoing() {
		found.add(levelWarning, "consumer-rewinding", AboutConsumer(c),
			"The offsets of consumer %s have moved back repeatedly %s.", c.Name, t.describePeriod()).
			because("It gets these records again. Its client seeks at each start, "+
				"or two clients commit under this name without joining the group.").
			do("Remove that seek, or give each application its own group id. See its offsets:",
				"consumer", "show", operand(c.Name))
	}
	if failures.lost.isOngoing() || failures.rebalances.repeats(churnSteps) {
		explainRebalances(found, &failures.rebalances).do("See its members:", "consumer", "show", operand(c.Name))
	}
}

func explainRebalances(found *Findings, t *failureSum) *Finding {
	f := found.add(levelWarning, "consumer-rebalancing", KindConsumer+" "+t.Consumer,
		"Consumer group %s keeps rebalancing: members have left it repeatedly %s.", t.Consumer, t.describePeriod())
	f.because("%s Each time, partitions pause and uncommitted records are processed again.", f.lastExit(t))
	if t.Reason == MemberLost && t.Session > 0 {
		f.do("If its members keep running, raise session.timeout.ms, and keep heartbeat.interval.ms below a third of it.")
	}
	return f.do("Look in the logs of its members for crashes, and for pauses longer than the session timeout or poll interval.")
}

const sharedID = "Unless it has restarted, several members share that name or group.instance.id, and fence each other: give each its own."

// lastExit returns a sentence that says how the last member has left a group. If another member has replaced it,
// lastExit also sets f.sharedID.
func (f *Finding) lastExit(t *failureSum) string {
	if t.Reason == MemberReplaced {
		f.sharedID = true
		return "Member " + t.Words + " was replaced " + prose.Roughly(t.Ago) + " ago. " + sharedID
	}
	if t.Reason == MemberLost && t.Session > 0 {
		return fmt.Sprintf(
			"Member %s lost its session %s ago: it sent no heartbeat within its session timeout of %s, or missed a rebalance.",
			t.Words, prose.Roughly(t.Ago), prose.Duration(t.Session))
	}
	how := " left "
	if t.Reason == MemberLost {
		how = " lost its connection or session "
	}
	return "Member " + t.Words + how + prose.Roughly(t.Ago) + " ago."
}

// allFail reports whether a queue acks nothing, and redelivers far more than the oldest records of its partitions. A
// worker that crashes on one record also loses the others that it holds, so that does not count.
func (f *consumerFailures) allFail(c *adminv1.Consumer, blocked []*adminv1.ConsumerPartition) bool {
	failuresOfOldest := uint64(0)
	for _, p := range blocked {
		failuresOfOldest += uint64(max(p.Oldest.Failures, 1))
		if p.Oldest.Rejected {
			return false
		}
	}
	acksNothing := c.Speed == 0 && len(c.Members) > 0
	workerCrashed := f.redelivered.About.Detail == wire.DetailMemberLost
	idle := c.MostIdle.GetIdle().AsDuration()
	return acksNothing && !workerCrashed && f.redelivered.countInLast(idle) > 3*failuresOfOldest
}

// explainAllFail adds the finding for a queue for which allFail holds. p is its most blocked partition.
func (s *Snapshot) explainAllFail(
	found *Findings, c *adminv1.Consumer, redelivered *failureSum, p *adminv1.ConsumerPartition,
) {
	found.add(LevelProblem, "consumer-stuck", AboutConsumer(c),
		"Queue %s is stuck: its workers get many records, and ack none.", c.Name).
		because("It has %s, and %s %s. So all records fail, unless one fails each batch; the oldest is at offset %d of %s/%d.",
			s.describeLag(c),
			prose.Numbered(redelivered.countInLast(FailureWindow), "redelivery", "redeliveries"),
			redelivered.describePeriod(),
			p.Oldest.Offset, p.Stream, p.Partition).
		lastError(redelivered).
		do("Look in their logs for a dependency that is down, a bad release, or a missing ack. The queue then continues by itself:",
			"consumer", "show", operand(c.Name))
}
