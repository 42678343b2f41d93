//go:build !race

package catalog

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// planModel is a cluster whose nodes do at some time what the catalog tells them, in any order.
type planModel struct {
	*rapid.T
	*State
	now    int64
	down   map[uint64]bool
	voters map[uint64][]uint64        // of each partition's Raft group
	data   map[uint64]map[uint64]bool // by group: the nodes with a replica on disk
	zoned  int                        // the number of zones
	sized  bool                       // replicas have bytes, and disks have room for only some
}

const plannedAtOnce = 3

// do applies a command. It may be refused, but must then change nothing. A state survives a snapshot.
func (m *planModel) do(cmd command) result {
	m.now++
	cmd.Now = m.now
	next, r := step(m.State, &cmd)
	if r.err != nil && next != m.State {
		m.Fatalf("%s was refused and changed the state: %v", cmd.Op, r.err)
	}
	m.State = next
	if again, r := step(next, &cmd); r.err == nil && again != next && cmd.repeatable() && cmd.Op != opAnnounce && (nodeChanges[cmd.Op] != nil || moveChanges[cmd.Op] != nil) {
		m.Fatalf("%s changes something when it is repeated", cmd.Op)
	}
	if cmd.Op == opCreate || cmd.Op == opUpdate {
		if r.stream != nil {
			for _, p := range r.stream.Partitions {
				if m.voters[p.Group] == nil {
					m.voters[p.Group], m.data[p.Group] = p.Nodes, map[uint64]bool{}
				}
			}
		}
	}
	m.check()
	return r
}

func (m *planModel) check() {
	for _, streams := range []map[uint64]*Stream{m.Streams, m.Purged} {
		for _, st := range streams {
			for _, p := range st.Partitions {
				all := slices.Concat(p.Nodes, p.Leaving)
				slices.Sort(all)
				if len(slices.Compact(slices.Clone(all))) != len(all) || len(without(p.Target, p.Nodes...)) != 0 {
					m.Fatalf("%s: a node is named twice, or not at all: %+v", st.Name, p)
				}
				if m.Streams[st.ID] != nil && len(without(m.voters[p.Group], p.Nodes...)) != 0 {
					m.Fatalf("%s: the voters are %v, and one of them may remove its data: %+v", st.Name, m.voters[p.Group], p)
				}
				for id := range m.data[p.Group] {
					if m.Nodes[id] != nil && !slices.Contains(all, id) {
						m.Fatalf("%s: nobody tells node %d to remove its data: %+v", st.Name, id, p)
					}
				}
			}
		}
	}
	data, err := json.Marshal(m.State)
	if err != nil {
		m.Fatal(err)
	}
	read := newMachine(nil, nil)
	if err := read.Restore(data); err != nil {
		m.Fatal(err)
	}
	if again, err := read.Snapshot(); err != nil || !bytes.Equal(again, data) || !maps.Equal(read.current.loads, m.loads) {
		m.Fatalf("%v\na snapshot gives\n%s, %v\nthe state is\n%s, %v", err, again, read.current.loads, data, m.loads)
	}
}

// plan carries out one plan, and checks that it asks for nothing that would do harm.
func (m *planModel) plan() (idle bool) {
	down := slices.Sorted(maps.Keys(m.down))
	seen := m.observe()
	moves, forget, balanced := m.PlanWith(seen, simEpoch, plannedAtOnce, down...)
	if again, _, _ := m.PlanWith(seen, simEpoch, plannedAtOnce, down...); !reflect.DeepEqual(again, moves) {
		m.Fatalf("two plans for one state: %v, %v", moves, again)
	}
	for _, move := range moves {
		st, p := m.partition(move.Group)
		if len(move.Target) != int(st.Replicas) {
			m.Fatalf("%s: %d replicas are asked for, planned is %v", st.Name, st.Replicas, move.Target)
		}
		for _, id := range without(move.Target, p.Nodes...) {
			if n := m.Nodes[id]; !n.acceptsReplicas() || m.down[id] || slices.Contains(p.Leaving, id) {
				m.Fatalf("%s: node %+v gets a new replica of %+v", st.Name, n, p)
			}
		}
	}
	before, moving := m.State, m.moving()
	m.do(command{Op: opMoveReplicas, Moves: moves})
	if now := m.moving(); now > max(moving, plannedAtOnce) {
		m.Fatalf("%d partitions move at a time", now)
	}
	for _, move := range moves {
		if _, p := m.partition(move.Group); !slices.Equal(p.Wanted(), move.Target) {
			m.Fatalf("the catalog refuses a move of its own plan: %+v to %v", p, move.Target)
		}
	}
	for _, id := range forget {
		if r := m.do(command{Op: opForgetNode, Member: &Node{ID: id}}); r.err != nil {
			m.Fatalf("the catalog refuses to forget a node of its own plan: %v", r.err)
		}
		delete(m.down, id)
	}
	if balanced {
		m.do(command{Op: opRebalance})
	}
	idle = len(moves)+len(forget) == 0 && !balanced
	if before.Settled() && !idle {
		m.Fatalf("the state is settled, but planned are %v, %v", moves, forget)
	}
	return idle
}

