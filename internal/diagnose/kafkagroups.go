package diagnose

import (
	"maps"
	"regexp"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// KafkaGroup is a Kafka consumer group with members, as its coordinator sees it.
type KafkaGroup struct {
	Name         string   `json:"name"`
	Streams      []uint64 `json:"streams"`                // to which the members subscribe
	Hosts        []string `json:"hosts,omitempty"`        // of the members
	Applications []string `json:"applications,omitempty"` // see ApplicationsOf

	// These describe a rebalance that is under way.
	Awaited string        `json:"awaited,omitempty"` // a member for which it waits
	Waited  time.Duration `json:"waited,omitempty"`  // for how long it has waited
	Left    time.Duration `json:"left,omitempty"`    // the time until the rebalance timeout

	// These describe the member that has sent nothing for longest, if that is at least LongSilence.
	Silent    string        `json:"silent,omitempty"`    // its name, for messages
	SilentID  string        `json:"silent_id,omitempty"` // the name under which it owns partitions
	SilentFor time.Duration `json:"silent_for,omitempty"`
	Session   time.Duration `json:"session,omitempty"` // its session timeout
}

// LongSilence is far longer than the usual heartbeat interval of a member.
const LongSilence = 20 * time.Second

// firstCommit is how long a group may read before it commits. Kafka Connect commits once a minute.
const firstCommit = time.Minute + WatchEvery/2

// kafkaGroups returns the groups, ordered by name. Only one node, the coordinator, reports any.
func (s *Snapshot) kafkaGroups() []KafkaGroup {
	for _, n := range s.Nodes {
		if len(n.KafkaGroups) > 0 {
			return n.KafkaGroups
		}
	}
	return nil
}

// matches reports whether consumer c has the offsets of the group. The name is not enough, as other teams may use it too.
func (g *KafkaGroup) matches(c *adminv1.Consumer) bool {
	return c != nil && c.Name == g.Name && c.Queue == nil &&
		slices.ContainsFunc(c.PartitionStates, func(p *adminv1.ConsumerPartition) bool {
			return slices.Contains(g.Streams, p.StreamId)
		})
}

func (s *Snapshot) isKafka(c *adminv1.Consumer) bool {
	return slices.ContainsFunc(s.kafkaGroups(), func(g KafkaGroup) bool { return g.matches(c) })
}

// silentOwns reports whether a partition is stuck and belongs to the silent member. If a host with several members has
// failed, that need not be the most idle partition.
func (g *KafkaGroup) silentOwns(p *adminv1.ConsumerPartition) bool {
	return p.Owner == g.SilentID && p.Idle.AsDuration() >= ShortStall
}

func (g *KafkaGroup) waitsLong() bool { return g.Waited >= ShortStall-WatchEvery }

// examineCoordinated adds a finding if a Kafka group is stuck because the coordinator waits for a member. It reports
// whether it has added one.
func (s *Snapshot) examineCoordinated(found *Findings, c *adminv1.Consumer) bool {
	if c.MostIdle.GetIdle().AsDuration() < ShortStall || len(c.Members) == 0 {
		return false
	}
	for _, g := range s.kafkaGroups() {
		if g.waitsLong() && g.matches(c) {
			g.explainWait(found)
			return true
		}
		if g.Silent != "" && g.matches(c) && slices.ContainsFunc(c.PartitionStates, g.silentOwns) {
			found.add(LevelProblem, "consumer-stuck", AboutConsumer(c),
				"Consumer group %s is stuck: member %s has sent no heartbeat for %s.",
				g.Name, g.Silent, prose.Roughly(g.SilentFor)).
				because("Its process or host is down, frozen or partitioned. It keeps its partitions until its session timeout of %s ends.",
					prose.Duration(g.Session)).
				do("Start it again, with the same group.instance.id if it has one. Lower session.timeout.ms so that the others take over sooner.")
			return true
		}
	}
	return false
}

func (g *KafkaGroup) explainWait(found *Findings) {
	found.add(LevelProblem, "consumer-stuck", KindConsumer+" "+g.Name,
		"Consumer group %s is stuck: its rebalance has waited %s for member %s.",
		g.Name, prose.Roughly(g.Waited), g.Awaited).
		because("That member hangs, works on a long batch, or has died. The group waits until its session times out, "+
			"and at most %s longer (max.poll.interval.ms).", prose.Roughly(g.Left)).
		do("Look at that member, and restart it if it hangs. Lower session.timeout.ms and max.poll.interval.ms to shorten such waits.")
}

func (s *Snapshot) consumersByName() map[string]*adminv1.Consumer {
	named := make(map[string]*adminv1.Consumer, len(s.Consumers))
	for _, c := range s.Consumers {
		named[c.Name] = c
	}
	return named
}

// examineKafkaGroups adds what only the coordinator knows about the groups that match.
func (s *Snapshot) examineKafkaGroups(found *Findings, match func(KafkaGroup) bool) {
	asked := make(map[string]bool)
	for _, g := range s.kafkaGroups() {
		if match(g) {
			asked[KindConsumer+" "+g.Name] = true
		}
	}
	*found = append(*found, slices.DeleteFunc(s.kafkaGroupFindings(), func(f Finding) bool { return !asked[f.About] })...)
}

// kafkaGroupFindings returns the findings about all Kafka groups that only the coordinator's reports reveal.
func (s *Snapshot) kafkaGroupFindings() Findings {
	found := s.uncommitted()
	s.examineMixedGroups(&found)
	return found
}

// uncommitted returns the findings about Kafka groups before their first commit. No partition knows such a group.
func (s *Snapshot) uncommitted() (found Findings) {
	if s.Unanswered {
		return nil
	}
	known := s.consumersByName()
	reported := make(map[string]bool)
	busy := make(map[uint64]bool) // the streams that get records and can be consumed, by ID
	for _, name := range slices.Sorted(maps.Keys(s.failuresByConsumer())) {
		f := s.failuresByConsumer()[name]
		uncommittedKafka := known[name] == nil && f.exits.Protocol == "kafka"
		if uncommittedKafka && (f.lost.isOngoing() || f.exits.repeats(churnSteps)) {
			reported[name] = true
			explainRebalances(&found, &f.exits).because("The group has never committed an offset.")
		}
	}
	for _, st := range s.Streams {
		busy[st.Id] = st.Activity.PublishedRecords > 0 && !s.holdsUp(st, true /* hasMembers */)
	}
	for _, g := range s.kafkaGroups() {
		hasCommitted := g.matches(known[g.Name])
		getsRecords := slices.ContainsFunc(g.Streams, func(id uint64) bool { return busy[id] })
		switch {
		case reported[g.Name], hasCommitted, !getsRecords:
		case g.waitsLong():
			g.explainWait(&found)
		default:
			found.add(levelWarning, "consumer-uncommitted", KindConsumer+" "+g.Name,
				"Consumer group %s has members and its topics get records, but it has no committed offset.",
				g.Name).after(firstCommit).
				because("Its members hang or do not commit. After a restart or rebalance they begin at auto.offset.reset, " +
					"and repeat or skip records.").
				do("Look in their logs, and check enable.auto.commit. A client that needs no offsets can assign its partitions without a group.")
		}
	}
	return found
}

var applicationInID = regexp.MustCompile(`^([A-Za-z]{3,40})(?:$|[-_.]|\d{1,3}$)`)

// ApplicationsOf guesses the names of the applications in a group from the first words of its client ids. It returns
// them only if there are exactly two, because many different words are probably host names.
func ApplicationsOf(ids []string) (names []string) {
	for _, id := range ids {
		m := applicationInID.FindStringSubmatch(id)
		if m == nil || len(names) > 2 {
			return nil
		}
		if !slices.Contains(names, m[1]) {
			names = append(names, m[1])
		}
	}
	slices.Sort(names)
	if len(names) != 2 {
		return nil
	}
	return names
}

// examineMixedGroups finds groups that two applications seem to share. Only their names suggest that, so it soon
// becomes a note.
func (s *Snapshot) examineMixedGroups(found *Findings) {
	for _, g := range s.kafkaGroups() {
		if len(g.Applications) != 2 {
			continue
		}
		f := found.add(levelWarning, "consumer-shared", KindConsumer+" "+g.Name,
			"Two applications seem to share the consumer group %s.", g.Name).
			because("The client ids of some members begin with %s, and of others with %s. Each record goes to only one member, "+
				"so each application misses the records of the other.", g.Applications[0], g.Applications[1]).
			do("Unless they do the same work, give each its own group.id, and seek back to get what it has missed.").after(time.Minute)
		if since, known := s.Seen[f.key()]; known && s.Now.Sub(since) > FailureWindow {
			f.Level = levelNote
		}
	}
}
