package main

import (
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bench"
)

func TestProbeCountsFromWhenARecordWasDue(t *testing.T) {
	p := probe{began: time.Now().Add(-time.Minute), records: make([]probed, 2)}
	first := make([]byte, probeSpec.Size)
	p.acked(0, nil)
	if p.checkComplete(dueAt(1)) == nil {
		t.Error("a record without a delivery is not missing")
	}
	p.delivered(first)
	before := p.records[0]
	p.delivered(first)
	if p.records[0] != before || p.repeated() != 1 || min(before.ack, before.delivery) < time.Minute {
		t.Errorf("%+v, then %+v with %d repeats", before, p.records[0], p.repeated())
	}
	if err := p.checkComplete(dueAt(1)); err != nil {
		t.Error(err)
	}
	p.acked(1, io.EOF)
	if err := p.checkComplete(dueAt(3)); !errors.Is(err, io.EOF) {
		t.Errorf("a refused and an unsent record: %v", err)
	}
}

func TestProbeLatencyOfASpan(t *testing.T) {
	p := probe{records: []probed{{90 * ms, 90 * ms}, {ms, 2 * ms}, {3 * ms, 4 * ms}, {90 * ms, 90 * ms}}}
	ack, delivery := p.latency(span{dueAt(1), dueAt(3)})
	if ack.Count != 2 || ack.Max.Round(ms) != 3*ms || delivery.Max.Round(ms) != 4*ms {
		t.Errorf("%+v, %+v", ack, delivery)
	}
	if ack, _ := p.latency(span{never, dueAt(3)}); ack != nil {
		t.Errorf("an empty span has %+v", ack)
	}
}

func TestLeadershipEndsWithTheLastLoss(t *testing.T) {
	l, start := leadership{led: map[int]bool{}}, time.Now()
	for i, x := range []struct {
		partition int
		isVictim  bool
		want      time.Duration
	}{{0, true, never}, {1, true, never}, {0, false, never}, {1, false, 3}, {1, false, 3}, {2, true, never}, {2, false, 6}} {
		l.note(x.partition, x.isVictim, start.Add(time.Duration(i)))
		if _, got := l.state(start); got != x.want {
			t.Errorf("step %d: %v, not %v", i, got, x.want)
		}
	}
}

func TestEventTable(t *testing.T) {
	l := &bench.Latency{P50: ms, P99: 2 * ms, Max: 3 * ms}
	leads := &EventRun{Ack: l, Delivery: l, Took: time.Second, Led: 4, Repeats: 7}
	relieved := &EventRun{Ack: l, Delivery: l, Took: time.Second, Led: 4, AfterFailover: &AfterFailover{500 * ms, l, l}}
	r := &Report{Events: []*EventRow{
		{Runs: []*EventRun{relieved, leads, relieved}}, {Runs: []*EventRun{leads, leads, relieved}}, {Unsupported: "no root"}}}
	for i, want := range []string{"7 1.00 - 4 0.50 2.00 / 2.00 - - -", "7 1.00 - 4 the end - - - -"} {
		if got := strings.Join(r.eventTable()[i+1][3:], " "); got != "1.00 / 2.00 / 3.00 "+want {
			t.Errorf("%q does not end with %q", got, want)
		}
	}
	if err := errors.Join(r.eventFailures(), r.html(io.Discard), r.json(io.Discard)); err != nil {
		t.Error(err)
	}
	r.Events[0].Failures = []string{"records are missing"}
	if r.eventFailures() == nil || len(r.eventNotes()) != 2 {
		t.Errorf("a failed round: %v, %q", r.eventFailures(), r.eventNotes())
	}
}

func TestChooseEvents(t *testing.T) {
	for _, x := range []struct {
		pattern, list string
		quick         bool
		events        int
		others        bool
	}{
		{events: len(events), others: true},
		{quick: true, others: true},
		{pattern: "restart", others: true},
		{list: "none,stutter", events: 2},
		{pattern: "steady", list: "all", events: len(events), others: true},
	} {
		cases, err := chooseCases(x.pattern, x.list, false, x.quick, 0)
		n := 0
		for _, c := range cases {
			if c.Event != nil {
				n++
			}
		}
		if err != nil || n != x.events || (len(cases) > n) != x.others {
			t.Errorf("%+v: %d of %d cases are events: %v", x, n, len(cases), err)
		}
	}
	if _, err := chooseCases("", "flood", false, false, 0); err == nil {
		t.Error("an unknown event is accepted")
	}
}
