package health

import (
	"encoding/json"
	"os"
	"strings"
	"testing"
	"time"
)

const ms = time.Millisecond

func TestVerdicts(t *testing.T) {
	script, err := os.ReadFile("testdata/verdicts.txt")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(script)) {
		if line == "\n" || line[0] == '#' {
			continue
		}
		given, want, _ := strings.Cut(line, "=>")
		beats, reports := strings.Fields(given), map[uint64]Report{}
		for i, text := range beats {
			if text == "-" {
				continue
			}
			var r Report
			d := json.NewDecoder(strings.NewReader(text))
			if d.DisallowUnknownFields(); d.Decode(&r.Beat) != nil {
				t.Fatalf("cannot read %s", text)
			}
			reports[uint64(i+1)] = r
		}
		if got := Judge(1, len(beats), reports).Sick(); string(got) != strings.TrimSpace(want) {
			t.Errorf("%q for %s", got, line)
		}
	}
}

func linked(silence time.Duration) map[uint64]LinkSample {
	return map[uint64]LinkSample{2: {Up: true, Beats: true, Silence: silence}}
}

// silentAfter lets node 2 be silent for at most a time, and returns when the observer has first said so, or 0.
func (o *Observer) silentAfter(most time.Duration) (first time.Duration) {
	for silence := time.Duration(0); silence <= most; silence += 50 * ms {
		if b, _ := o.Observe(Sample{Slept: 50 * ms, Links: linked(silence)}); b.Links[2].Silent && first == 0 {
			first = silence
		}
	}
	return first
}

func TestObserverLearnsALink(t *testing.T) {
	if got := new(Observer).silentAfter(2 * time.Second); got != 650*ms {
		t.Errorf("a good link is silent after %v", got)
	}
	var o Observer
	for range 100 {
		o.silentAfter(550 * ms)
	}
	if got := o.silentAfter(2 * time.Second); got < 1200*ms {
		t.Errorf("a link with long gaps is silent after %v", got)
	}
}

// Silences of 750 ms are stalls on a fast link. On a narrow link that is full, they are shorter than a round trip.
func TestObserverTellsAQueueFromStalls(t *testing.T) {
	for roundTrip, stalls := range map[time.Duration]bool{200 * ms: true, 800 * ms: false} {
		var o Observer
		var b Beat
		for step := range time.Duration(160) {
			b, _ = o.Observe(Sample{Slept: 50 * ms, Links: map[uint64]LinkSample{2: {Up: true, Beats: true, Silence: step % 16 * 50 * ms, RoundTrip: roundTrip}}})
		}
		if lost := b.Links[2].Lost; (lost >= sickShare) != stalls {
			t.Errorf("with a round trip of %v, the link has lost a share of %v", roundTrip, lost)
		}
	}
}

func TestObserverLearnsADisk(t *testing.T) {
	for sync, want := range map[time.Duration]time.Duration{ms: time.Second, 300 * ms: 3 * time.Second} {
		var o Observer
		var b Beat
		for stall := 100 * ms; b.DiskHungFor == 0 && stall < time.Minute; stall += 100 * ms {
			b, _ = o.Observe(Sample{Slept: 100 * ms, Stall: stall, Stalled: StallLoss(stall), Sync: sync})
		}
		if b.DiskHungFor != want || b.Stalled >= sickShare {
			t.Errorf("with syncs of %v: %+v", sync, b)
		}
	}
}

func TestObserverDiscountsItsOwnPause(t *testing.T) {
	const pause = 20 * time.Second
	var o Observer
	o.Observe(Sample{Slept: MaxBeat, Links: linked(MaxBeat)})
	b, _ := o.Observe(Sample{Slept: MaxBeat, Late: pause, Stall: pause, Stalled: StallLoss(pause), Links: linked(pause)})
	if len(b.Links) > 0 || b.DiskHungFor > 0 || b.Stalled > 0 || b.Paused != 0.09 {
		t.Errorf("after one pause: %+v", b)
	}
	if mean, p := o.Lateness(); mean != 0 || p != (Pauses{1, pause}) {
		t.Errorf("lateness %v and %+v", mean, p)
	}
}