// observe returns disks of different sizes. Each holds all replicas that a run can have, but the limit for a disk that is too full is low.
func (m *planModel) observe() *Observations {
	if !m.sized {
		return nil
	}
	o := &Observations{Time: simEpoch, Nodes: map[uint64]Observed{}, DownAfter: time.Hour, Fill: 1e-5}
	for id := range m.Nodes {
		n := Observed{Health: Well, Capacity: int64(1+id%3) * 1e6, Replicas: map[uint64]int64{}}
		for group, has := range m.data {
			if has[id] {
				n.Replicas[group], n.Used = int64(1+group%7), n.Used+int64(1+group%7)
			}
		}
		o.Nodes[id] = n
	}
	return o
}

// zone returns the zone of a node. One in five has none.
func (m *planModel) zone(id uint64) string {
	if m.zoned == 0 || id%5 == 0 {
		return ""
	}
	return fmt.Sprint(int(id) % m.zoned)
}

// moving counts the partitions that move.
func (m *planModel) moving() (n int) {
	for _, st := range m.living {
		for _, p := range st.Partitions {
			if p.Target != nil {
				n++
			}
		}
	}
	return n
}

func (m *planModel) up(id uint64) bool {
	return m.Nodes[id] != nil && m.Nodes[id].announced() && !m.down[id]
}

// work lets the nodes do what the catalog tells them for one partition. It reports whether there was anything to do.
func (m *planModel) work(st *Stream, p Partition) (worked bool) {
	for _, id := range p.Nodes {
		if m.up(id) {
			m.data[p.Group][id] = true
		}
	}
	answer := 0
	for _, id := range m.voters[p.Group] {
		if m.up(id) {
			answer++
		}
	}
	if st.Deleted == 0 && p.Target != nil && answer > len(m.voters[p.Group])/2 && !slices.ContainsFunc(p.Target, func(id uint64) bool { return !m.up(id) }) {
		m.voters[p.Group] = p.Target
		if r := m.do(command{Op: opMoved, Group: p.Group, Target: p.Target, Since: p.Since}); r.err != nil {
			m.Fatal(r.err)
		}
		worked = true
	}
	for _, id := range p.Leaving {
		if m.up(id) {
			delete(m.data[p.Group], id)
			m.do(command{Op: opReplicaRemoved, Group: p.Group, Node: id})
			worked = true
		}
	}
	return worked
}

func (m *planModel) workAll() (worked bool) {
	for _, id := range slices.Sorted(maps.Keys(m.Streams)) {
		for _, p := range m.Streams[id].Partitions {
			worked = m.work(m.Streams[id], p) || worked
		}
	}
	for _, id := range slices.Sorted(maps.Keys(m.Purged)) {
		for _, node := range slices.Sorted(maps.Keys(m.Nodes)) {
			if st := m.Purged[id]; st != nil && m.up(node) {
				for _, p := range st.Partitions {
					delete(m.data[p.Group], node)
				}
				m.do(command{Op: opRemoved, ID: id, Node: node})
			}
		}
	}
	return worked
}

func (m *planModel) start(id uint64) {
	n := *m.Nodes[id]
	m.do(command{Op: opAnnounce, Member: &Node{ID: id, Incarnation: n.Incarnation, Address: fmt.Sprintf("n%d:1", id), Boot: n.Boot + 1,
		Run: fmt.Sprint(m.now), Formats: NewestFormat, Zone: m.zone(id)}})
	delete(m.down, id)
}

