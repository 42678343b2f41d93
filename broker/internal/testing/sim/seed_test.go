//go:build sim

package sim

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// These flags replace choices of the seed.
var (
	flagMode   = flag.String("mode", "", "safety (faults overlap), progress (one fault lasts) or why (findings name it); default: the seed chooses")
	flagWork   = flag.String("work", "", "workloads, separated by commas; default: the seed chooses")
	flagFaults = flag.String("faults", "", "faults, separated by commas; default: the seed chooses")
	flagFor    = flag.Duration("for", 30*time.Second, "virtual time with faults")
)

// trial is the run of one seed.
type trial struct {
	*world
	nodes   int
	load    context.Context // writers end with it, and readers with the test
	writers map[string]int  // how many still run, by name
	checks  []func()        // run after the recovery
	counts  map[string]int  // shows that the run has done something
	harm    []string        // the faults that may come
	victim  *machine        // the only machine that loses synced data
	careful bool            // the workloads make no mistakes on purpose
	oldCopy *Image          // of the victim's disk

	holdsFloor bool // nodes start with cluster.max-format, until the fault "upgrade"
}

// TestSeed runs the cluster, the workloads and the faults that the seed chooses.
func TestSeed(t *testing.T) {
	if *flagFor <= 0 {
		t.Fatalf("-for %v: want a duration above 0", *flagFor)
	}
	r := &trial{world: newWorld(t), writers: map[string]int{}, counts: map[string]int{}}
	defer func() { t.Logf("trace %016x after %.0f s: %v", r.net.Trace, time.Since(r.began).Seconds(), r.counts) }()
	load, endLoad := context.WithCancel(r.ctx)
	defer endLoad()
	r.load = load
	mode := chooseMode()
	// Choices before the first start stay the same when the product changes, so the fixed seeds keep what they cover.
	r.chooseShape(mode)
	work, harm := r.someWorkloads(), r.someFaults()
	if *flagWork != "" {
		work = strings.Split(*flagWork, ",")
	}
	r.bootRandomCluster(slices.ContainsFunc(work, needsNewestFormat))
	switch mode {
	case "progress":
		r.checkProgress(choose(t, "faults", *flagFaults, faults, lastingFaults))
	case "why":
		r.careful = true
		r.harm = choose(t, "faults", *flagFaults, causes, namesOf(causes))
		r.startWorkloads(work)
		r.checkWhy(r.harm)
	case "safety":
		r.harm = choose(t, "faults", *flagFaults, faults, harm)
		r.startWorkloads(work)
		r.injectFaults(r.harm)
	default:
		t.Fatalf("-mode %q: want safety, progress or why", mode)
	}
	endLoad()
	r.checkRecovery()
}

func chooseMode() string {
	switch n := rand.N(10); {
	case *flagMode != "":
		return *flagMode
	case n < 7, *flagNodes == 1, *flagReplicas == 1:
		return "safety"
	case n < 9:
		return "progress"
	}
	return "why"
}

func (r *trial) bootRandomCluster(newestFormat bool) {
	segmentBytes, objects := int64(8<<10)<<rand.N(4), r.t.TempDir()
	if r.largestValue >= largeValueBytes {
		segmentBytes *= 8 // a record may still be larger
	}
	r.configure = func(_ *machine, c *env.Config) {
		c.SegmentBytes, c.TieringStore = segmentBytes, objects
		if r.holdsFloor {
			c.MaxFormat = catalog.FloorFormat
		}
		if r.huge() {
			c.NATSMaxPayload = wire.MaxRecord
		}
	}
	r.link.Delay = pick(LAN.Delay, LAN.Delay, time.Millisecond, 25*time.Millisecond)
	r.syncTime = pick(200*time.Microsecond, time.Millisecond, 8*time.Millisecond)
	r.holdsFloor = pick(true, false) && !newestFormat
	r.t.Logf("%d nodes, max-format %t, delay %v, sync %v, segments of %d bytes, %+v", r.nodes, r.holdsFloor, r.link.Delay, r.syncTime, segmentBytes, r.shape)
	r.boot(r.nodes)
	for _, m := range r.machines {
		m.skew, m.drift = plusMinus(100*time.Millisecond), plusMinus(200*time.Microsecond)
	}
	r.victim = pick(r.machines...)
}

