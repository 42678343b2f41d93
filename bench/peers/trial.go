package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/tidewire/tidewire/bench"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
)

// trialCommand is the argument that makes this binary run a trial: one round of one event (see events.go) on one system.
// The process starts the nodes and runs the probe. Its connections, fault injectors and nodes all end with it.
const trialCommand = "trial"

// victim is the index of the node into which events inject faults.
const victim = 1

const trialTimeout = 5 * time.Minute

// eventSystem is a System on which events can run. Each method returns when its work is complete.
type eventSystem interface {
	System
	// OpenProbe connects a publisher, and a consumer group that calls deliver for each record, or fail if it gives up.
	OpenProbe(ctx context.Context, s *server, deliver func(value []byte), fail func(error)) (publishFunc, error)
	// WatchLeaders reports the addresses of the leaders of the probe's partitions until ctx ends. It asks the first node.
	WatchLeaders(ctx context.Context, s *server, leads func(partition int, address string)) error
	// AwaitCanStop waits until the cluster stays available without the node.
	AwaitCanStop(ctx context.Context, s *server, node int) error
	// CreateBulk creates the stream for bulk operations, and returns the address for its publishers.
	CreateBulk(ctx context.Context, s *server, replicas int) (address string, err error)
	// ReplicateBulk raises that stream to three replicas.
	ReplicateBulk(ctx context.Context, s *server) error
	// BackUpBulk makes a backup of that stream.
	BackUpBulk(ctx context.Context, s *server) error
	// CreatePartitions creates n partitions with three replicas each.
	CreatePartitions(ctx context.Context, s *server, n int) error
}

// trialJob is the input of a trial's process.
type trialJob struct {
	Event, System, Dir string
	Quick, WatchStops  bool

	Tools     string
	Binaries  map[string]string
	FirstPort int
}

// EventRun is the result of one round of an event.
type EventRun struct {
	Unsupported string `json:"unsupported,omitempty"` // what the machine lacks; all other fields are then zero

	Ack      *bench.Latency `json:"ack"`
	Delivery *bench.Latency `json:"delivery"`
	Repeats  int            `json:"repeats"`
	Took     time.Duration  `json:"took_ns"`
	BulkRate float64        `json:"batched_records_per_second,omitempty"`
	Stops    *Stops         `json:"machine_stops,omitempty"`

	Led int `json:"victim_led,omitempty"` // partitions that the victim led at the start
	// AfterFailover is nil if the victim still leads within failoverTime of the end of the fault.
	AfterFailover *AfterFailover `json:"relief,omitempty"`
}

// failoverTime is how long clients get to find the new leaders, before latency counts as AfterFailover.
const failoverTime = 2 * time.Second

// AfterFailover describes the part of a fault after failover, when the victim leads no partition.
type AfterFailover struct {
	After    time.Duration  `json:"after_ns"` // from the start of the fault
	Ack      *bench.Latency `json:"ack"`
	Delivery *bench.Latency `json:"delivery"`
}

// trial is one round of one event on one system.
type trial struct {
	trialJob
	system     eventSystem
	server     *server
	setBlocked func(bool) error // switches the fault of the rig
	bulk       job              // the publisher of the second stream, on which bulk operations work
	probe      probe            // the light load that measures latency
	leaders    leadership
	result     EventRun
}

// runTrial reads a trialJob, runs it, and writes the EventRun.
func runTrial(ctx context.Context, in io.Reader, out io.Writer) error {
	t := &trial{leaders: leadership{led: map[int]bool{}}}
	if err := json.NewDecoder(in).Decode(&t.trialJob); err != nil {
		return err
	}
	tools = t.Tools
	binaries = t.Binaries
	firstPort = t.FirstPort
	system, err := systemNamed(t.System)
	if err != nil {
		return err
	}
	t.system = system.(eventSystem)
	named, err := eventsNamed(t.Event)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, trialTimeout)
	defer cancel()
	if err := t.run(ctx, named[0]); err != nil {
		return err
	}
	return json.NewEncoder(out).Encode(t.result)
}

