package imports

import (
	"errors"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/tidewire/tidewire/internal/sources"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestRerunSendsOnlyNewLines(t *testing.T) {
	c := newCluster(t, 3, "a", "b")
	lines := input(300, "a.x", "a.y", "b")
	lines[0] = ""
	lines[100] = ""
	c.pub(lines[:200])
	if sent := c.pub(lines[:200]); sent != 0 {
		t.Errorf("the rerun has sent %d lines", sent)
	}
	if sent := c.pub(lines); sent != 100 {
		t.Errorf("%d lines were sent for 100 new ones", sent)
	}
	c.has(lines)
	if c.maxPins > int(testLimits.window) {
		t.Errorf("a partition had %d pins", c.maxPins)
	}
}

func TestOtherInputStoresNothing(t *testing.T) {
	c := newCluster(t, 1, "a")
	lines := input(100, "a.x", "a.y")
	c.pub(lines[:50])
	c.refuses(changed(lines, 1, "other"), ConflictError{DiffersUpTo, 1})
	c.refuses(changed(lines, 20, "other"), ConflictError{DiffersUpTo, 50})
	c.refuses(changed(lines, 50, "v50-grown"), ConflictError{DiffersLast, 50})
	c.refuses(lines[:49], ConflictError{Shorter, 50})
	c.refuses(slices.Insert(slices.Clone(lines), 49, ""), ConflictError{DiffersAt, 50})
	c.refuses(lines[1:], ConflictError{DiffersUpTo, 1}) // it begins with another subject
	c.has(lines[:50])
}

// The lines that a partition lacks come before the line that shows the difference.
func TestOtherInputStoresNothingInGaps(t *testing.T) {
	c := newCluster(t, 3, "a", "b")
	lines := input(100, "a", "b")
	c.pub(lines)
	c.streams["a"].partitions[1].loseAll()
	c.refuses(changed(lines, 100, "other"), ConflictError{DiffersLast, 100})
	c.refuses(lines[:99], ConflictError{Shorter, 100})
}

func TestRefusedLineIsStoredByRerun(t *testing.T) {
	for _, partitions := range []int{1, 4} {
		c := newCluster(t, partitions, "a")
		lines := input(20, "a")
		first := c.start()
		first.holds = func(l Line) bool { return l.Number == 5 }
		if err := first.finish(changed(lines, 5, "bad")[:10]); !errors.Is(err, errRefused) || first.run.Stored() != 4 {
			t.Fatalf("%v, and %d lines are stored", err, first.run.Stored())
		}
		c.has(slices.Concat(lines[:4], lines[5:10]))
		c.refuses(changed(lines, 6, "other"), ConflictError{DiffersAt, 6})
		if err := c.start().finish(changed(lines, 5, "bad")); !errors.Is(err, errRefused) {
			t.Fatalf("without the correction: %v", err)
		}
		lines[4] = "a other-key corrected"
		if sent := c.pub(lines); sent != 11 {
			t.Errorf("%d lines were sent for 11 missing ones", sent)
		}
		c.has(lines)
	}
}

// The stream gets more partitions after the kill, and then each partition in turn loses all it has.
func TestKillAtEachWrite(t *testing.T) {
	lines := input(60, "a.x", "a.y", "b")
	for _, grown := range []int{2, 3, 4} {
		for write := 1; write < 100; write++ {
			c := newCluster(t, 2, "a", "b")
			c.killed(lines, write)
			c.streams["a"].grow(grown)
			c.pub(lines)
			c.has(lines)
			if c.sent != len(lines) {
				t.Fatalf("killed at write %d: %d lines were sent", write, c.sent)
			}
			for _, p := range c.streams["a"].partitions {
				p.loseAll()
				c.pub(lines)
				c.has(lines)
			}
		}
	}
}

func TestRandomHistories(t *testing.T) {
	all := input(200, "a.x", "b", "a.y")
	for seed := range uint64(100) {
		random := rand.New(rand.NewPCG(seed, 0))
		c := newCluster(t, 1+random.IntN(3), "a", "b")
		length := 10
		backups := make(map[*partition]func())
		for range 16 {
			s := c.streams[[]string{"a", "b"}[random.IntN(2)]]
			switch p := s.partitions[random.IntN(len(s.partitions))]; random.IntN(6) {
			case 0, 1:
				s.grow(len(s.partitions) + 1)
			case 2, 3, 4:
				if restore := backups[p]; restore != nil {
					restore()
				}
			case 5:
				c.create(s.name, 1+random.IntN(3))
			}
			for _, p := range s.partitions {
				if random.IntN(2) == 0 {
					backups[p] = p.backUp(t)
				}
			}
			length += random.IntN(12)
			c.killed(all[:length], 1+random.IntN(length))
		}
		c.pub(all)
		c.has(all)
		if sent := c.pub(all); sent != 0 {
			t.Fatalf("seed %d: the rerun has sent %d lines", seed, sent)
		}
	}
}

