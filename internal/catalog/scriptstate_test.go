package catalog

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// script is a catalog and what is observed of its cluster. Disks have 100 GiB, so that a GiB is a percent.
type script struct {
	*stateTest
	now       time.Time
	machine   map[uint64]Observed // Used has only the other files
	sizes     map[uint64]int64    // by group
	stopped   map[uint64]bool
	voters    []uint64
	mixed     bool
	returned  time.Time
	rates     map[uint64]float64   // by group
	throttled map[uint64]time.Time // by stream
	began     time.Time
	kept      *Observations // used in place of new ones
}

// newScript returns a script after some changes.
func newScript(t *testing.T, changes ...string) *script {
	s := &script{now: simEpoch, stateTest: &stateTest{t, newState()}, machine: map[uint64]Observed{}, sizes: map[uint64]int64{}, stopped: map[uint64]bool{},
		rates: map[uint64]float64{}, throttled: map[uint64]time.Time{}}
	s.change(changes...)
	return s
}

// change carries out lines of a script. IDS is a list such as 1,2,3.
//
//	nodes COUNT [ZONE...]       the first line. The lowest ids vote, and the autopilot is on
//	part IDS GIB [COUNT]        partitions on these nodes. Groups count from 1
//	down|hangs|slow|well|unknown IDS [DURATION]   the health of nodes, and for how long they have had it
//	other IDS GIB               other files on disks
//	full-after IDS DURATION
//	drain|remove IDS
//	stopped GROUPS, replicas GROUP COUNT, delete GROUP, move GROUP IDS
//	mode MODE, mixed, rebalance, voters IDS, wait DURATION
//	arrive                      all moves end, and the old replicas are removed
//	returned DURATION           a node came back so long ago
//	rate GROUP MIB, limit GROUP MIB   what clients publish in a second; the operator's limit of that stream
//	max-bytes GROUP GIB, size GROUP GIB   the retention of that stream; what the partition holds now
//	filling IDS GROUP           the stream that grows most on disks
//	throttled GROUP             a publisher of that stream has had to wait just now
//	throttle on|off
//	new-leader
//	keep, observe               no new observations arrive; they arrive again
func (s *script) change(lines ...string) {
	for _, line := range lines {
		switch words := strings.Fields(line); words[0] {
		case "nodes":
			s.begin(s.number(words[1]), words[2:])
		case "part":
			for range s.number(append(words, "1")[3]) {
				s.addPartition(s.numbers(words[1]), s.bytes(words[2]))
			}
		case "stopped":
			for _, group := range s.numbers(words[1]) {
				s.stopped[group] = true
			}
		case "replicas":
			st, _ := s.partition(s.number(words[1]))
			count := uint8(s.number(words[2]))
			s.must(command{Op: opUpdate, Name: st.Name, Update: &StreamUpdate{Replicas: &count}})
		case "delete":
			st, _ := s.partition(s.number(words[1]))
			s.must(command{Op: opDelete, Name: st.Name})
		case "move":
			s.must(command{Op: opMoveReplicas, Moves: []Move{{s.number(words[1]), s.numbers(words[2])}}})
		case "mode":
			s.must(command{Op: opSetAutopilot, Mode: Mode(words[1])})
		case "rate":
			s.rates[s.number(words[1])] = float64(s.bytes(words[2]) >> 10)
		case "limit":
			st, _ := s.partition(s.number(words[1]))
			s.must(command{Op: opUpdate, Name: st.Name, Update: &StreamUpdate{RateLimit: new(uint64(s.bytes(words[2]) >> 10))}})
		case "max-bytes":
			st, _ := s.partition(s.number(words[1]))
			s.must(command{Op: opUpdate, Name: st.Name, Update: &StreamUpdate{Retention: &wire.Retention{MaxBytes: uint64(s.bytes(words[2]))}}})
		case "size":
			s.sizes[s.number(words[1])] = s.bytes(words[2])
		case "throttled":
			st, _ := s.partition(s.number(words[1]))
			s.throttled[st.ID] = s.now
		case "throttle":
			s.must(command{Op: opSetThrottling, On: words[1] == "on"})
		case "new-leader":
			s.began = s.now
		case "mixed":
			s.mixed = true
		case "rebalance":
			s.must(command{Op: opRebalance, On: true})
		case "voters":
			s.voters = s.numbers(words[1])
		case "wait":
			s.now = s.now.Add(s.duration(words[1]))
		case "arrive":
			s.arriveAll()
		case "returned":
			s.returned = s.now.Add(-s.duration(words[1]))
		case "keep":
			s.kept = s.observe()
		case "observe":
			s.kept = nil
		default:
			for _, id := range s.numbers(words[1]) {
				s.changeNode(id, words[0], append(words, "0")[2])
			}
		}
	}
}