// Whatever happens to a cluster, its replicas always end where they shall be, and evenly as far as zones and disks allow that.
// Meanwhile no partition is in danger.
func TestPlansEndBalanced(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := &planModel{T: t, State: newState(), down: map[uint64]bool{}, voters: map[uint64][]uint64{}, data: map[uint64]map[uint64]bool{},
			zoned: rapid.SampledFrom([]int{0, 0, 2, 3}).Draw(t, "zones"), sized: rapid.IntRange(0, 2).Draw(t, "sized") == 2}
		m.do(command{Op: opAnnounce, Member: &Node{ID: 1, Incarnation: 1, Address: "n1:1", Boot: 1, Run: "r", Formats: NewestFormat, Zone: m.zone(1)}})
		join := func(replace uint64) {
			r := m.do(command{Op: opAddNode, Member: &Node{ID: replace, Address: fmt.Sprintf("new%d:1", m.now)}})
			if r.err == nil && rapid.IntRange(0, 4).Draw(m.T, "starts") > 0 {
				m.start(r.node.ID)
			}
		}
		join(0)
		join(0)
		node := func(t *rapid.T) uint64 { return rapid.SampledFrom(slices.Sorted(maps.Keys(m.Nodes))).Draw(t, "node") }
		stream := func(t *rapid.T) *Stream {
			if len(m.Streams) == 0 {
				t.Skip("no stream")
			}
			return m.Streams[rapid.SampledFrom(slices.Sorted(maps.Keys(m.Streams))).Draw(t, "stream")]
		}
		actions := map[string]func(*rapid.T){
			"join": func(t *rapid.T) {
				if len(m.Nodes) < 7 {
					join(0)
				}
			},
			"start": func(t *rapid.T) { m.start(node(t)) },
			"die":   func(t *rapid.T) { m.down[node(t)] = true },
			"replace": func(t *rapid.T) {
				if id := node(t); m.down[id] {
					join(id)
				}
			},
			"drain": func(t *rapid.T) {
				m.do(command{Op: opDrainNode, Member: &Node{ID: node(t), Drained: rapid.Bool().Draw(t, "on")}})
			},
			"remove": func(t *rapid.T) {
				m.do(command{Op: opRemoveNode, Member: &Node{ID: node(t), Removing: true, Successor: rapid.Uint64Range(0, m.LastNode).Draw(t, "successor")}})
			},
			"keep": func(t *rapid.T) { m.do(command{Op: opRemoveNode, Member: &Node{ID: node(t)}}) },
			"create": func(t *rapid.T) {
				if len(m.members()) == 0 {
					t.Skip("no node could ask for it")
				}
				name := fmt.Sprintf("s%d", m.now)
				m.do(command{Op: opCreate, Node: 1, Create: &StreamSpec{Name: name, Subjects: []string{name},
					Partitions: rapid.Uint32Range(1, 4).Draw(t, "partitions"), Replicas: rapid.Uint8Range(0, 5).Draw(t, "replicas")}})
			},
			"edit": func(t *rapid.T) {
				replicas, more := rapid.Uint8Range(1, 5).Draw(t, "replicas"), uint32(len(stream(t).Partitions))+rapid.Uint32Range(0, 1).Draw(t, "more")
				m.do(command{Op: opUpdate, Name: stream(t).Name, Update: &StreamUpdate{Replicas: &replicas, Partitions: &more}})
			},
			"delete":   func(t *rapid.T) { m.do(command{Op: opDelete, Name: stream(t).Name}) },
			"undelete": func(t *rapid.T) { m.do(command{Op: opUndelete, ID: stream(t).ID}) },
			"purge": func(t *rapid.T) {
				if st := stream(t); st.Deleted != 0 {
					m.do(command{Op: opPurge, ID: st.ID})
				}
			},
			"rebalance": func(t *rapid.T) { m.do(command{Op: opRebalance, On: true}) },
			"work": func(t *rapid.T) {
				st := stream(t)
				m.work(st, rapid.SampledFrom(st.Partitions).Draw(t, "partition"))
			},
		}
		plan := func(*rapid.T) { m.plan() }
		for i := range 4 { // as often as several of the others
			actions[fmt.Sprint("plan", i)] = plan
		}
		t.Repeat(actions)

		// Everything runs again, and nobody changes anything.
		for _, id := range slices.Sorted(maps.Keys(m.Nodes)) {
			if m.down[id] || !m.Nodes[id].announced() {
				m.start(id)
			}
			m.do(command{Op: opDrainNode, Member: &Node{ID: id}})
		}
		for _, id := range slices.Sorted(maps.Keys(m.Streams)) {
			if m.Streams[id].Deleted != 0 {
				m.do(command{Op: opPurge, ID: id})
			}
		}
		m.do(command{Op: opRebalance, On: true})
		for round := 0; ; round++ {
			if round > 1000 {
				t.Fatalf("it never ends: %+v", m.State)
			}
			worked := m.workAll()
			if m.plan() && !worked {
				break
			}
		}
		m.settled()
	})
}

// settled checks that nothing is left to do.
func (m *planModel) settled() {
	var loads []int
	for id, n := range m.Nodes {
		if n.Removing {
			m.Fatalf("node %d is still there: %+v", id, m.State)
		}
		loads = append(loads, m.loads[id].replicas)
	}
	if !m.Settled() || len(m.Purged) != 0 || slices.Max(loads)-slices.Min(loads) > 1 && m.zoned == 0 && !m.sized {
		data, _ := json.Marshal(m.State)
		m.Fatalf("loads %v, %s", m.loads, data)
	}
	for _, st := range m.living {
		for _, p := range st.Partitions {
			if !m.fits(st, p.Nodes) || p.Target != nil || p.Leaving != nil {
				m.Fatalf("%s with %d replicas: %+v", st.Name, st.Replicas, p)
			}
			for _, from := range p.Nodes {
				for to := range m.Nodes {
					if !m.sized && !slices.Contains(p.Nodes, to) && m.zones().gain(p.Nodes, from, m.zone(to)) > 0 {
						m.Fatalf("%s is on %v, and node %d is in a better zone than node %d", st.Name, p.Nodes, to, from)
					}
				}
			}
		}
	}
}