func TestNewLinesUseNewPartitions(t *testing.T) {
	c := newCluster(t, 1, "a")
	s := c.streams["a"]
	lines := input(200, "a")
	run := c.start()
	for i := range 10 {
		s.grow(i + 1)
		if err := run.add(lines[20*i : 20*i+20]); err != nil {
			t.Fatal(err)
		}
	}
	if err := run.finish(nil); err != nil {
		t.Fatal(err)
	}
	for number, p := range s.partitions {
		for _, line := range p.lines {
			then := min(slices.Index(lines, line)/20+1, maxLayouts)
			if want := wire.PartitionOf("a", []byte(strings.Fields(line)[1]), uint32(then)); want != uint32(number) {
				t.Errorf("%q is in partition %d, want %d", line, number, want)
			}
		}
	}
	if sent := c.pub(lines); sent != 0 {
		t.Errorf("the rerun has sent %d lines", sent)
	}
}

func TestForgottenImportIsStoredAgain(t *testing.T) {
	c := newCluster(t, 3, "a")
	lines := input(50, "a")
	c.pub(lines)
	p := c.streams["a"].partitions[2]
	had := len(p.lines)
	p.table = sources.Table{}
	if sent := c.pub(lines); sent != had || !slices.Equal(p.lines[:had], p.lines[had:]) {
		t.Errorf("%d lines were sent, and the partition had %d", sent, had)
	}
}

func TestOnlyPartitionsWithLinesRemember(t *testing.T) {
	c := newCluster(t, 8, "a")
	run := c.start()
	run.run.options.ManySubjects = false
	if err := run.finish([]string{"a k 1", "a k 2"}); err != nil {
		t.Fatal(err)
	}
	for number, p := range c.streams["a"].partitions {
		if p.table.Empty() != (len(p.lines) == 0) {
			t.Errorf("partition %d has %d lines, and the sources %v", number, len(p.lines), p.table.Save())
		}
	}
}

func TestStreamReplacedDuringRun(t *testing.T) {
	c := newCluster(t, 1, "a")
	lines := input(40, "a")
	run := c.start()
	if err := run.add(lines[:20]); err != nil {
		t.Fatal(err)
	}
	c.create("a", 1)
	if err := run.finish(lines[20:]); !errors.Is(err, ErrReplaced) {
		t.Fatal(err)
	}
	c.pub(lines)
	c.has(lines)
}

func TestOvertakenRun(t *testing.T) {
	lines := input(200, "a")
	for name, x := range map[string]struct {
		slow, fast []string
		inFlight   bool // the slow run has sent its lines before the fast one, and they arrive after it
		conflict   bool
	}{
		"same":                {slow: lines, fast: lines},
		"longer":              {slow: lines, fast: lines[:100]},
		"same, in flight":     {slow: lines[:25], fast: lines[:20], inFlight: true},
		"other":               {slow: changed(lines, 11, "other"), fast: lines[:100], conflict: true},
		"other, in flight":    {slow: changed(lines, 11, "other")[:20], fast: lines[:20], inFlight: true, conflict: true},
		"other in last line":  {slow: changed(lines, 11, "other")[:11], fast: lines[:11], conflict: true},
		"shorter, not proven": {slow: lines[:20], fast: lines, conflict: true},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, 3, "a")
			slow := c.start()
			slow.holds = func(l Line) bool { return x.inFlight && l.Number > 10 }
			before := 10
			if x.inFlight {
				before = len(x.slow)
			}
			if err := slow.add(x.slow[:before]); err != nil {
				t.Fatal(err)
			}
			c.pub(x.fast)
			err := slow.finish(x.slow[before:])
			if _, conflict := errors.AsType[*ConflictError](err); conflict != x.conflict || (err != nil && !conflict) {
				t.Fatal(err)
			}
			if x.conflict {
				c.has(x.fast)
			} else {
				c.has(x.slow)
			}
		})
	}
}

