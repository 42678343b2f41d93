//go:build !race

package consumers

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/tidewire/tidewire/proto/wire"
)

var everything = Range{End: math.MaxUint64}

type failer interface {
	Fatalf(format string, args ...any)
}

// jobs is a leader with one queue that keeps failed jobs, and one worker. Its commands wait in out until apply.
type jobs struct {
	t failer
	source
	state  State
	queue  *Queue
	worker *Worker
	out    Commands
}

func newJobs(t failer, keys ...uint64) *jobs {
	j := &jobs{t: t, source: source{keys: keys, wanted: slices.Repeat([]bool{true}, len(keys))}}
	j.out.Configure("q", 0, &wire.ConsumerConfig{Kind: wire.KindQueue, Filters: []string{">"}})
	j.apply()
	j.elect()
	return j
}

func (j *jobs) consumer() *Consumer { return j.state.Consumer("q") }

func (j *jobs) apply() {
	w := Watcher{Placed: func(_, _ *Consumer) {}, Reopened: func(_ *Consumer, all []Range) { j.queue.Reopen(all) }}
	for _, entry := range j.out.Entries() {
		if err := j.state.ApplyWatched(entry, w); err != nil {
			j.t.Fatalf("%v", err)
		}
	}
	j.out = Commands{}
}

// elect begins a new leadership from a snapshot. The commands that were not applied are lost.
func (j *jobs) elect() {
	j.out = Commands{}
	snapshot := j.state.Snapshot()
	if err := j.state.Restore(snapshot); err != nil || !bytes.Equal(j.state.Snapshot(), snapshot) {
		j.t.Fatalf("the snapshot does not restore the state: %v", err)
	}
	j.queue = NewQueue(j.consumer())
	j.queue.KeepsFailed = func() bool { return true }
	j.worker = &Worker{Max: 100}
	j.queue.Join(j.worker)
}

func (j *jobs) deliver() (got []uint64) {
	j.serve(j.queue, 0, 3, &j.out, func(_ *Worker, records []Delivery) {
		for _, r := range records {
			got = append(got, r.Offset)
		}
	})
	return got
}

func (j *jobs) answer(outcome wire.Outcome, offsets ...uint64) {
	for _, offset := range offsets {
		c := &wire.Consumed{Outcome: outcome, Reason: fmt.Sprint("bad ", offset)}
		if !j.queue.Settle(j.worker, Range{offset, offset + 1}, c, 0, &j.out) {
			j.t.Fatalf("the worker does not hold record %d", offset)
		}
	}
}

// fail rejects records, and makes them failed jobs.
func (j *jobs) fail(offsets ...uint64) {
	j.answer(wire.OutcomeReject, offsets...)
	j.apply()
	for _, d := range j.queue.Dead(100) {
		j.queue.Buried(d.Offset, &j.out)
	}
	j.apply()
}

func (j *jobs) redrive() {
	j.out.Redrive(j.consumer().ID, []Range{everything})
	j.apply()
}

// claim offers the records up to an offset to a new leader, and claims the last one as running.
func (j *jobs) claim(offset uint64) bool {
	for at := range offset + 1 {
		j.queue.Offer(at, j.keys[at], 0)
	}
	return j.queue.Claim(j.worker, offset, j.keys[offset], &wire.Claim{Offset: offset, Count: 1, Deliveries: 1, Wait: 1e9}, 0, &j.out)
}

func (j *jobs) want(what string, got any, want string) {
	if fmt.Sprint(got) != want {
		j.t.Fatalf("%s: %v, want %s", what, got, want)
	}
}

func TestFailedJobIsNoLagAndFreesItsKey(t *testing.T) {
	j := newJobs(t, 7, 7)
	j.want("delivered", j.deliver(), "[0]")
	j.fail(0)
	j.want("delivered", j.deliver(), "[1]")
	j.answer(wire.OutcomeDone, 1)
	j.apply()
	j.elect()
	c := j.consumer()
	j.want("floor", c.Floor, "2")
	j.want("reasons", c.Reasons(), "[{{0 1} 1 bad 0}]")
	j.want("ended", c.Ended(0, 10), "[{1 2}]")
	j.want("delivered", j.deliver(), "[]")

	j.redrive()
	j.want("the ID after a redrive", j.consumer().ID, "1")
	j.want("ended while reopened", c.Ended(0, 10), "[{1 2}]")
	j.want("delivered", j.deliver(), "[0]")
	j.fail(0)
	j.out.Discard(c.ID, []Range{everything})
	j.apply()
	j.want("ended after a discard", c.Ended(0, 10), "[{0 2}]")
	j.want("reasons", c.Reasons(), "[]")
}

// The ack of the last open record covers all offsets from 0, and may be stored after the redrive.
func TestAckUnderWayDoesNotUndoRedrive(t *testing.T) {
	j := newJobs(t, 0, 0)
	j.deliver()
	j.fail(0)
	j.out.Redrive(1, []Range{everything})
	j.answer(wire.OutcomeDone, 1)
	j.apply()
	j.elect()
	j.want("delivered", j.deliver(), "[0]")
}

