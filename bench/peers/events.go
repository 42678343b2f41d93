package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"
)

// step is a part of an event.
type step func(*trial, context.Context) error

// event is a fault or a bulk operation that happens to a cluster of three nodes. Meanwhile the probe, a light and
// steady load, measures what it does to latency. Faults hit one node, the victim.
type event struct {
	name    string
	rig     rig
	prepare step // runs before the probe starts; may be nil
	run     step
	heal    step // ends a fault that run has left; may be nil
	planned bool // the event is planned work, such as a backup, and has no victim
}

// rig is the fault injector that an event needs. A rig may add latency by itself, so each one also has a control event
// that installs it but causes no fault.
type rig int

const (
	noRig   rig = iota
	linkRig     // cuts the victim's network link; see newLink
	diskRig     // blocks the victim's fsync calls; see newSyncGate
)

var events = []event{
	{name: "none", run: wait(10)},
	{name: "restart", run: (*trial).rollingRestart, planned: true},
	{name: "crash", run: steps(kill, wait(12))},
	{name: "freeze", run: steps(freeze, wait(12)), heal: thaw},
	{name: "network-none", rig: linkRig, run: wait(10)},
	{name: "network-loss", rig: linkRig, run: steps(block, wait(12)), heal: unblock},
	{name: "disk-none", rig: diskRig, run: wait(10)},
	{name: "disk-hang", rig: diskRig, run: steps(block, wait(20)), heal: unblock},
	{name: "disk-stutter", rig: diskRig, run: repeat(25, block, wait(0.5), unblock, wait(0.5))},
	{name: "stutter", run: repeat(25, freeze, wait(0.5), thaw, wait(0.5))},
	{name: "hang-loop", run: repeat(4, freeze, wait(4), kill, revive, wait(8))},
	{name: "batches", prepare: bulkStream(3, 0), run: (*trial).batches, planned: true},
	{name: "copy", prepare: bulkStream(1, bulkRecords), run: replicate, planned: true},
	{name: "backup", prepare: bulkStream(3, bulkRecords), run: backUp, planned: true},
	{name: "create", run: createPartitions, planned: true},
}

// eventsNamed returns the events in a list with commas, or every event for "all".
func eventsNamed(list string) (chosen []event, err error) {
	if list == "all" {
		return events, nil
	}
	var names []string
	for _, e := range events {
		names = append(names, e.name)
	}
	for name := range strings.SplitSeq(list, ",") {
		i := slices.Index(names, name)
		if i < 0 {
			return nil, fmt.Errorf("there is no event called %q; the events are %s", name, strings.Join(names, ", "))
		}
		chosen = append(chosen, events[i])
	}
	return chosen, nil
}

// entries returns the systems that the event compares.
func (e event) entries() []Entry {
	if e.rig == diskRig { // JetStream's default would not notice the fault, which holds only syncs
		return []Entry{{System: "tidewire"}, {System: "jetstream-always"}}
	}
	return []Entry{{System: "tidewire"}, {System: "jetstream"}}
}

// steps returns a step that runs the given ones in order, and stops at the first error.
func steps(all ...step) step {
	return func(t *trial, ctx context.Context) error {
		for _, s := range all {
			if err := s(t, ctx); err != nil {
				return err
			}
		}
		return nil
	}
}

func repeat(times int, all ...step) step { return steps(slices.Repeat(all, times)...) }

// wait returns a step that sleeps. In a quick run it sleeps a tenth of the time.
func wait(seconds float64) step {
	return func(t *trial, ctx context.Context) error {
		return sleep(ctx, time.Duration(t.scaled(int(seconds*1000)))*time.Millisecond)
	}
}

func freeze(t *trial, _ context.Context) error  { return t.signal(victim, syscall.SIGSTOP) }
func thaw(t *trial, _ context.Context) error    { return t.signal(victim, syscall.SIGCONT) }
func kill(t *trial, ctx context.Context) error  { return t.stopNode(ctx, victim, syscall.SIGKILL) }
func revive(t *trial, _ context.Context) error  { return t.server.restart(victim) }
func block(t *trial, _ context.Context) error   { return t.setBlocked(true) }
func unblock(t *trial, _ context.Context) error { return t.setBlocked(false) }

// rollingRestart stops and starts each node in turn, and waits each time until the next one can stop safely.
func (t *trial) rollingRestart(ctx context.Context) error {
	for i := range t.server.nodes {
		if err := t.stopNode(ctx, i, syscall.SIGTERM); err != nil {
			return err
		}
		if err := t.server.restart(i); err != nil {
			return err
		}
		if err := eventually(ctx, func() error { return t.system.Ready(ctx, t.server.nodes[i].address) }); err != nil {
			return err
		}
		if err := t.system.AwaitCanStop(ctx, t.server, (i+1)%len(t.server.nodes)); err != nil {
			return err
		}
	}
	return wait(2)(t, ctx) // leadership returns to the last node
}

// Bulk work uses a second stream. It has the name to which the neighbor process publishes (see neighbor.go).
var (
	bulkName = idleStream(0)
	bulkSpec = Spec{Size: 1 << 10, Partitions: 3}
)

const bulkRecords = 500_000

// bulkStream returns a step that creates the stream for bulk work, and fills it with the given number of records.
func bulkStream(replicas, records int) step {
	return func(t *trial, ctx context.Context) error {
		address, err := t.system.CreateBulk(ctx, t.server, replicas)
		t.bulk = job{System: t.System, Address: address, Spec: bulkSpec}
		if err != nil || records == 0 {
			return err
		}
		if err := publishBatches(ctx, t.bulk, uint64(t.scaled(records)), nil); err != nil {
			return err
		}
		_, err = deviceWritten(t.Dir) // called only because it syncs the file system
		return errors.Join(err, wait(diskRest.Seconds())(t, ctx))
	}
}

// batches publishes to the bulk stream at full speed for eight seconds, and records the rate.
func (t *trial) batches(ctx context.Context) error {
	t.bulk.Spec.Neighbor = true
	stop, err := startNeighbor(ctx, t.bulk)
	if err != nil {
		return err
	}
	began := time.Now()
	if err := wait(8)(t, ctx); err != nil {
		return err
	}
	took := time.Since(began)
	acks, err := stop()
	t.result.BulkRate = float64(acks) / took.Seconds()
	return err
}

func replicate(t *trial, ctx context.Context) error { return t.system.ReplicateBulk(ctx, t.server) }
func backUp(t *trial, ctx context.Context) error    { return t.system.BackUpBulk(ctx, t.server) }

func createPartitions(t *trial, ctx context.Context) error {
	return t.system.CreatePartitions(ctx, t.server, t.scaled(500))
}
