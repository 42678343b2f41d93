package catalog

import (
	"errors"
	"fmt"
	"os/exec"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// stateTest applies commands to a state, one after the other.
type stateTest struct {
	*testing.T
	*State
}

func (s *stateTest) do(cmd command) result {
	s.Helper()
	next, r := step(s.State, &cmd)
	if r.err != nil && next != s.State {
		s.Errorf("%s was refused and changed the state: %v", cmd.Op, r.err)
	}
	s.State = next
	return r
}

func (s *stateTest) join(address string, replace uint64) result {
	return s.do(command{Op: opAddNode, Now: 7, Member: &Node{ID: replace, Address: address}})
}

func (s *stateTest) start(node, incarnation, boot uint64, run, address string) error {
	return s.do(command{Op: opAnnounce, Now: 9, Member: &Node{ID: node, Incarnation: incarnation, Boot: boot, Run: run, Address: address, Formats: NewestFormat}}).err
}

// nodes returns a stateTest in which count nodes have joined and started.
func nodes(t *testing.T, count uint64) *stateTest {
	s := &stateTest{t, newState()}
	for id := uint64(1); id <= count; id++ {
		address := fmt.Sprintf("n%d:4222", id)
		if id > 1 {
			if r := s.join(address, 0); r.err != nil || r.node.ID != id || r.node.Incarnation != 1 || r.node.Joined != 7 {
				t.Fatalf("node %d: %+v, %v", id, r.node, r.err)
			}
		}
		if err := s.start(id, 1, 1, "r", address); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

func TestNodesJoin(t *testing.T) {
	s := &stateTest{t, newState()}
	if r := s.join("n2:4222", 0); !errors.Is(r.err, ErrUnknownNode) {
		t.Errorf("before the first node is known: %v", r.err)
	}
	s = nodes(t, 3)
	if r := s.join("n2:4222", 0); !errors.Is(r.err, ErrAddressTaken) || !strings.Contains(r.err.Error(), "--replace 2") {
		t.Errorf("an address that is taken: %v", r.err)
	}
	if r := s.join("n9:4222", 9); !errors.Is(r.err, ErrUnknownNode) {
		t.Errorf("a replacement for an unknown node: %v", r.err)
	}
	if r := s.join("n2:4222", 2); r.err != nil || r.node.Server() != "2.2" {
		t.Errorf("a replacement: %+v, %v", r.node, r.err)
	}
	// This node joined and stopped before it learned its id. It joins again with another incarnation, because the first may still
	// run.
	for i, replace := range []uint64{0, 2} {
		if r := s.join("n2:4222", replace); r.err != nil || r.node.ID != 2 || r.node.Incarnation != uint64(3+i) {
			t.Errorf("joined again with replace %d: %+v, %v", replace, r.node, r.err)
		}
	}
	if r := s.join("n4:4222", 0); r.err != nil || r.node.ID != 4 {
		t.Errorf("%+v, %v", r.node, r.err)
	}
	if r := s.join("n4:4222", 3); r.err != nil || r.node.Server() != "3.2" || s.Nodes[4].Address != "" {
		t.Errorf("at the address of a node that never started: %+v, %v, and that one %+v", r.node, r.err, s.Nodes[4])
	}
}

func TestNodesStart(t *testing.T) {
	s := nodes(t, 3)
	before := s.State
	if err := s.start(2, 1, 1, "r", "n2:4222"); err != nil || s.State != before {
		t.Errorf("announced again: %v", err)
	}
	if err := s.start(2, 1, 5, "r5", "n3:4222"); err != nil || s.Nodes[2].Address != "n3:4222" || s.Nodes[3].Address != "" || before.Nodes[3].Address == "" {
		t.Errorf("at another's address: %v, %+v %+v", err, s.Nodes[2], s.Nodes[3])
	}
	if err := s.join("n2:4222", 1).err; err != nil {
		t.Fatal(err)
	}
	for name, tc := range map[string]struct {
		node, incarnation, boot uint64
		run                     string
		want                    error
	}{
		"this start":             {2, 1, 5, "r5", nil},
		"the next start":         {2, 1, 6, "r6", nil},
		"an earlier start":       {2, 1, 4, "r4", ErrOldCopy},
		"the start of a copy":    {2, 1, 5, "x", ErrOldCopy},
		"before the replacement": {1, 1, 9, "r", ErrNodeReplaced},
		"the replacement":        {1, 2, 0, "r", nil},
		"a later one":            {1, 3, 1, "r", ErrUnknownNode},
		"nobody":                 {7, 1, 1, "r", ErrUnknownNode},
	} {
		err := s.NodeKnown(tc.node, tc.incarnation, tc.boot, tc.run)
		var detail *NodeError
		if !errors.Is(err, tc.want) || err != nil && !errors.As(err, &detail) {
			t.Errorf("%s: %v, want %v", name, err, tc.want)
		}
		if err != nil && !errors.Is(s.start(tc.node, tc.incarnation, tc.boot, tc.run, "new:1"), tc.want) {
			t.Errorf("%s may announce itself", name)
		}
	}
}

func TestPlacement(t *testing.T) {
	s := nodes(t, 5)
	if r := s.join("late:4222", 0); r.err != nil { // it has never started, so it gets no replicas
		t.Fatal(r.err)
	}
	made := 0
	create := func(partitions uint32, replicas uint8) *Stream {
		t.Helper()
		made++
		name := fmt.Sprintf("s%d", made)
		r := s.do(command{Op: opCreate, Create: &StreamSpec{Name: name, Subjects: []string{name}, Partitions: partitions, Replicas: replicas}})
		if r.err != nil {
			t.Fatal(r.err)
		}
		return r.stream
	}
	first := create(1, 0)
	if p := first.Partitions[0]; first.Replicas != 3 || !slices.Equal(p.Nodes, []uint64{1, 2, 3}) || !slices.Equal(p.Servers, []raft.ServerID{"1.1", "2.1", "3.1"}) {
		t.Errorf("the first stream: %+v", first)
	}
	even := func(when string) {
		t.Helper()
		var replicas, leaders []int
		for id := uint64(1); id <= 5; id++ {
			replicas, leaders = append(replicas, s.loads[id].replicas), append(leaders, s.loads[id].leaders)
		}
		if s.loads[6] != (nodeLoad{}) || slices.Max(replicas)-slices.Min(replicas) > 1 || slices.Max(leaders)-slices.Min(leaders) > 2 {
			t.Errorf("%s: replicas %v, leaders %v", when, replicas, leaders)
		}
	}
	for i := range 20 {
		create(uint32(1+i%7), uint8(1+i%5))
		even(fmt.Sprintf("after %d streams", made))
	}
	// The loads that each change updates equal a fresh count.
	s.do(command{Op: opDelete, Name: "s3"})
	s.do(command{Op: opPurge, ID: s.Stream("s5").ID, Force: true})
	counted := *s.State
	counted.index()
	if !reflect.DeepEqual(counted.loads, s.loads) {
		t.Errorf("loads %v, counted %v", s.loads, counted.loads)
	}
	if r := s.do(command{Op: opCreate, Create: &StreamSpec{Name: "x", Subjects: []string{"x"}, Partitions: 1, Replicas: 6}}); !errors.Is(r.err, ErrUnsupported) {
		t.Errorf("more replicas than nodes: %v", r.err)
	}
	if r := s.join("n1:4222", 1); r.err != nil {
		t.Fatal(r.err)
	}
	if err := s.start(1, 2, 1, "r", "n1:4222"); err != nil {
		t.Fatal(err)
	}
	if st := create(1, 5); !slices.Contains(st.Partitions[0].Servers, "1.2") {
		t.Errorf("after node 1 was replaced: %+v", st.Partitions)
	}
}

// The test data are the files of a node that was killed. A version that knows formats 1 to 3 wrote them.
func TestFormatThreeOpens(t *testing.T) {
	dir := t.TempDir()
	if out, err := exec.Command("tar", "xzf", "testdata/format3.tar.gz", "-C", dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	read, _, err := inspected(t, dir)
	if err != nil {
		t.Fatal(err)
	}
	again := func() (*Catalog, func()) {
		t.Helper()
		files := storage.Config{Cluster: [16]byte{0x2f, 0x93, 0x1d, 0xa5, 0xbe, 0xef, 0x22, 0xf3, 0x5b, 0x85, 0x95, 0x74, 0x2b, 0x62, 0xd4, 0x9e}}
		c, stop, err := openWith(t, dir, files, CatalogConfig{Node: 1, Server: "1.1", Fatal: func(err error) { t.Error(err) }})
		if err != nil {
			t.Fatal(err)
		}
		return c, stop
	}
	c, stop := again()
	if !reflect.DeepEqual(c.State().Streams, read.Streams) || len(c.State().Consumers.Unsurveyed) != len(read.Streams) {
		t.Errorf("opened\n%+v\nread\n%+v", c.State(), read)
	}
	events := c.State().Stream("events")
	if events == nil || len(events.Partitions) != 4 || len(c.State().Streams) != 4 || c.State().NextProducer != 8193 || len(c.State().Requests) != 1 {
		t.Fatalf("%+v", c.State())
	}
	if p := events.Partitions[3]; !slices.Equal(p.Nodes, []uint64{1}) || !slices.Equal(p.Servers, []raft.ServerID{"1.1"}) {
		t.Errorf("a partition: %+v", p)
	}
	if err := c.Announce(t.Context(), Node{ID: 1, Incarnation: 1, Address: "a:1", Boot: 1, Run: "r"}); err != nil {
		t.Fatal(err)
	}
	if st, err := c.CreateStream(t.Context(), StreamSpec{Name: "new"}); err != nil || st.Replicas != 1 || st.Partitions[0].Group != 8 {
		t.Errorf("a new stream: %+v, %v", st, err)
	}
	want := c.State()
	stop()
	c, _ = again()
	if !sameState(c.State(), want) {
		t.Errorf("opened again\n%+v\nwant\n%+v", c.State(), want)
	}
}
