package catalog

import (
	"errors"
	"slices"
	"testing"
)

func TestLossesAreBounded(t *testing.T) {
	var p Partition
	for i := range uint64(100) {
		p.addCorruption(Loss{Start: 10 * i, End: 10*i + 2, Cause: LostToCorruption})
	}
	for i := range uint64(100) {
		if l := p.LossOf(10*i, 10*i+2); l == nil || l.Partly != (l.End-l.Start > 2) {
			t.Fatalf("offset %d is in %+v", 10*i, l)
		}
	}
	if len(p.Losses) != maxLosses || p.Span(0, 1000) != 1000 {
		t.Errorf("%d losses, %d offsets", len(p.Losses), p.Span(0, 1000))
	}
}

func TestRecoverySteps(t *testing.T) {
	s := newState().with(nil, &Stream{ID: 1, Name: "a", Replicas: 3, Partitions: []Partition{{Group: 1, Nodes: []uint64{1, 2, 3}}}})
	for id := uint64(1); id <= 3; id++ {
		s = s.withNode(&Node{ID: id, Incarnation: 1, Run: "r"})
	}
	at := func() *Partition { return &s.Streams[1].Partitions[0] }
	do := func(want error, cmd command) {
		t.Helper()
		cmd.Group, cmd.Target = 1, at().Nodes
		var r result
		if s, r = step(s, &cmd); !errors.Is(r.err, want) {
			t.Fatalf("%s: %v, want %v", cmd.Op, r.err, want)
		}
	}
	first, second := &Recovery{Node: 1, Server: "1.1", Cause: LostInRecovery}, &Recovery{Node: 2, Server: "2.1", Cause: LostInRecovery}
	do(ErrChanged, command{Op: opBeginRecovery})
	do(ErrChanged, command{Op: opBeginRecovery, Recovery: &Recovery{Node: 1, Server: "1.2"}})
	do(ErrChanged, command{Op: opBeginRecovery, Recovery: first, Since: 7})
	do(nil, command{Op: opBeginRecovery, Recovery: first})
	do(nil, command{Op: opBeginRecovery, Recovery: second}) // the first survivor has failed too
	do(ErrChanged, command{Op: opMeasureRecovery, Recovery: first})
	do(ErrChanged, command{Op: opEndRecovery, Recovery: second})
	do(nil, command{Op: opMeasureRecovery, Recovery: second, Count: 10})
	do(nil, command{Op: opBeginRecovery, Recovery: second})
	do(nil, command{Op: opMeasureRecovery, Recovery: at().Recovery, Count: recoveryStep}) // after a crash
	if !slices.Equal(at().Leaving, []uint64{1}) {
		t.Errorf("nodes %v remove their replicas before the survivor is ready", at().Leaving)
	}
	do(nil, command{Op: opEndRecovery, Recovery: at().Recovery})
	do(ErrChanged, command{Op: opBeginRecovery, Recovery: second})
	want := []Loss{{Start: 10, End: recoveryStep, Cause: LostInRecovery}}
	if p := at(); !slices.Equal(p.Losses, want) || !slices.Equal(p.Leaving, []uint64{1, 3}) || p.Span(5, recoveryStep+5) != 10 {
		t.Errorf("got %+v", p)
	}
	do(ErrChanged, command{Op: opDismissLoss, Losses: []Loss{{Start: 10, End: 11}}})
	do(nil, command{Op: opDismissLoss, Losses: want})
}

func TestCopiedLossesAreBounded(t *testing.T) {
	var p Partition
	for range 2 { // a restore that is resumed repeats them
		for i := range uint64(maxCopiedLosses + 1) {
			if added := p.addCopied(Loss{Start: 10 * i, End: 10*i + 2, Cause: LostAtSource}); added != (i < maxCopiedLosses) {
				t.Fatalf("loss %d: added is %t", i, added)
			}
		}
	}
	if len(p.Losses) != maxCopiedLosses || p.Span(0, 100) != 80 {
		t.Errorf("%d losses, %d offsets", len(p.Losses), p.Span(0, 100))
	}
}

func TestClusterRecoveryPassesMissedRecoveries(t *testing.T) {
	var survivor, lost Partition
	used := uint64(10)
	for range missedRecoveries {
		used = lost.ResumeOffset(used, LostInRecovery) + 1e9
	}
	if next := survivor.ResumeOffset(10, LostInClusterRecovery); next < used {
		t.Errorf("the partition continues at offset %d, but had reached %d", next, used)
	}
}

func TestRestOfACopiedGapIsNoCorruption(t *testing.T) {
	var p Partition
	p.addCopied(Loss{Start: 5, End: 10, Cause: LostAtSource})
	p.addCopied(Loss{Start: recoveryStep - 5, End: recoveryStep, Cause: LostAtSource})
	if p.Losses[0].Cause != LostCorruptAtSource || p.Losses[1].Cause != LostAtSource {
		t.Errorf("got %+v", p.Losses)
	}
}
