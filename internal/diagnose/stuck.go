package diagnose

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// explainStuck adds a finding for a consumer that processes nothing in some partitions. stuck lists them, the most idle
// one first. It names the most likely cause, and offers commands to read and skip a record if one is suspect.
func (s *Snapshot) explainStuck(found *Findings, c *adminv1.Consumer, stuck []*adminv1.ConsumerPartition) {
	p := c.MostIdle
	if len(stuck) > 0 { // otherwise its members keep exiting
		p = stuck[0]
	}
	f := found.add(LevelProblem, "consumer-stuck", AboutConsumer(c),
		"Consumer %s is stuck: it has processed nothing in %s/%d for %s.", c.Name, p.Stream, p.Partition,
		prose.Roughly(p.Idle.AsDuration())).
		because("It has %s.", s.describeLag(c))
	if st := s.Named[p.Stream]; st != nil && int(p.Partition) < len(st.Groups) {
		if n := s.Node(st.Groups[p.Partition].Leader); n != nil && s.membersCutOff(c, st, n) {
			f.because("Its members do not seem to reach node %d, which leads that partition.", n.Id).
				do("Look at that node:", "why", "node", n.Id)
			return
		}
	}
	offset := max(p.Position, p.StartOffset, p.Oldest.GetOffset())
	// The first cause that fits wins. The cases that return give their own advice; the others share the advice after
	// the switch.
	switch failures := s.failuresOf(c); {
	case failures.replaced.isOngoing():
		f.because("Its members keep being replaced. %s", f.lastExit(&failures.replaced)).
			do("Compare the ids of its members, and look in their logs for crashes:", "consumer", "show", operand(c.Name))
		return
	case failures.exitsWithin(p.Idle.AsDuration()) && failures.leavesByItself():
		f.because("Its members keep leaving and rejoining without a commit there. A Kafka client does that if a batch takes longer than "+
			"max.poll.interval.ms, or if its application closes it after an error at offset %d or later. %s",
			offset, f.lastExit(&failures.exits)).
			do("Look in their logs. Raise max.poll.interval.ms, take smaller batches, or fix the error. See its members:",
				"consumer", "show", operand(c.Name))
		return
	case failures.exitsWithin(p.Idle.AsDuration()):
		f.because("Its members keep joining and exiting without a commit there, "+
			"so they probably crash on the record at offset %d or soon after it. %s",
			offset, f.lastExit(&failures.exits))
	case len(c.Members) == 0:
		f.because("Its workers keep exiting without an ack.").lastError(&failures.redelivered)
	case c.Queue == nil && p.Owner != "" && len(stuck) > 1 && c.Speed == 0:
		f.because("Its members are connected, but commit in none of its %d partitions with a backlog, so they do not commit at all, or hang. "+
			"Each rebalance or restart delivers that backlog again.", len(stuck)).
			do("If they process records, make them commit: check enable.auto.commit and its interval, or their own commit calls.").
			do("If not, look in their logs what they wait for. See the members and offsets:",
				"consumer", "show", operand(c.Name))
		return
	case c.Queue == nil && p.Owner != "" && s.isKafka(c) && worksElsewhere(c, p):
		f.because("Member %s commits in its other partitions. It has paused this one and not resumed it, "+
			"or keeps retrying the record at offset %d.",
			p.Owner, offset)
	case c.Queue == nil && p.Owner != "" && s.isKafka(c):
		f.because("Member %s has paused the partition, hangs, fails on the record at offset %d, or does not commit.",
			p.Owner, offset)
	case c.Queue == nil && p.Owner != "":
		f.because("The client %s is connected, but hangs, fails on the record at offset %d, or does not commit.",
			p.Owner, offset)
	case c.Queue == nil && c.Speed > 0:
		explainUnread(f, c)
		return
	case p.InFlight > 0 || p.Waiting > 0:
		f.because("Its workers hold %s without an answer, and %s waiting for another delivery.",
			prose.Plural(p.InFlight, "record"), prose.Numbered(p.Waiting, "is", "are"))
	default:
		f.because("Its clients are connected, but ask for no records: %s.", prose.SomeNames(c.Members))
	}
	if len(stuck) > 1 {
		f.because("It is stuck in %d partitions, so the cause may be in another one.", len(stuck))
	}
	f.do("Look at the application log, and fix or restart it. See all partitions and their members:",
		"consumer", "show", operand(c.Name))
	exits := s.failuresOf(c).exitsWithin(p.Idle.AsDuration())
	if c.Queue != nil || (len(stuck) > 1 && !exits) { // no record is suspect
		return
	}
	s.adviseRead(f, c, p, offset)
	if exits || !s.isKafka(c) { // a Kafka client does not say that it has paused
		s.adviseSkip(f, c, "Only if its log blames that record, skip it. The consumer then never gets it:",
			"consumer", "seek", operand(c.Name), offset+1, "--stream", p.Stream, "--partition", p.Partition)
	}
}

// maxReads limits the commands that a finding offers for one record.
const maxReads = 3