func TestObserverIgnoresLinkWithoutBeats(t *testing.T) {
	var o Observer
	for silence := MaxBeat; silence < 2*time.Second; silence += MaxBeat {
		if b, _ := o.Observe(Sample{Slept: MaxBeat, Links: map[uint64]LinkSample{2: {Up: true, Silence: silence}}}); !b.IsZero() {
			t.Fatalf("after %v: %+v", silence, b)
		}
	}
}

func TestProbation(t *testing.T) {
	healthy, down, hung, losing := Verdict{Works: true}, Verdict{}, Verdict{Hangs: Silent}, Verdict{Works: true, Loses: Pausing}
	var h History
	var stored Probation
	for i, step := range []struct {
		verdict Verdict
		lasts   time.Duration
		want    Probation
	}{
		{down, time.Minute, Probation{}},
		{hung, time.Hour, Probation{Silent, 1}},
		{down, time.Hour, Probation{Silent, 1}},
		{hung, time.Second, Probation{Silent, 1}}, // it was not healthy in between
		{healthy, time.Second, Probation{Silent, 1}},
		{Verdict{Works: true, Broke: true}, time.Second, Probation{Silent, 1}}, // still the same outage
		{healthy, 4 * time.Second, Probation{Strikes: 1}},
		{hung, time.Second, Probation{Silent, 2}},
		{healthy, 50 * time.Second, Probation{Silent, 2}},
		{losing, 50 * time.Second, Probation{Pausing, 2}},
		{losing, 20 * time.Second, Probation{Pausing, 3}},
		{healthy, 119 * time.Second, Probation{Pausing, 3}},
		{healthy, 2 * time.Second, Probation{Strikes: 3}},
		{losing, 3 * time.Hour, Probation{Pausing, 7}},
		{healthy, 33 * time.Minute, Probation{Strikes: 7}},
		{healthy, 28 * time.Minute, Probation{}},
		{losing, time.Second, Probation{Pausing, 2}},
	} {
		for range step.lasts / MaxBeat {
			h.Note(MaxBeat, step.verdict, stored)
			stored = h.Review()
		}
		if stored != step.want || stored.Active() == (h.Fitness() == Fit) {
			t.Fatalf("step %d: %+v with fitness %d, want %+v", i, stored, h.Fitness(), step.want)
		}
	}
}

// A node that was cut off gets its probation from the catalog, and then the reports about the same outage.
func TestLateReportIsNoRelapse(t *testing.T) {
	var h History
	h.Note(time.Minute, Verdict{Works: true}, Probation{})
	stored := Probation{Silent, 1}
	for _, v := range []Verdict{{Works: true}, {Works: true, Broke: true}, {Works: true}} {
		if h.Note(MaxBeat, v, stored); h.Review() != stored {
			t.Fatalf("after %+v: %+v", v, h.Review())
		}
	}
}

func TestObserverRemembersAnIdleDisk(t *testing.T) {
	var o Observer
	o.Observe(Sample{Slept: MaxBeat, Sync: 155 * ms})
	if b, _ := o.Observe(Sample{Slept: MaxBeat}); b.RecentSync != 150*ms {
		t.Errorf("%+v", b)
	}
}

func TestObserverTellsAnOutageFromARestart(t *testing.T) {
	up := func(run string) LinkSample { return LinkSample{Up: true, Beats: true, Run: run} }
	for name, c := range map[string]struct {
		down      time.Duration
		third     LinkSample // meanwhile
		returning string
		want      bool
	}{
		"outage":              {time.Second, up("c"), "b", true},
		"reconnect":           {MaxBeat, up("c"), "b", false},
		"restart":             {time.Second, up("c"), "later", false},
		"outage of this node": {time.Second, LinkSample{}, "b", false},
	} {
		var o Observer
		observe := func(second, third LinkSample, lasts time.Duration) (b Beat) {
			for range lasts / MaxBeat {
				b, _ = o.Observe(Sample{Slept: MaxBeat, Links: map[uint64]LinkSample{2: second, 3: third}})
			}
			return b
		}
		observe(up("b"), up("c"), time.Second)
		observe(LinkSample{}, c.third, c.down)
		if b := observe(up(c.returning), up("c"), time.Second); b.Links[2].Reconnected != c.want {
			t.Errorf("%s: %+v", name, b)
		}
		if b := observe(up(c.returning), up("c"), reconnectedFor); !b.IsZero() {
			t.Errorf("later after the %s: %+v", name, b)
		}
	}
}
