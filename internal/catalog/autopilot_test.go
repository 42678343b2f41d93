package catalog

import (
	"encoding/json"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

func (s *script) act(a Action) error {
	return s.do(command{Op: opAct, Now: s.now.UnixMilli(), Action: &a}).err
}

func (s *script) place(group uint64) *Partition {
	_, p := s.partition(group)
	return p
}

// An action that does not fit the catalog any more changes nothing.
func TestOutdatedActions(t *testing.T) {
	move := func(kind Kind, to ...uint64) Action {
		return Action{Kind: kind, Node: 1, Shifts: []Shift{{Group: 1, From: []uint64{1, 2, 3}, To: to}}}
	}
	for name, tc := range map[string]struct {
		changes []string
		action  Action
	}{
		"the mode is advise":          {[]string{"mode advise"}, move(KindDiskFills, 4, 2, 3)},
		"the mode is off":             {[]string{"mode off"}, Action{Kind: KindDiskSlow, Node: 1}},
		"the node is unknown":         {nil, Action{Kind: KindNodeDown, Node: 9}},
		"the replicas have moved":     {[]string{"move 1 1,2,5", "arrive"}, move(KindDiskFills, 4, 2, 3)},
		"the stream is deleted":       {[]string{"delete 1"}, move(KindDiskFills, 4, 2, 3)},
		"the stream has more":         {[]string{"replicas 1 4"}, move(KindDiskFills, 4, 2, 3)},
		"the target is drained":       {[]string{"drain 4"}, move(KindDiskFills, 4, 2, 3)},
		"the target is being removed": {[]string{"remove 4"}, move(KindZone, 4, 2, 3)},
		"it has too few replicas":     {nil, move(KindDiskFills, 2, 3)},
		"no move is left to give up":  {nil, move(KindGiveUp, 1, 2, 3)},
		"the node was not lost":       {nil, Action{Kind: KindNodeBack, Node: 1}},
		"the disk was not slow":       {nil, Action{Kind: KindDiskWell, Node: 1}},
		"an operator moves it": {[]string{"move 1 1,2,5"},
			Action{Kind: KindDiskFills, Node: 1, Shifts: []Shift{{Group: 1, From: []uint64{1, 2, 5}, To: []uint64{4, 2, 5}}}}},
	} {
		s := newScript(t, "nodes 5", "part 1,2,3 1")
		s.change(tc.changes...)
		if err := s.act(tc.action); !errors.Is(err, ErrOutdated) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// The catalog records the shifts that it has begun, and a repetition changes nothing.
func TestActionIsRecorded(t *testing.T) {
	s := newScript(t, "nodes 4", "part 1,2,3 1 3", "delete 2")
	shift := func(group uint64) Shift { return Shift{group, []uint64{1, 2, 3}, []uint64{1, 2, 4}} }
	a := Action{Kind: KindNodeDown, Node: 3, Reason: "Why.", Change: "What.", Shifts: []Shift{shift(3), shift(2), shift(1)}}
	before := s.State
	if err := s.act(a); err != nil {
		t.Fatal(err)
	}
	want := &Autopilot{Mode: ModeOn, Marks: map[uint64]Mark{3: {Lost: true}},
		Actions: []Action{{Time: s.now.UnixMilli(), Kind: KindNodeDown, Node: 3, Reason: "Why.", Change: "What.", Shifts: []Shift{shift(1), shift(3)}}}}
	if !reflect.DeepEqual(s.Autopilot, want) || !reflect.DeepEqual(before.Autopilot, &Autopilot{Mode: ModeOn}) {
		t.Errorf("from %+v to %+v", before.Autopilot, s.Autopilot)
	}
	if p := s.place(1); !p.ByAutopilot || p.Piloted != s.now.UnixMilli() || !slices.Equal(p.Joining, []uint64{4}) || s.place(2).Target != nil {
		t.Errorf("%+v, and deleted %+v", p, s.place(2))
	}
	if err := s.act(a); !errors.Is(err, ErrOutdated) {
		t.Errorf("repeated: %v", err)
	}

	data, err := json.Marshal(s.State)
	read := newMachine(nil, nil)
	if err := errors.Join(err, read.Restore(data)); err != nil {
		t.Fatal(err)
	}
	if _, p := read.current.partition(1); !reflect.DeepEqual(read.current.Autopilot, want) || !reflect.DeepEqual(p, s.place(1)) {
		t.Errorf("a snapshot gives %+v and %+v", read.current.Autopilot, p)
	}
	if s.change("arrive"); s.place(1).ByAutopilot || s.place(1).Piloted == 0 {
		t.Errorf("after the move: %+v", s.place(1))
	}
}

// All replicas of a lost node are one action. Its next loss is another one.
func TestLossIsOneAction(t *testing.T) {
	s := newScript(t, "nodes 4", "part 1,2,3 1 30", "down 3 1h")
	for i, tc := range []struct {
		changes []string
		actions int
	}{{nil, 1}, {nil, 1}, {[]string{"mode advise", "mode on"}, 2}, {[]string{"wait 24h"}, 3}} {
		s.change(tc.changes...)
		if got, _ := s.ask([]string{"act"}); !slices.Equal(got, []string{"due node-down 3"}) || len(s.Autopilot.Actions) != tc.actions {
			t.Errorf("step %d: %v, %d actions, want %d", i, got, len(s.Autopilot.Actions), tc.actions)
		}
		s.change("arrive")
	}
}

// A disk that is slow again and again waits at most 32 hours, and the catalog remembers only the last actions.
func TestManyActions(t *testing.T) {
	s := newScript(t, "nodes 3", "part 1,2,3 1")
	for i := range 2*MaxActions - 1 {
		s.change("wait 1m")
		if err := s.act(Action{Kind: []Kind{KindDiskSlow, KindDiskWell}[i%2], Node: 1}); err != nil {
			t.Fatal(err)
		}
	}
	all := s.Autopilot.Actions
	if len(all) != MaxActions || all[MaxActions-1].Time != s.now.UnixMilli() || all[0].Time != s.now.Add((1-MaxActions)*time.Minute).UnixMilli() {
		t.Errorf("%d actions, from %+v to %+v", len(all), all[0], all[len(all)-1])
	}
	if s.MayLead(1) || !s.MayLead(2) || s.Mark(1).Slowed != MaxActions {
		t.Errorf("marks %+v", s.Autopilot.Marks)
	}
	for well, want := range map[string]string{"31h59m": "doing disk-slow 1", "32h": "due disk-well 1"} {
		s.change("well 1 " + well)
		if got, _ := s.ask([]string{"decide"}); !slices.Equal(got, []string{want}) {
			t.Errorf("well for %s: %v", well, got)
		}
	}
}

// Each mode but on removes the marks. Only off cancels moves, and only those of the autopilot.
func TestModes(t *testing.T) {
	for mode, target := range map[string][]uint64{"on": {1, 2, 4}, "advise": {1, 2, 4}, "off": {1, 2, 3}} {
		s := newScript(t, "nodes 5", "part 1,2,3 1 2", "move 2 1,2,5")
		if err := s.act(Action{Kind: KindNodeDown, Node: 3, Shifts: []Shift{{1, []uint64{1, 2, 3}, []uint64{1, 2, 4}}}}); err != nil {
			t.Fatal(err)
		}
		s.change("mode " + mode)
		if !slices.Equal(s.place(1).Target, target) || !slices.Equal(s.place(2).Target, []uint64{1, 2, 5}) || s.Mark(3).Lost != (mode == "on") || len(s.Autopilot.Actions) != 1 {
			t.Errorf("%s: %+v, %+v, %+v", mode, s.place(1), s.place(2), s.Autopilot)
		}
	}
}

// The report of a move that was cancelled meanwhile is refused, and the new node removes its copy.
func TestCancelledMove(t *testing.T) {
	s := newScript(t, "nodes 4", "part 1,2,3 20", "other 1 65")
	s.ask([]string{"act"})
	moving := s.place(1)
	s.change("mode off")
	if r := s.do(command{Op: opMoved, Group: 1, Target: moving.Target, Since: moving.Since}); !errors.Is(r.err, ErrChanged) {
		t.Errorf("the late report: %v", r.err)
	}
	if err := s.arrive(1); err != nil || !slices.Equal(s.place(1).Nodes, []uint64{1, 2, 3}) || !slices.Equal(s.place(1).Leaving, []uint64{4}) {
		t.Errorf("%+v, %v", s.place(1), err)
	}
}

func TestAutopilotModes(t *testing.T) {
	c, all := newTestCluster(t, 3, nil)
	slow := Action{Kind: KindDiskSlow, Node: 1}
	if err := all[0].SetAutopilot(t.Context(), "auto"); !errors.Is(err, ErrUnsupported) {
		t.Errorf("an unknown mode: %v", err)
	}
	if err := errors.Join(all[0].SetAutopilot(t.Context(), ModeAdvise), all[0].SetAutopilot(t.Context(), ModeOn, CheckOnly())); err != nil {
		t.Error(err)
	}
	if err := all[0].Act(t.Context(), slow); !errors.Is(err, ErrOutdated) {
		t.Errorf("an action in mode advise: %v", err)
	}
	if s := c.same(all...); s.Autopilot != nil {
		t.Errorf("nothing has changed, and the state is %+v", s)
	}
	if err := errors.Join(all[2].SetAutopilot(t.Context(), ModeOn), all[0].Act(t.Context(), slow)); err != nil {
		t.Fatal(err)
	}
	if s := c.same(all...); s.MayLead(1) {
		t.Errorf("after an action: %+v", s)
	}
}

// A node keeps the time of its health only while observations follow each other closely.
func TestObservationsContinue(t *testing.T) {
	var last *Observations
	for _, tc := range []struct {
		at, since time.Duration
		health    Health
	}{{0, 0, Down}, {2 * time.Minute, 0, Down}, {3 * time.Minute, 3 * time.Minute, Unknown}, {4 * time.Minute, 4 * time.Minute, Down},
		{5 * time.Minute, 4 * time.Minute, Down}, {8 * time.Minute, 8 * time.Minute, Down}, {time.Minute, time.Minute, Down}} {
		o := &Observations{Time: simEpoch.Add(tc.at), Nodes: map[uint64]Observed{1: {Health: tc.health}}}
		if o.Continue(last); o.Nodes[1].Since.Sub(simEpoch) != tc.since {
			t.Errorf("at %v: since %v, want %v", tc.at, o.Nodes[1].Since.Sub(simEpoch), tc.since)
		}
		last = o
	}
}

func TestValidZone(t *testing.T) {
	for zone, valid := range map[string]bool{"": true, "eu-west-1a": true, "Rack_2.b": true, strings.Repeat("a", maxZone): true,
		strings.Repeat("a", maxZone+1): false, "a b": false, "a\n": false, "zürich": false} {
		if err := ValidZone(zone); (err == nil) != valid {
			t.Errorf("%q: %v", zone, err)
		}
	}
}
