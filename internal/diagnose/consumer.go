package diagnose

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/consumers"
	"github.com/tidewire/tidewire/internal/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// ShortStall is how long a program may work on a record before consumer show mentions it.
const ShortStall = 30 * time.Second

var consumerChecks = []string{"consumers: a program uses them, they finish records, keep up, and lose nothing to retention"}

// AboutConsumer is the name by which findings refer to the consumer.
func AboutConsumer(c *adminv1.Consumer) string { return "consumer " + c.Name }

// describeConsumer says what a consumer does at present.
func (s *Snapshot) describeConsumer(c *adminv1.Consumer) string {
	return fmt.Sprintf("reads %s with %s; finishes %s; %s", prose.SomeNames(c.Filters), prose.Plural(len(c.Members), "member"), prose.Rate(c.Speed), s.left(c))
}

// left says what a consumer has not finished.
func (s *Snapshot) left(c *adminv1.Consumer) string {
	if c.Lag.GetRecords() == 0 {
		return "nothing left"
	}
	said := prose.Plural(c.Lag.Records, "record") + " left"
	if c.Lag.AtMost {
		said = "at most " + said
	}
	if c.Lag.Oldest != nil {
		said += ", the oldest " + prose.Roughly(s.Lag(c)) + " old"
	}
	return said
}

// examineConsumer adds what is wrong with a consumer.
func (s *Snapshot) examineConsumer(found *findings, c *adminv1.Consumer) {
	if c.Lag.GetRecords() == 0 {
		return
	}
	idle := c.MostIdle.GetIdle().AsDuration()
	patience := max(ShortStall, c.Queue.GetAckWait().AsDuration())
	// NATS clients are no members, but count as subscriptions.
	otherClients := slices.ContainsFunc(s.streamsOf(c), func(st *Stream) bool { return st.Activity.Subscriptions > 0 })
	switch {
	case len(c.Members) == 0 && (!otherClients || idle >= ShortStall):
		found.add(LevelProblem, "consumer-absent", AboutConsumer(c), "Consumer %s is stuck: no program takes its records.", c.Name).
			because("It has %s.", s.left(c)).do("Start its program, or look in the program's log why it cannot connect.").
			do("If the consumer is not needed any more:", "consumer", "rm", c.Name)
	case c.Full:
		found.add(LevelProblem, "consumer-full", AboutConsumer(c), "Queue %s is full: so many records wait that it gives out no later ones.", c.Name).
			because("Each partition has %s.", QueueLimits()).do("See where it is full, and the oldest record that is not finished:", "consumer", "show", c.Name).
			do("If that record always fails, make it a dead letter:", "consumer", "reject", c.Name, "OFFSET")
	case idle >= patience:
		s.explainStuck(found, c)
	case s.Lag(c) >= 2*patience:
		s.explainBehind(found, c)
	}
	s.examineLoss(found, c)
}

// explainStuck adds a consumer whose members finish nothing in a partition.
func (s *Snapshot) explainStuck(found *findings, c *adminv1.Consumer) {
	p := c.MostIdle
	f := found.add(LevelProblem, "consumer-stuck", AboutConsumer(c), "Consumer %s is stuck: it has finished nothing in %s/%d for %s.", c.Name, p.Stream, p.Partition,
		prose.Roughly(p.Idle.AsDuration())).because("It has %s.", s.left(c))
	switch {
	case c.Queue == nil && p.Owner != "":
		f.because("The program %s is connected, but hangs, fails on the record at offset %d, or does not commit.", p.Owner, max(p.Position, p.StartOffset))
	case p.InFlight > 0 || p.Waiting > 0:
		f.because("Its workers hold %s without an answer, and %s waiting for another delivery.", prose.Plural(p.InFlight, "record"), prose.Numbered(p.Waiting, "is", "are"))
		if c.Queue.GetMaxDeliveries() == 0 {
			f.because("The queue never gives up a record that fails.")
		}
	default:
		f.because("Its programs are connected, but ask for no records: %s.", prose.SomeNames(c.Members))
	}
	f.do("Look at the log of the program, and restart it. See all partitions and their members:", "consumer", "show", c.Name)
	if c.Queue == nil {
		f.do("To skip that record, which the consumer then never gets:", "consumer", "seek", c.Name, max(p.Position, p.StartOffset)+1, "--stream", p.Stream, "--partition", p.Partition)
	} else if p.Waiting > 0 {
		f.do("If the oldest record always fails, make it a dead letter:", "consumer", "reject", c.Name, max(p.Position, p.StartOffset), "--stream", p.Stream, "--partition", p.Partition)
	}
}

