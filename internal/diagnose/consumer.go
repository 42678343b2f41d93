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

// ShortStall is how long an application may work on a record before consumer show mentions it.
const ShortStall = 30 * time.Second

const (
	// A record of a queue is stuck when it has failed manyFailures times and has been the oldest for failingFor.
	manyFailures = 5
	failingFor   = 10 * time.Second

	longPause      = 30 * time.Minute // an operator may have forgotten a pause that is longer
	abandonedAfter = time.Hour        // a consumer without members may be abandoned if its lag is this old

	// A consumer keeps up if it processes at least this fraction of the rate at which records arrive.
	keepingUp = 0.9
	// If more than this fraction of a lag belongs to one key or one member, more members or partitions gain little.
	mostCrowding = 0.8
)

var consumerChecks = []string{"consumers: a client uses them, they process records, keep up, and lose nothing to retention"}

// AboutConsumer is the name by which findings refer to the consumer.
func AboutConsumer(c *adminv1.Consumer) string { return "consumer " + c.Name }

// ReadsNoStream reports whether a consumer has only its settings, as after the removal of its last stream.
func ReadsNoStream(c *adminv1.Consumer) bool {
	return len(c.Streams) == 0 && c.Partitions+c.UnknownPartitions == 0
}

// AllSilent reports whether a consumer has partitions, and none answers. Its lag and its members are then not known.
func AllSilent(c *adminv1.Consumer) bool { return c.Partitions == 0 && c.UnknownPartitions > 0 }

// describeConsumer says what a consumer does at present.
func (s *Snapshot) describeConsumer(c *adminv1.Consumer) string {
	if AllSilent(c) {
		return fmt.Sprintf("reads %s; none of its partitions answers", prose.SomeNames(c.Filters))
	}
	return fmt.Sprintf("reads %s with %s; processes %s; %s", prose.SomeNames(c.Filters),
		prose.Plural(len(c.Members), "member"), prose.Rate(c.Speed), s.describeLag(c)) + s.describeDelays(c, "; ")
}

// describeDelays returns the separator and a phrase about the delayed records of a queue, or "" if it has none.
func (s *Snapshot) describeDelays(c *adminv1.Consumer, separator string) string {
	if c.Delayed == 0 {
		return ""
	}
	return separator + DescribeDelayed(c.Delayed, c.NextDue.AsTime().Sub(s.Now))
}

// DescribeDelayed says how many records a queue holds back, and how long it is until the first one is due.
func DescribeDelayed(records uint64, next time.Duration) string {
	return fmt.Sprintf("%s delayed, the next due in %s", prose.Plural(records, "record"), prose.Roughly(max(next, 0)))
}

// describeLag returns a phrase such as "a lag of 900 records, the oldest 2s old".
func (s *Snapshot) describeLag(c *adminv1.Consumer) string {
	if c.Lag.GetRecords() == 0 {
		return "no lag"
	}
	text := prose.AtMost(c.Lag.AtMost, prose.Plural(c.Lag.Records, "record"))
	if c.Lag.Oldest != nil {
		text += ", the oldest " + prose.Roughly(s.Lag(c)) + " old"
	}
	return "a lag of " + text
}

// examineConsumers adds what is wrong with consumers. The idle Kafka groups among them get one finding together.
func (s *Snapshot) examineConsumers(found *Findings, all []*adminv1.Consumer) {
	var idle []string
	for _, c := range all {
		if s.Unwatched[c.Name] && len(c.Members) == 0 && s.servedHere(c) != nil {
			idle = append(idle, c.Name)
		} else {
			s.examineConsumer(found, c)
		}
	}
	if len(idle) > 0 {
		found.add(levelWarning, "groups-idle", "cluster", "No client uses %s: %s.",
			prose.Plural(len(idle), "Kafka consumer group"), prose.SomeNames(idle)).
			because("The cluster has so many idle groups that they get no lag metrics, forecasts or findings of their own.").
			do("To examine one:", "why", "consumer", operand(idle[0])).
			do("To delete such groups automatically, set or lower kafka.group-expiry on all nodes.")
	}
}

// Temporary reports whether a consumer with this expiry is meant to end with its client.
func Temporary(expire time.Duration) bool { return expire > 0 && expire <= abandonedAfter }