func (s *script) changeNode(id uint64, what, value string) {
	n := s.machine[id]
	switch what {
	case "down", "slow", "well", "unknown":
		n.Health, n.Since = map[string]Health{"down": Down, "slow": Slow, "well": Well}[what], s.now.Add(-s.duration(value))
	case "hangs":
		n.Health, n.Hangs, n.Since = Down, true, s.now.Add(-s.duration(value))
	case "other":
		n.Used = s.bytes(value)
	case "full-after":
		n.FullAfter = s.duration(value)
	case "filling":
		st, _ := s.partition(s.number(value))
		n.Filling = st.ID
	case "drain":
		s.must(command{Op: opDrainNode, Member: &Node{ID: id, Drained: true}})
	case "remove":
		s.must(command{Op: opRemoveNode, Member: &Node{ID: id, Removing: true}})
	default:
		s.Fatalf("unknown change %q", what)
	}
	s.machine[id] = n
}

func (s *script) must(cmd command) result {
	s.Helper()
	cmd.Now = s.now.UnixMilli()
	r := s.do(cmd)
	if r.err != nil {
		s.Fatalf("%s: %v", cmd.Op, r.err)
	}
	return r
}

func (s *script) begin(count uint64, zones []string) {
	s.stateTest = nodes(s.T, count)
	for id := uint64(1); id <= count; id++ {
		s.machine[id] = Observed{Health: Well, Since: s.now, Capacity: 100 << 30}
		if int(id) <= s.Voters() {
			s.voters = append(s.voters, id)
		}
		if int(id) <= len(zones) {
			s.Nodes[id].Zone = zones[id-1]
		}
	}
	s.change("mode on")
}

func (s *script) creation(partitions, replicas uint64) command {
	name := fmt.Sprintf("s%03d", s.NextGroup)
	return command{Op: opCreate, Node: 1, Create: &StreamSpec{Name: name, Subjects: []string{name}, Partitions: uint32(partitions), Replicas: uint8(replicas)}}
}

// addPartition creates a stream with one partition.
func (s *script) addPartition(on []uint64, size int64) {
	group := s.must(s.creation(1, uint64(len(on)))).stream.Partitions[0].Group
	s.State, s.sizes[group] = s.afterMoves(map[uint64][]uint64{group: on}), size
}

func (s *script) arriveAll() {
	for group := range s.NextGroup {
		if _, p := s.partition(group); p != nil && p.Target != nil {
			s.must(command{Op: opMoved, Group: group, Target: p.Target, Since: p.Since})
			for _, id := range without(p.Nodes, p.Target...) {
				s.must(command{Op: opReplicaRemoved, Group: group, Node: id})
			}
		}
	}
}

// observe returns observations in which each new replica is half copied.
func (s *script) observe() *Observations {
	if s.kept != nil {
		return s.kept
	}
	o := &Observations{Time: s.now, Nodes: map[uint64]Observed{}, Stopped: maps.Clone(s.stopped), Mixed: s.mixed, Limits: defaultLimits, returned: s.returned,
		Rates: maps.Clone(s.rates), Throttled: maps.Clone(s.throttled), began: s.began}
	for id, n := range s.machine {
		n.Votes, n.Replicas = slices.Contains(s.voters, id), map[uint64]int64{}
		for group, size := range s.sizes {
			if _, p := s.partition(group); slices.Contains(p.Nodes, id) {
				if slices.Contains(p.Joining, id) {
					size /= 2
				}
				n.Replicas[group], n.Used = size, n.Used+size
			}
		}
		if n.Full = n.Used >= n.Capacity; !n.answers() {
			n = Observed{Health: n.Health, Hangs: n.Hangs, Since: n.Since, Votes: n.Votes}
		}
		o.Nodes[id] = n
	}
	return o
}

func (s *script) down() []uint64 {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(s.machine)), func(id uint64) bool { return s.machine[id].Health != Down })
}

func (s *script) raftMembers() (all []raft.Member) {
	for id, n := range s.Nodes {
		m := raft.Member{Server: n.Server(), Voter: slices.Contains(s.voters, id)}
		if s.machine[id].Health != Down {
			m.Contact = s.now
		}
		all = append(all, m)
	}
	return all
}