func TestClaimsKeepFailedAndRedrivenJobs(t *testing.T) {
	t.Run("the next record of a key does not prove that a rejected one was processed", func(t *testing.T) {
		j := newJobs(t, 7, 7)
		j.deliver()
		j.answer(wire.OutcomeReject, 0)
		j.apply()
		j.elect()
		j.want("accepted", j.claim(1), "true")
		j.apply()
		j.want("failed", j.consumer().FailedJobs(everything), "[{0 1}]")
	})
	t.Run("nor that a redriven one was", func(t *testing.T) {
		j := newJobs(t, 7, 7)
		j.deliver()
		j.fail(0)
		j.deliver()
		j.redrive()
		j.want("delivered beside a record of its key", j.deliver(), "[]")
		j.elect()
		j.want("accepted", j.claim(1), "true")
		j.want("delivered beside the claim", j.deliver(), "[]")
		j.answer(wire.OutcomeDone, 1)
		j.want("delivered", j.deliver(), "[0]")
	})
	t.Run("a redriven job keeps the turn of its key", func(t *testing.T) {
		j := newJobs(t, 7, 7, 8)
		j.deliver()
		j.fail(0)
		j.redrive()
		j.elect()
		j.want("accepted", []bool{j.claim(2), j.claim(0)}, "[true true]")
		j.want("delivered beside the claim", j.deliver(), "[]")
		j.answer(wire.OutcomeDone, 0)
		j.want("delivered", j.deliver(), "[1]")
	})
}

func TestSeekKeepsTheFailedJobsThatItDoesNotRepeat(t *testing.T) {
	j := newJobs(t, 0, 0, 0)
	j.deliver()
	j.fail(0, 1, 2)
	j.out.Seek(1, 1)
	j.apply()
	j.elect()
	j.want("reasons", j.consumer().Reasons(), "[{{0 1} 1 bad 0}]")
	j.want("delivered", j.deliver(), "[1 2]")
}

func TestLimitsOfFailedJobs(t *testing.T) {
	j := newJobs(t)
	c := j.consumer()
	for i := range uint64(MaxFailedRanges) {
		c.finish(Range{2*i + 1, 2*i + 2})
		c.keep(Reason{Range: Range{2 * i, 2*i + 1}, Deliveries: 1})
	}
	j.keys = make([]uint64, 2*MaxFailedRanges+1)
	j.wanted = slices.Repeat([]bool{true}, len(j.keys))
	j.want("full", j.queue.Full(), "true")
	j.want("delivered", j.deliver(), "[]")
	j.want("the oldest reason", c.Reasons()[0].Start, fmt.Sprint(2*(MaxFailedRanges-MaxReasons)))
	j.want("ended", c.Ended(4, 2), "[{5 6} {7 8}]")

	j.out.LoseFailed(1, Range{End: 3})
	j.apply()
	j.want("lost", c.Lost, "2")
	j.want("to be told", c.Untold.Empty(), "true")
	j.want("delivered", j.deliver(), fmt.Sprint([]int{2 * MaxFailedRanges}))
	j.redrive()
	j.want("reopened", j.deliver()[:3], "[4 6 8]")
}

// Whatever happens, each record is acked, discarded, removed or a failed job in the end, and Ended has none of the last.
func TestNoJobIsDropped(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		j := newJobs(t, rapid.SliceOfN(rapid.Uint64Range(0, 3), 1, 16).Draw(t, "keys")...)
		mayEnd := make(map[uint64]bool)
		var held []uint64
		anyOffset := rapid.Uint64Range(0, uint64(len(j.keys)-1))
		take := func(t *rapid.T) uint64 {
			if len(held) == 0 {
				t.Skip()
			}
			i := rapid.IntRange(0, len(held)-1).Draw(t, "held")
			offset := held[i]
			held = slices.Delete(held, i, i+1)
			return offset
		}
		deliver := func(*rapid.T) {
			for _, offset := range j.deliver() {
				conflicts := func(other uint64) bool {
					return other == offset || j.keys[offset] != 0 && j.keys[other] == j.keys[offset]
				}
				if slices.ContainsFunc(held, conflicts) {
					t.Fatalf("record %d is delivered while the worker holds %v", offset, held)
				}
				held = append(held, offset)
			}
		}
		bury := func(*rapid.T) {
			j.apply()
			for _, d := range j.queue.Dead(100) {
				j.queue.Buried(d.Offset, &j.out)
			}
		}
		t.Repeat(map[string]func(*rapid.T){
			"deliver": deliver,
			"bury":    bury,
			"apply":   func(*rapid.T) { j.apply() },
			"reject":  func(t *rapid.T) { j.answer(wire.OutcomeReject, take(t)) },
			"ack": func(t *rapid.T) {
				offset := take(t)
				mayEnd[offset] = true
				j.answer(wire.OutcomeDone, offset)
			},
			"redrive": func(t *rapid.T) { j.out.Redrive(1, []Range{{anyOffset.Draw(t, "from"), math.MaxUint64}}) },
			"discard or erase": func(t *rapid.T) {
				offset := anyOffset.Draw(t, "offset")
				mayEnd[offset] = true
				if rapid.Bool().Draw(t, "erase") {
					j.wanted[offset] = false
				} else {
					j.out.Discard(1, []Range{{offset, offset + 1}})
				}
			},
			"elect": func(*rapid.T) {
				j.elect()
				held = nil
			},
			"": func(t *rapid.T) {
				for _, r := range j.consumer().Ended(0, 100) {
					for offset := r.Start; offset < r.End; offset++ {
						if !mayEnd[offset] {
							t.Fatalf("record %d has ended", offset)
						}
					}
				}
			},
		})
		for range 2 * len(j.keys) {
			bury(t)
			j.redrive()
			deliver(t)
			j.answer(wire.OutcomeDone, held...)
			held = nil
		}
		j.queue.NoteSkipped(&j.out)
		j.apply()
		j.want("ended", j.consumer().Ended(0, 100), fmt.Sprint([]Range{{0, uint64(len(j.keys))}}))
	})
}