// examineConsumer adds what is wrong with a consumer.
func (s *Snapshot) examineConsumer(found *Findings, c *adminv1.Consumer) {
	if tracksRedrives(c) {
		return
	}
	examineImported(found, c)
	here := s.servedHere(c)
	if here == nil {
		s.examineDiscarded(found, c)
		if len(c.Members) > 0 { // a client reads this standby
			s.examineLost(found, c)
		}
		return
	}
	c = here
	examineFailedJobs(found, c)
	var own Findings
	membersKeepExiting := s.failuresOf(c).exitsWithin(c.MostIdle.GetIdle().AsDuration())
	awaitsExpiry := Temporary(c.Expire.AsDuration()) && len(c.Members) == 0 && !membersKeepExiting
	if awaitsExpiry { // nobody waits for its records
		s.examineDiscarded(found, c)
		return
	}
	if p := pausedIn(c); p != nil {
		s.explainPaused(&own, c, p)
	} else if c.Lag.GetRecords() > 0 && !s.waitsForCluster(c) && !s.examineCoordinated(&own, c) {
		s.examineProgress(&own, c)
		if len(own) > 0 {
			s.explainObstacles(&own[0], c)
		}
	}
	s.examineDiscarded(&own, c)
	retriesExplained := own.has("consumer-paused") || own.Serious().has(
		"consumer-stuck", "consumer-full", "consumer-rebalancing", "consumer-dropping", "consumer-dead-letters")
	if !retriesExplained {
		s.examineRetries(&own, c)
	}
	*found = append(*found, own...)
	s.examineLosing(found, c)
	s.examineLost(found, c)
}

// examineImported adds a finding for a consumer whose definition the cluster had to choose.
func examineImported(found *Findings, c *adminv1.Consumer) {
	if c.ImportNote == "" {
		return
	}
	found.add(levelWarning, "consumer-imported", AboutConsumer(c),
		"Consumer %s may not have the settings or streams that its application expects.", c.Name).
		because("An upgrade or a restore had to choose them: %s. No offset has moved.", c.ImportNote).
		do("Check its filters, streams and settings:", "consumer", "show", operand(c.Name)).
		do("If they are wrong, change them in its application or with tidewire apply. If they are right:",
			"consumer", "confirm", operand(c.Name))
}

// waitsForCluster reports whether a trouble of the cluster keeps a consumer from its records. The finding about that
// trouble is then the cause.
func (s *Snapshot) waitsForCluster(c *adminv1.Consumer) bool {
	return slices.ContainsFunc(s.StreamsOf(c), func(st *Stream) bool { return s.holdsUp(st, len(c.Members) > 0) })
}

// holdsUp reports whether a stream cannot be read, or cannot store the commits and acks of a consumer with members.
func (s *Snapshot) holdsUp(st *Stream, hasMembers bool) bool {
	leaderless := func(g Group) bool { return g.Leader == 0 || !s.canHaveLeader(&g, noNode) }
	cannotReadTier := func(n *Node) bool { return n.Unread != "" && st.Tiering != nil }
	return slices.ContainsFunc(st.Groups, leaderless) ||
		(hasMembers && len(s.stopped(st)) > 0) ||
		slices.ContainsFunc(s.nodesOf(st), cannotReadTier)
}

// stallTimeout returns how long a consumer may work on a record before it counts as stalled.
func stallTimeout(c *adminv1.Consumer) time.Duration {
	return max(ShortStall, c.Queue.GetAckWait().AsDuration())
}

// pausedIn returns a partition whose pause explains why a consumer gets nothing, or nil. The one with the longest idle
// time decides, because a pause elsewhere may be that of another consumer with the same name.
func pausedIn(c *adminv1.Consumer) *adminv1.ConsumerPartition {
	candidates := c.PartitionStates
	if c.MostIdle != nil {
		candidates = []*adminv1.ConsumerPartition{c.MostIdle}
	}
	for _, p := range candidates {
		if p.PausedUntil != nil {
			return p
		}
	}
	return nil
}

// explainPaused adds a finding for a consumer that is paused in p.
func (s *Snapshot) explainPaused(found *Findings, c *adminv1.Consumer, p *adminv1.ConsumerPartition) {
	level := levelNote
	end := p.PausedUntil.AsTime()
	until := ""
	if s.Lag(c) >= 2*stallTimeout(c) && end.Sub(s.Now) > longPause {
		level = levelWarning
	}
	if end.UnixMilli() < wire.PausedUntilResumed {
		until = " until " + end.Format(time.DateTime) + " UTC"
	}
	resume := []any{"consumer", "resume", operand(c.Name)}
	if len(c.Streams) > 1 { // several consumers may have the name
		resume = append(resume, "--stream", p.Stream)
	}
	found.add(level, "consumer-paused", AboutConsumer(c), "Consumer %s is paused%s.", c.Name, until).
		because("It has %s.", s.describeLag(c)).
		do("Resume it, if the reason for the pause is over.", resume...)
}