// explainBehind adds a consumer that works, but has old records left.
func (s *Snapshot) explainBehind(found *findings, c *adminv1.Consumer) {
	arriving := 0.0
	for _, st := range s.streamsOf(c) {
		arriving += st.Activity.PublishedRecords
	}
	f := found.add(levelWarning, "consumer-behind", AboutConsumer(c), "Consumer %s is %s behind.", c.Name, prose.Roughly(s.Lag(c))).
		because("It has %s. It finishes %s, and its streams get %s.", s.left(c), prose.Rate(c.Speed), prose.Rate(arriving))
	if gain := c.Speed - arriving; gain > 0 && float64(c.Lag.Records)/gain < fullLater.Seconds() {
		f.because("At these rates it catches up in %s.", prose.Roughly(time.Duration(float64(c.Lag.Records)/gain*float64(time.Second))))
	} else {
		f.because("At these rates it does not catch up.")
	}
	if c.Queue != nil && c.Queue.MaxDeliveries == 0 && c.MostIdle.GetWaiting() > 0 {
		f.because("Some records wait for another delivery, and the queue never gives up a record that fails.")
	}
	switch streams := s.streamsOf(c); {
	case c.Queue != nil || len(c.Members) < int(c.Partitions) || len(streams) != 1:
		f.do("Make its program faster, or run more copies of it. See where it is behind:", "consumer", "show", c.Name)
	default:
		f.do("Make its program faster. Only one member reads each partition, so more members need more partitions:",
			"stream", "edit", streams[0].Name, "--partitions", 2*streams[0].Partitions)
	}
}

// examineLoss finds a consumer whose unfinished records retention will delete.
func (s *Snapshot) examineLoss(found *findings, c *adminv1.Consumer) {
	for _, st := range s.streamsOf(c) {
		var loses *time.Time
		if age := st.Retention.GetMaxAge().AsDuration(); age > 0 && len(c.Streams) == 1 && s.Lag(c) > age/4*3 {
			loses = prose.TimeOf(c.Lag.Oldest.AsTime().Add(age))
		}
		for _, n := range s.Nodes {
			for _, f := range n.Activity.GetConsumerForecasts() {
				if f.Consumer == c.Name && f.Stream == st.Name && f.LosesTime != nil && (loses == nil || f.LosesTime.AsTime().Before(*loses)) {
					loses = prose.TimeOf(f.LosesTime.AsTime())
				}
			}
		}
		if loses == nil {
			continue
		}
		flag, value := "--max-age", "DURATION"
		if r := st.Retention; r.GetMaxAge() == nil && r.GetMaxBytes() > 0 {
			flag, value = "--max-bytes", "SIZE"
		} else if r.GetMaxAge() == nil {
			flag, value = "--max-records", "N"
		}
		found.add(levelWarning, "consumer-losing", AboutConsumer(c), "Consumer %s may lose records of stream %s %s.", c.Name, st.Name, prose.When(loses, s.Now)).
			because("The stream %s, whether consumers have finished the records or not.", st.keeps()).
			do("Keep more until the consumer has caught up:", "stream", "edit", st.Name, flag, value)
	}
}

// examineMembers says why a program gets nothing from a consumer that works. Only a question about the consumer leads here.
func examineMembers(found *findings, c *adminv1.Consumer) {
	if c.UnknownPartitions > 0 {
		found.add(LevelProblem, "consumer-unserved", AboutConsumer(c), "Consumer %s gets nothing from %s without a leader.", c.Name, prose.Plural(c.UnknownPartitions, "partition")).
			do("Look at the whole cluster:", "why")
		return
	}
	if spare := len(c.Members) - int(c.Partitions); c.Queue == nil && spare > 0 {
		found.add(levelNote, "consumer-spare", AboutConsumer(c), "Consumer %s has %s for %s, so some members get nothing.", c.Name, prose.Plural(len(c.Members), "member"), prose.Plural(c.Partitions, "partition")).
			because("Only one member reads each partition. Another takes over if it fails.").do("See which members read:", "consumer", "show", c.Name)
	}
	if c.Lag.GetRecords() == 0 {
		found.add(levelNote, "consumer-caught-up", AboutConsumer(c), "Consumer %s has finished all records that match %s.", c.Name, prose.SomeNames(c.Filters)).
			because("Its programs get only new records.").do("To get old records again:", "consumer", "seek", c.Name, "WHERE")
	}
}

// QueueLimits says when a queue is full.
func QueueLimits() string {
	return fmt.Sprintf("limits: %s records with workers or waiting for a retry, %s runs of records waiting for their key", prose.Count(uint64(consumers.MaxOpen)), prose.Count(uint64(consumers.MaxRuns)))
}