func TestTwoRunsInTurns(t *testing.T) {
	lines := input(300, "a", "b")
	for seed := range uint64(30) {
		random := rand.New(rand.NewPCG(seed, 0))
		c := newCluster(t, 3, "a", "b")
		runs := []*command{c.start(), c.start()}
		for _, run := range runs {
			if err := run.add(lines[:2]); err != nil {
				t.Fatal(err)
			}
		}
		for range 12 {
			run := runs[random.IntN(2)]
			if err := run.add(lines[run.added:min(run.added+random.IntN(60), len(lines))]); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
		}
		for _, run := range runs {
			if err := run.finish(lines[run.added:]); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
		}
		c.has(lines)
	}
}

// Stream b sets a horizon while a line of stream a is overtaken. That horizon proves nothing about the line.
func TestOvertakenBeforeAnotherStream(t *testing.T) {
	c := newCluster(t, 1, "a", "b")
	slow := c.start()
	if err := slow.add([]string{"a k 1"}); err != nil {
		t.Fatal(err)
	}
	c.pub([]string{"a k 1", "a k 2", "b k 3"})
	err := slow.finish([]string{"a k other", "b k 3"})
	if _, conflict := errors.AsType[*ConflictError](err); !conflict {
		t.Fatal(err)
	}
}

// The run cannot compare the other's checkpoints with the lines in its spool, so it must not report them as stored.
func TestOvertakenInLongGap(t *testing.T) {
	c := newCluster(t, 2, "a")
	lines := input(200, "a")
	c.pub(lines)
	s := c.streams["a"]
	hasLast := slices.IndexFunc(s.partitions, func(p *partition) bool { return slices.Contains(p.lines, lines[199]) })
	s.partitions[1-hasLast].loseAll()
	slow := c.start()
	if err := slow.add(lines[:199]); err != nil {
		t.Fatal(err)
	}
	c.pub(lines)
	if err := slow.finish(lines[199:]); !errors.Is(err, ErrOvertaken) {
		t.Fatal(err)
	}
	c.has(lines)
}

func TestLineWithoutAckStopsReading(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2, "a")
		lines := input(100, "a")
		run := c.start()
		run.holds = func(l Line) bool { return l.Number == 2 }
		done := make(chan error)
		go func() { done <- run.add(lines) }()
		synctest.Wait()
		if c.sent >= int(testLimits.window) {
			t.Errorf("%d lines have passed one without an ack", c.sent)
		}
		run.held[0]()
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		run.run.Close(t.Context())
		c.has(lines)
	})
}

func TestFailedCheckpointsEndRun(t *testing.T) {
	c := newCluster(t, 1, "a")
	run := c.start()
	lines := input(100, "a")
	if err := run.add(lines[:1]); err != nil {
		t.Fatal(err)
	}
	c.finishErr = errRefused
	if err := run.finish(lines[1:]); !errors.Is(err, errRefused) {
		t.Fatal(err)
	}
	c.has(lines[:testLimits.window])
}

func TestSlowPipeGetsCheckpoints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, "a")
		run := c.start()
		defer run.run.Close(t.Context())
		if err := run.add(input(3, "a")); err != nil {
			t.Fatal(err)
		}
		synctest.Sleep(testLimits.interval)
		writes := c.writes
		for s := range c.streams["a"].partitions[0].table.Imports {
			if s.Unfinished > 0 {
				t.Errorf("%d pins are left", s.Unfinished)
			}
		}
		synctest.Sleep(10 * testLimits.interval)
		if c.writes != writes {
			t.Errorf("an idle run has written %d checkpoints", c.writes-writes)
		}
	})
}

func TestMissingLinesWaitOnDisk(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	c := newCluster(t, 2, "a")
	lines := input(100, "a")
	for i := range lines {
		lines[i] += strings.Repeat("x", spoolMemory/16)
	}
	c.pub(lines)
	s := c.streams["a"]
	hasLast := slices.IndexFunc(s.partitions, func(p *partition) bool { return slices.Contains(p.lines, lines[99]) })
	s.partitions[1-hasLast].loseAll()

	t.Setenv("TMPDIR", dir+"/missing")
	if err := c.start().finish(lines); !errors.Is(err, os.ErrNotExist) {
		t.Fatalf("without a directory: %v", err)
	}
	t.Setenv("TMPDIR", dir)
	run := c.start()
	if err := run.add(lines[:99]); err != nil || len(run.run.spool.buf) >= spoolMemory || run.run.Checked() {
		t.Fatalf("%v, with %d bytes in memory", err, len(run.run.spool.buf))
	}
	if err := run.finish(lines[99:]); err != nil {
		t.Fatal(err)
	}
	c.has(lines)
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("%v is left: %v", left, err)
	}
}