func (r *trial) startWorkloads(names []string) {
	for _, name := range choose(r.t, "work", *flagWork, workloads, names) {
		workloads[name](r)
	}
}

// injectFaults applies one to three faults, heals them, and starts again. In some seeds, one node stays down meanwhile.
func (r *trial) injectFaults(names []string) {
	pace := pick[time.Duration](1, 1, 6)
	wait := func() {
		time.Sleep(rand.N(pick(20*time.Millisecond, 500*time.Millisecond, 3*time.Second, 10*time.Second) / pace))
	}
	wait()
	if len(r.machines) > 1 && rand.N(4) == 0 {
		defer r.keepDown(pick(r.machines...))()
	}
	for end := time.Now().Add(*flagFor); time.Now().Before(end) && !r.t.Failed(); wait() {
		for range 1 + rand.N(3) {
			r.inject(pick(names...), pick(r.machines...))
			wait()
		}
		r.heal()
	}
}

// keepDown ends a node. It does not start until release, which also heals all faults.
func (r *trial) keepDown(m *machine) (release func()) {
	r.inject(pick(endingFaults...), m)
	r.say("  it stays down")
	m.staysDown = true
	return func() {
		m.staysDown = false
		r.heal()
	}
}

func (r *trial) inject(name string, m *machine) {
	r.say("%s %d", name, m.id)
	r.counts["faults"]++
	if slices.Contains(plannedFaults, name) {
		r.counts["planned"]++
	}
	faults[name](r, m)
}

// checkRecovery checks that all calls return, that the cluster becomes healthy, and that the promises have held.
func (r *trial) checkRecovery() {
	r.await("hang", patience, func() error {
		for name, running := range r.writers {
			if running > 0 {
				return fmt.Errorf("a call of %s has not returned; the cluster: %v", name, r.settled())
			}
		}
		return nil
	})
	r.await("unsettled", patience, r.settled)
	if rand.N(3) == 0 { // not always, because a restart also cures a node that is stuck
		r.inject("blackout", r.victim)
		r.heal()
		r.await("unsettled", patience, r.settled)
	}
	for _, check := range r.checks {
		check()
	}
	r.await("finding", patience, r.healthy)
	r.await("timeline", patience, r.timelinesComplete)
}

// goWriter starts a goroutine that must end after the load has ended.
func (r *trial) goWriter(name string, f func()) {
	r.writers[name]++
	go func() {
		f()
		r.writers[name]--
	}()
}

// finally adds a check that runs after the recovery.
func (r *trial) finally(check func()) { r.checks = append(r.checks, check) }

// pause waits for a random time, and reports whether the load continues. Some pauses let a partition become idle.
func (r *trial) pause(most time.Duration) bool {
	if rand.N(100) == 0 {
		most = 12 * time.Second
	}
	select {
	case <-time.After(rand.N(most)):
	case <-r.load.Done():
	}
	return r.load.Err() == nil
}

// choose returns the names that a flag lists, or else those that the seed has chosen.
func choose[T any](t *testing.T, flag, list string, all map[string]T, chosen []string) []string {
	t.Helper()
	if list != "" {
		chosen = strings.Split(list, ",")
	}
	for _, name := range chosen {
		if _, ok := all[name]; !ok {
			t.Fatalf("-%s: %q is none of %v", flag, name, namesOf(all))
		}
	}
	t.Logf("-%s %s", flag, strings.Join(chosen, ","))
	return chosen
}

func namesOf[T any](all map[string]T) []string { return slices.Sorted(maps.Keys(all)) }

func pick[T any](from ...T) T { return from[rand.N(len(from))] }

// sample returns n of the names, and changes their order.
func sample(names []string, n int) []string {
	rand.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	return names[:n]
}

func plusMinus(d time.Duration) time.Duration { return rand.N(2*d) - d }