// examineProgress classifies a consumer that has lag: absent, full, stuck, paused or only behind. It adds at most one
// finding. The first case that matches wins, so the more specific causes come first.
func (s *Snapshot) examineProgress(found *Findings, c *adminv1.Consumer) {
	idle := c.MostIdle.GetIdle().AsDuration()
	timeout := stallTimeout(c)
	failures := s.failuresOf(c)
	restarts := failures.exitsWithin(idle) || failures.redelivered.isOngoing()
	absent := len(c.Members) == 0 && !restarts
	justCreated := failures.exits.Total == 0 && idle < time.Second // its first member may be joining
	blocked := blockedIn(c, timeout)
	stuck := s.stuckIn(c)
	pausedByMembers := func(p *adminv1.ConsumerPartition) bool { return p.MembersPaused && s.storedFor(p) >= s.Lag(c) }
	// A consumer that only commits seldom is as idle as it is behind, so only the lag beyond its idle time counts.
	excessLag := s.Lag(c) - idle
	switch {
	case c.MostIdle.GetHalted() != "":
		found.add(LevelProblem, "consumer-stuck", AboutConsumer(c),
			"Consumer %s is stuck: the client that created it has lost a permission.", c.Name).
			because("The node says: %s.", c.MostIdle.Halted).
			because("It has %s.", s.describeLag(c)).
			do("Restore the permission, or create the consumer again from a NATS client that has it. The consumer keeps its acks.")
	case !restarts && failures.leavesByItself() && failures.exitsWithin(s.Lag(c)) && !failures.mayDeploy():
		// A Kafka member that polls too seldom leaves its group. It commits a little each time, so it does not look stuck.
		explainRebalances(found, &failures.exits).
			because("It has %s. %s", s.describeLag(c), pollTimeout).
			do("If so, raise max.poll.interval.ms, or take smaller batches.")
	case absent && (justCreated || slices.ContainsFunc(c.PartitionStates, (*adminv1.ConsumerPartition).GetRejoining)):
		// A member is about to join, so there is nothing to report.
	case absent:
		s.explainAbsent(found, c, failures)
	case fullOfFailed(c):
		// examineFailedJobs reports that.
	case c.Full:
		f := found.add(LevelProblem, "consumer-full", AboutConsumer(c),
			"Queue %s is full: so many records wait that it delivers no later ones.", c.Name).
			because("Each partition has %s.", QueueLimits())
		if c.Delayed > 0 {
			f.because("It has %s. Delayed records count for these limits, and hold back later ones that are due.",
				s.describeDelays(c, "")).
				do("Give records with long delays a stream of their own, or give the stream more partitions.")
		}
		if len(blocked) > 0 {
			s.explainRecord(f, c, blocked)
		}
		f.do("See where it is full:", "consumer", "show", operand(c.Name))
	case len(blocked) > 0 && failures.allFail(c, blocked):
		s.explainAllFail(found, c, &failures.redelivered, blocked[0])
	case len(blocked) > 0:
		s.explainBlocked(found, c, blocked)
	case len(stuck) > 0, restarts && c.Queue == nil:
		s.explainStuck(found, c, stuck)
	case slices.ContainsFunc(c.PartitionStates, pausedByMembers):
		level := levelNote
		if s.Lag(c) >= longPause {
			level = levelWarning
		}
		found.add(level, "consumer-paused", AboutConsumer(c), "Consumer %s is paused by its application.", c.Name).
			because("It has %s.", s.describeLag(c)).
			do("If that is not intended, look in its log why it does not call Resume.")
	case idle >= timeout:
		s.explainBehind(found, c).
			because("It has committed nothing in %s/%d for %s, while that member works on another partition.",
				c.MostIdle.Stream, c.MostIdle.Partition, prose.Roughly(idle))
	case s.Lag(c) >= 2*timeout:
		s.explainBehind(found, c)
	case excessLag >= timeout, excessLag >= timeout/3 && c.Speed < keepingUp*s.arrivalRate(c):
		s.explainBehind(found, c).after(burstGrace)
	}
}