// adviseRead adds the command that prints a record. It uses the consumer's filters, which its permissions cover. If the
// record's subject is unknown, each filter for that stream gets a command.
func (s *Snapshot) adviseRead(f *Finding, c *adminv1.Consumer, p *adminv1.ConsumerPartition, offset uint64) {
	subjects := []string{">"}
	commandsLeft := maxReads
	if subject := p.Oldest.GetSubject(); subject != "" && p.Oldest.Offset == offset {
		subjects = []string{subject}
		commandsLeft = 1
	} else if st := s.Named[p.Stream]; st != nil {
		subjects = slices.Concat(st.Subjects, st.FormerSubjects)
	}
	text := "Read the record:"
	at := fmt.Sprint("offset:", offset)
	for _, filter := range c.Filters {
		if commandsLeft > 0 &&
			slices.ContainsFunc(subjects, func(subject string) bool { return wire.Overlap(filter, subject) }) {
			f.do(text, "sub", operand(filter), "--partition", fmt.Sprintf("%s/%d", p.Stream, p.Partition), "--from", at,
				"--until", at)
			text = "If that prints no record, try another of the consumer's filters:"
			commandsLeft--
		}
	}
}

// explainUnread explains a group that works, except in partitions that no member owns.
func explainUnread(f *Finding, c *adminv1.Consumer) {
	var unread []string
	atStart := " It is still at offset 0 there, as in added partitions."
	for _, p := range c.PartitionStates {
		if p.Owner == "" && p.Idle.AsDuration() >= ShortStall {
			unread = append(unread, fmt.Sprintf("%s/%d", p.Stream, p.Partition))
			if p.Position > 0 {
				atStart = ""
			}
		}
	}
	f.because("It commits in other partitions, but no member seems to read %s.%s", prose.SomeNames(unread), atStart).
		do("Check that all its clients work, and still subscribe to that stream. If partitions were added, restart them, "+
			"and extend any fixed list of partitions that they assign. See all partitions:",
			"consumer", "show", operand(c.Name))
}

// largestTurn is how many records of one partition a member may process before it moves on to the next partition.
const largestTurn = 1 << 16

// stuckIn returns the partitions in which a consumer makes no progress, the most idle one first. Clients process a large
// fetch of one partition before the next, so a partition may wait while its owner works off the backlog of another.
func (s *Snapshot) stuckIn(c *adminv1.Consumer) (stuck []*adminv1.ConsumerPartition) {
	if c.MostIdle == nil {
		return nil
	}
	all := []*adminv1.ConsumerPartition{c.MostIdle} // in a listing of consumers, PartitionStates may lack it
	for _, p := range c.PartitionStates {
		if p.Stream != c.MostIdle.Stream || p.Partition != c.MostIdle.Partition {
			all = append(all, p)
		}
	}
	prefetchTime := prefetchWait(c)
	// busy has the members that work off a backlog in some partition. All workers of a queue count as the member "".
	busy := make(map[string]bool)
	for _, p := range all {
		works := p.Idle.AsDuration() < stallTimeout(c) && !p.MembersPaused && (p.Owner != "" || c.Queue != nil)
		if works && (s.storedFor(p) >= stallTimeout(c) || s.catchesUp(p)) {
			busy[p.Owner] = true
		}
	}
	for _, p := range all {
		idle := p.Idle.AsDuration()
		// Even a busy member should have come to this partition by now.
		passedOver := idle >= FailureWindow && idle.Seconds()*c.Speed > largestTurn*float64(c.Partitions)
		if c.Queue != nil {
			passedOver = idle >= stallTimeout(c)+prefetchTime
		}
		if idle >= stallTimeout(c) && (!busy[p.Owner] || passedOver) {
			stuck = append(stuck, p)
		}
	}
	slices.SortStableFunc(stuck, func(a, b *adminv1.ConsumerPartition) int {
		return cmp.Compare(b.Idle.AsDuration(), a.Idle.AsDuration())
	})
	return stuck
}

// prefetchWait returns how long a record may wait at a worker: twice the time that the workers need for all records
// that they have prefetched.
func prefetchWait(c *adminv1.Consumer) time.Duration {
	var records, secondsEach float64
	for _, p := range c.PartitionStates {
		records += float64(max(p.InFlight, min(p.Lag.GetRecords(), 1)))
		acksRecords := p.Speed > 0 || (p.Idle != nil && p.Idle.AsDuration() < stallTimeout(c))
		if acksRecords {
			secondsEach = min(1/c.Speed, stallTimeout(c).Seconds())
		}
	}
	return time.Duration(min(2*(records-1)*secondsEach, FailureWindow.Seconds())) * time.Second
}

// catchesUp reports whether a consumer has just processed far more records in a partition than have arrived.
func (s *Snapshot) catchesUp(p *adminv1.ConsumerPartition) bool {
	st := s.Named[p.Stream]
	return st != nil && int(p.Partition) < len(st.Groups) && p.Speed > 2*st.Groups[p.Partition].Records
}

// worksElsewhere reports whether the owner of a stuck partition seems to commit in another one.
func worksElsewhere(c *adminv1.Consumer, stuck *adminv1.ConsumerPartition) bool {
	return c.Speed > 0 && slices.ContainsFunc(c.PartitionStates, func(p *adminv1.ConsumerPartition) bool {
		return p.Owner == stuck.Owner && p.Idle.AsDuration() < ShortStall/2 &&
			(p.Lag.GetRecords() > 0 || len(c.Members) == 1)
	})
}
