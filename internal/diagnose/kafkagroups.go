package diagnose

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/prose"
)

// KafkaGroup is a Kafka consumer group with members, as its coordinator sees it.
type KafkaGroup struct {
	Name    string   `json:"name"`
	Streams []uint64 `json:"streams"` // to which the members subscribe

	Awaited string        `json:"awaited,omitempty"` // a member for which a rebalance waits
	Waited  time.Duration `json:"waited,omitempty"`
	Left    time.Duration `json:"left,omitempty"` // until the rebalance timeout
}

// firstCommit is how long a group may read before it commits. Kafka Connect commits once a minute.
const firstCommit = time.Minute + WatchEvery/2

// kafkaGroups returns the groups, ordered by name.
func (s *Snapshot) kafkaGroups() []KafkaGroup {
	for _, n := range s.Nodes {
		if len(n.KafkaGroups) > 0 {
			return n.KafkaGroups
		}
	}
	return nil
}

// examineRebalance adds a group whose rebalance waits for a member, and reports whether it has.
func (s *Snapshot) examineRebalance(found *Findings, name string) bool {
	all := s.kafkaGroups()
	i, _ := slices.BinarySearchFunc(all, name, func(g KafkaGroup, name string) int { return cmp.Compare(g.Name, name) })
	for ; i < len(all) && all[i].Name == name; i++ {
		if g := &all[i]; g.Waited >= ShortStall-WatchEvery {
			found.add(LevelProblem, "consumer-stuck", KindConsumer+" "+name,
				"Consumer group %s is stuck: its rebalance has waited %s for member %s.", name, prose.Roughly(g.Waited), g.Awaited).
				because("That member hangs, works on a long batch, or has died. The group waits until its session times out, "+
					"and at most %s longer (max.poll.interval.ms).", prose.Roughly(g.Left)).
				do("Look at that member, and restart it if it hangs. Lower session.timeout.ms and max.poll.interval.ms to shorten such waits.")
			return true
		}
	}
	return false
}

// examineUncommitted finds Kafka groups before their first commit. No partition knows such a group.
func (s *Snapshot) examineUncommitted(found *Findings) {
	if s.Unanswered {
		return
	}
	known, busy := make(map[string]bool), make(map[uint64]bool)
	for _, c := range s.Consumers {
		known[c.Name] = true
	}
	for _, name := range slices.Sorted(maps.Keys(s.failing())) {
		if f := s.failing()[name]; !known[name] && f.exits.Protocol == "kafka" && (f.lost.continues() || f.exits.repeats(churnSteps)) {
			known[name] = true
			explainRebalances(found, &f.exits).because("The group has never committed an offset.")
		}
	}
	for _, st := range s.Streams {
		busy[st.Id] = st.Activity.PublishedRecords > 0
	}
	for _, g := range s.kafkaGroups() {
		if known[g.Name] || !slices.ContainsFunc(g.Streams, func(id uint64) bool { return busy[id] }) {
			continue
		}
		if known[g.Name] = true; !s.examineRebalance(found, g.Name) {
			found.add(levelWarning, "consumer-uncommitted", KindConsumer+" "+g.Name,
				"Consumer group %s has members and its topics get records, but it has no committed offset.", g.Name).after(firstCommit).
				because("Its members hang or do not commit. After a restart or rebalance they begin at auto.offset.reset, and repeat or skip records.").
				do("Look in their logs, and check enable.auto.commit. A client that needs no offsets can assign its partitions without a group.")
		}
	}
}