// explainAbsent adds a finding for a consumer with a backlog and no members.
func (s *Snapshot) explainAbsent(found *Findings, c *adminv1.Consumer, failures *consumerFailures) {
	f := found.add(LevelProblem, "consumer-absent", AboutConsumer(c),
		"Consumer %s is stuck: no client reads its records.", c.Name).
		because("It has %s.", s.describeLag(c)).
		do("Start its application, or look in its log why it has exited. See where it has stopped:",
			"consumer", "show", operand(c.Name))
	for _, n := range s.Nodes {
		if !n.Reachable && n.HeardTime != nil && (s.Now.Sub(n.HeardTime.AsTime())-s.Lag(c)).Abs() < 2*FailureStep {
			f.because("It stopped at about the same time as node %d, so its clients may know only the address of that node.",
				n.Id).
				do("Give its clients the addresses of all nodes.")
			break
		}
	}
	if failures.exits.Total > 0 {
		f.because("%s", f.lastExit(&failures.exits))
		if s.seemsToChangeGroupID(c) {
			f.Do = nil
			f.because("That client has left several groups on this stream, one after the other. It seems to take a new group id at each start.").
				do("Give it a fixed group id, or it repeats or skips records after each start. See its groups:",
					"consumer", "ls").
				do("If these are different applications, start them again.")
		} else if failures.leavesByItself() {
			f.because(pollTimeout)
		}
	} else if s.Lag(c) >= abandonedAfter && failures.redelivered.Total == 0 && c.PausedUntil == nil {
		s.adviseSkip(f, c, "If the consumer is not needed any more, delete it and its offsets:",
			"consumer", "rm", operand(c.Name))
	}
}

// adviseSkip adds a remedy that skips or rejects records. If the cluster, the network or a quota may be why the
// application fails, it advises against that instead.
func (s *Snapshot) adviseSkip(f *Finding, c *adminv1.Consumer, text string, args ...any) {
	switch {
	case slices.ContainsFunc(s.Nodes, func(n *Node) bool { return s.verdict(n.Id).Lossy }):
		f.do("Do not skip or reject records yet: the network loses packets, which may be the cause.")
	case len(c.Members) > 0 && c.Queue == nil && len(s.suspectedCauses(c)) > 0:
		f.do("Do not skip or reject records yet: a quota or the network of a client may be the cause.")
	case !s.outage():
		f.do(text, args...)
	default:
		f.do("Do not skip or reject records yet: a stream of the cluster takes no publishes, which may be the cause.")
	}
}

// blockedIn returns the partitions in which the oldest record of a queue stays unacked, even if later records are
// acked. The partitions with the most failures come first.
func blockedIn(c *adminv1.Consumer, timeout time.Duration) (all []*adminv1.ConsumerPartition) {
	prefetchTime := prefetchWait(c)
	for _, p := range c.PartitionStates {
		failures := p.Oldest.GetFailures()
		held := p.PositionIdle.AsDuration()
		if c.Queue == nil || p.Oldest == nil {
			continue
		}
		failsOften := failures >= manyFailures && held >= failingFor
		failsLong := failures > 0 && held >= timeout
		workerHangs := p.InFlight > 0 && held >= 2*timeout+prefetchTime
		if failsOften || failsLong || workerHangs {
			all = append(all, p)
		}
	}
	slices.SortStableFunc(all, func(a, b *adminv1.ConsumerPartition) int {
		return cmp.Compare(b.Oldest.Failures, a.Oldest.Failures)
	})
	return all
}

// explainBlocked adds a finding for a queue with a record that is not finished.
func (s *Snapshot) explainBlocked(found *Findings, c *adminv1.Consumer, blocked []*adminv1.ConsumerPartition) {
	p := blocked[0]
	level := LevelProblem
	if c.Queue.MaxDeliveries > 0 && p.Oldest.Failures > 0 && !p.Oldest.Rejected { // it ends by itself
		level = levelWarning
	}
	f := found.add(level, "consumer-stuck", AboutConsumer(c), "Queue %s is stuck at offset %d of %s/%d.",
		c.Name, p.Oldest.Offset, p.Stream, p.Partition)
	s.explainRecord(f, c, blocked)
	f.because("The queue has %s.", s.describeLag(c))
	if len(blocked) > 1 {
		f.because("It is also stuck in %s.", prose.Plural(len(blocked)-1, "other partition")).
			do("See all partitions:", "consumer", "show", operand(c.Name))
	}
}