func (t *trial) run(ctx context.Context, e event) error {
	nodes, err := newNodes(t.Dir, probeSpec.Replicas)
	if err != nil {
		return err
	}
	switch e.rig {
	case linkRig:
		t.setBlocked, err = newLink(nodes)
	case diskRig:
		t.setBlocked, err = newSyncGate(&nodes[victim])
	}
	if err != nil {
		t.result.Unsupported = err.Error()
		return nil
	}
	t.server, err = startServer(ctx, t.system, t.Dir, nodes)
	if err != nil {
		return err
	}
	defer t.server.kill()
	if err := t.system.Prepare(ctx, t.server.address, probeSpec); err != nil {
		return err
	}
	if err := t.system.AwaitCanStop(ctx, t.server, 0); err != nil {
		return err
	}
	if e.prepare != nil {
		if err := e.prepare(t, ctx); err != nil {
			return err
		}
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	if err := t.warmUp(ctx, e, fail); err != nil {
		return err
	}
	return t.measure(ctx, e)
}

// warmUp starts the probe and the watch of the leaders, and returns when both work. They report errors to fail.
func (t *trial) warmUp(ctx context.Context, e event, fail func(error)) error {
	publish, err := t.system.OpenProbe(ctx, t.server, t.probe.delivered, fail)
	if err != nil {
		return err
	}
	t.probe.began = time.Now()
	go func() { fail(t.probe.send(ctx, publish)) }()
	if !e.planned {
		go func() {
			fail(t.system.WatchLeaders(ctx, t.server, func(partition int, address string) {
				t.leaders.note(partition, address == t.server.nodes[victim].address, time.Now())
			}))
		}()
	}
	if err := eventually(ctx, func() error { return t.probe.checkComplete(time.Second / 4) }); err != nil {
		return err
	}
	if err := wait(5)(t, ctx); err != nil {
		return err
	}
	return eventually(ctx, func() error {
		t.result.Led, _ = t.leaders.state(time.Now())
		if t.result.Led == 0 && !e.planned {
			return errors.New("the victim leads no partition")
		}
		return nil
	})
}

// measure runs the event, and waits for the records that were due meanwhile.
func (t *trial) measure(ctx context.Context, e event) error {
	endStops, err := watchStops(ctx, t.WatchStops)
	if err != nil {
		return err
	}
	p := &t.probe
	r := &t.result
	from := p.now()
	if err := e.run(t, ctx); err != nil {
		return errors.Join(err, context.Cause(ctx))
	}
	r.Took = p.now() - from
	_, lastLeadershipLost := t.leaders.state(p.began)
	if e.heal != nil {
		if err := steps(e.heal, wait(3))(t, ctx); err != nil { // the return of a node can cost time too
			return err
		}
	}
	to := p.now() + probeInterval
	r.Stops, err = endStops()
	if err != nil {
		return err
	}
	if err := eventually(ctx, func() error { return p.checkComplete(to) }); err != nil {
		return err
	}
	r.Ack, r.Delivery = p.latency(span{from, to})
	r.Repeats = p.repeated()
	if e.planned || lastLeadershipLost == never {
		return nil
	}
	if ack, delivery := p.latency(span{lastLeadershipLost + failoverTime, from + r.Took}); ack != nil {
		r.AfterFailover = &AfterFailover{After: lastLeadershipLost - from, Ack: ack, Delivery: delivery}
	}
	return nil
}

// scaled returns a time or an amount, or a tenth of it in a quick run.
func (t *trial) scaled(n int) int {
	if t.Quick {
		return n / 10
	}
	return n
}

func (t *trial) signal(node int, s os.Signal) error {
	return t.server.running[node].cmd.Process.Signal(s)
}

func (t *trial) stopNode(ctx context.Context, node int, s os.Signal) error {
	if err := t.signal(node, s); err != nil {
		return err
	}
	select {
	case <-t.server.running[node].exited:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("node %d does not stop", node+1)
	}
}

func sleep(ctx context.Context, d time.Duration) error {
	backoff.Sleep(ctx, d)
	return context.Cause(ctx)
}

// eventually calls try until it succeeds, for at most answerTimeout.
func eventually(ctx context.Context, try func() error) error {
	began := time.Now()
	for {
		err := try()
		if err == nil || time.Since(began) > answerTimeout {
			return err
		}
		if ended := sleep(ctx, 50*time.Millisecond); ended != nil {
			return errors.Join(ended, err)
		}
	}
}