// explainRecord says why the oldest record of the first blocked partition is not finished, and what helps.
func (s *Snapshot) explainRecord(f *Finding, c *adminv1.Consumer, blocked []*adminv1.ConsumerPartition) {
	p := blocked[0]
	r := blocked[0].Oldest
	f.because("%s.", DescribeRecord(r))
	if len(r.Key) > 0 {
		f.because("Later records with this key wait for it.")
	}
	switch {
	case r.Rejected:
		f.because("The queue has stopped redelivering it, but cannot store its dead letter.").
			do("See what becomes of dead letters:", "why", "subject", operand(c.Queue.DeadLetter))
		return
	case r.Failures == 0:
		f.because("A worker has had it for %s.", prose.Roughly(p.PositionIdle.AsDuration())).
			do("If the worker hangs, restart it.")
		if len(blocked) > 1 { // it may only have prefetched this record
			return
		}
	case c.Queue.MaxDeliveries == 0:
		f.because("The queue redelivers a failing record without limit.").
			do("Fix the worker. The queue then continues by itself.")
	default:
		f.because("The queue stops redelivering it after %s.", prose.Numbered(c.Queue.MaxDeliveries,
			"delivery", "deliveries")).
			do("Fix the worker. The queue then continues by itself.")
	}
	s.adviseRead(f, c, p, r.Offset)
	text := "To dead-letter the record:"
	switch {
	case c.Queue.DeadLetter != "":
	case c.Queue.CanKeepFailed && !c.Queue.DiscardFailed:
		text = "To keep the record as a failed job:"
	default:
		text = "To drop the record; the queue keeps no dead letters:"
	}
	s.adviseSkip(f, c, text, "consumer", "reject", operand(c.Name), r.Offset, "--stream", p.Stream,
		"--partition", p.Partition)
}

// mostKey is how many bytes of a key a text shows.
const mostKey = 100

// describePlace returns the offset of a record, with its key or subject.
func describePlace(r *adminv1.UnfinishedRecord) string {
	text := fmt.Sprintf("at offset %d", r.Offset)
	switch {
	case len(r.Key) > mostKey:
		text += fmt.Sprintf(" with a key that begins with %q", r.Key[:mostKey])
	case len(r.Key) > 0:
		text += fmt.Sprintf(" with the key %q", r.Key)
	case r.Subject != "":
		text += " with the subject " + r.Subject
	}
	return text
}

// DescribeRecord names an unfinished record and its failures, in a sentence without its full stop.
func DescribeRecord(r *adminv1.UnfinishedRecord) string {
	text := "The record " + describePlace(r)
	if r.Failures == 0 {
		return text + " is not acked"
	}
	text += " has failed " + prose.Plural(r.Failures, "time")
	if r.LastError != "" {
		text += fmt.Sprintf(", last with %q", r.LastError)
	}
	return text
}

// examineMembers explains why a client may get no records from a healthy consumer. It runs only if the user asks about
// that consumer.
func (s *Snapshot) examineMembers(found *Findings, c *adminv1.Consumer) {
	if c.UnknownPartitions > 0 {
		found.add(LevelProblem, "consumer-unserved", AboutConsumer(c),
			"Consumer %s gets nothing from %s without a leader.", c.Name, prose.Plural(c.UnknownPartitions, "partition")).
			do("Look at the entire cluster:", "why")
		return
	}
	if ReadsNoStream(c) {
		found.add(levelNote, "consumer-no-stream", AboutConsumer(c), "Consumer %s reads no stream.", c.Name).
			because("It keeps its settings, and reads any new stream that captures %s from the first record.",
				prose.SomeNames(c.Filters)).
			do("See the streams:", "stream", "ls").
			do("If the consumer is not needed any more, delete it:", "consumer", "rm", operand(c.Name))
		return
	}
	if s.servedHere(c) == nil {
		return
	}
	if spare := len(c.Members) - int(c.Partitions); c.Queue == nil && spare > 0 {
		found.add(levelNote, "consumer-spare", AboutConsumer(c),
			"Consumer %s has %s for %s, so some members get nothing.",
			c.Name, prose.Plural(len(c.Members), "member"), prose.Plural(c.Partitions, "partition")).
			because("Only one member reads each partition. Another takes over if it fails.").
			do("See which members read:", "consumer", "show", operand(c.Name))
	}
	if c.Delayed > 0 {
		found.add(levelNote, "consumer-delayed", AboutConsumer(c), "Queue %s has %s.", c.Name, s.describeDelays(c, "")).
			because("Its workers get a record when its delay is over. Later records with the same key wait for it.").
			do("See its partitions:", "consumer", "show", operand(c.Name))
	} else if c.Lag.GetRecords() == 0 && c.Lost+c.Failed == 0 {
		found.add(levelNote, "consumer-caught-up", AboutConsumer(c),
			"Consumer %s has processed all records that match %s.", c.Name, prose.SomeNames(c.Filters)).
			because("Its clients get only new records.").
			do("See its offsets:", "consumer", "show", operand(c.Name)).
			do("To get old records again:", "consumer", "seek", operand(c.Name), "WHERE")
	}
}

// QueueLimits says when a queue is full.
func QueueLimits() string {
	return fmt.Sprintf(
		"limits: %s records with workers, waiting for a retry or delayed, %s runs of records waiting for their key",
		prose.Count(uint64(consumers.MaxOpen)), prose.Count(uint64(consumers.MaxRuns)))
}
