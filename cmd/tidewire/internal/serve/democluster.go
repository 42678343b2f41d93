package serve

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/localcluster"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
)

// clusterDemo is the demonstration with several nodes.
type clusterDemo struct {
	*demo
	killed int // index of the killed node
}

func (d *clusterDemo) steps() []func(context.Context) error {
	return []func(context.Context) error{d.start, d.publish, d.restart, d.compare}
}

func (d *clusterDemo) start(ctx context.Context) (err error) {
	d.printf("\n1. Start %d nodes, which become one cluster.\n", d.count)
	d.nodes, err = localcluster.New(d.self, d.dir, "127.0.0.1:0", d.count, (*cli.Proof)(nil).ClusterAt)
	if err != nil {
		return err
	}
	d.nodes.Outlives = d.keep
	began := time.Now()
	if err := d.nodes.Start(ctx); err != nil {
		return &problem.Error{ID: explain.DemoFailed, What: "the nodes did not start", Err: err}
	}
	for i, n := range d.nodes.Nodes {
		d.printf("   node %d at %s, process %d\n", i+1, n.Address, n.PID())
	}
	d.printf("   one cluster after %s\n", prose.Span(time.Since(began)))
	return nil
}

// publish publishes the text, and kills the leader halfway through.
func (d *clusterDemo) publish(ctx context.Context) error {
	d.printf("\n2. Publish every line as a record, and in the middle kill the node that leads.\n")
	cl, err := client.Connect(ctx, d.nodes.Addresses(), client.WithName("tidewire demo"))
	if err != nil {
		return &problem.Error{ID: explain.DemoFailed, What: "there is no connection to the nodes", Err: err}
	}
	defer cl.Close()
	st, err := cl.CreateStream(ctx, client.StreamConfig{Name: "demo"})
	if err != nil {
		return &problem.Error{ID: explain.DemoFailed, What: "stream demo was not created", Err: err}
	}
	run := &failover{cl: cl, quorum: st.Replicas/2 + 1, replicas: st.Replicas}
	began := time.Now()
	if err := run.publish(ctx, d.text, d.file == "", d.killLeader); err != nil {
		return &problem.Error{ID: explain.DemoFailed, What: "publishing failed", Err: err}
	}
	took := time.Since(began)
	if acked, want := run.acked.Load(), d.text.records(); acked != want {
		return &problem.Error{
			ID:   explain.DemoFailed,
			What: "not every line was acknowledged",
			Err:  fmt.Errorf("%s of %s", prose.Count(acked), prose.Count(want)),
		}
	}
	d.printf("   the next ack came %s after that, from the new leader\n", prose.Span(run.gap))
	d.printf("   %s (%s) in %s, all acknowledged; every ack rests on: %s\n",
		prose.Plural(d.text.records(), "record"), passesText(d.text.passes), prose.Span(took),
		cli.RestsOn(run.quorum, run.replicas))
	return nil
}

// killLeader kills the node that leads partition 0 of stream demo, and returns when and under which epoch it led.
func (d *clusterDemo) killLeader(ctx context.Context, cl *client.Client) (at time.Time, epoch uint64, err error) {
	st, err := cl.Stream(ctx, "demo")
	if err != nil {
		return at, 0, err
	}
	p := st.Partitions[0]
	for i, n := range d.nodes.Nodes {
		if n.Address != p.LeaderAddress {
			continue
		}
		d.killed = i
		at = time.Now()
		err := n.Kill()
		d.printf("   $ kill -9 %d     node %d, the leader\n", n.PID(), i+1)
		return at, p.Epoch, err
	}
	return at, 0, fmt.Errorf("node %d at %q leads, which is none of ours", p.Leader, p.LeaderAddress)
}

// failover publishes while the leader is killed, and measures the time until the next ack.
type failover struct {
	cl               *client.Client
	quorum, replicas int

	acked atomic.Uint64
	epoch atomic.Uint64 // of the leader that was killed; 0: none yet
	at    time.Time     // when it was killed; set before epoch
	next  atomic.Int64  // when the first ack of a later epoch came, in ns after at
	gap   time.Duration // the same, at the end
	err   atomic.Pointer[error]
}

// publish publishes the text, and calls kill halfway. With repeat, it repeats the text until there are demoRecords
// records or demoTime is over.
func (f *failover) publish(
	ctx context.Context, text *demoText, repeat bool, kill func(context.Context, *client.Client) (time.Time, uint64, error),
) error {
	began := time.Now()
	sent := uint64(0)
	half := text.lines / 2
	if repeat {
		half = demoRecords / 2
	}
	for text.passes == 0 || (repeat && sent < demoRecords && time.Since(began) < demoTime) {
		want := &expectation{path: text.path, passes: 1}
		text.passes++
		for {
			// Kill the leader once: after half of the records, or half of the time.
			if f.at.IsZero() && (sent >= half || (repeat && sent%1024 == 0 && time.Since(began) > demoTime/2)) {
				at, epoch, err := kill(ctx, f.cl)
				if err != nil {
					want.close()
					return err
				}
				f.at = at
				f.epoch.Store(epoch)
			}
			line, err := want.next()
			if errors.Is(err, io.EOF) {
				break
			}
			if err == nil {
				err = f.cl.PublishAsync(ctx, client.Message{Subject: "demo", Value: line}, f.done)
			}
			if err != nil {
				want.close()
				return err
			}
			sent++
		}
	}
	if err := f.cl.Flush(ctx); err != nil {
		return err
	}
	if err := f.err.Load(); err != nil {
		return *err
	}
	f.gap = time.Duration(f.next.Load())
	if f.gap == 0 {
		return errors.New("no ack came from a new leader")
	}
	return nil
}

func (f *failover) done(ack client.Ack, err error) {
	if err != nil {
		f.err.CompareAndSwap(nil, &err)
		return
	}
	f.acked.Add(1)
	if old := f.epoch.Load(); old != 0 && ack.Epoch > old && f.next.Load() == 0 {
		f.next.Store(int64(time.Since(f.at)))
	}
}

func (d *clusterDemo) restart(ctx context.Context) error {
	d.printf("\n3. Start the killed node again, on what it had on disk.\n")
	began := time.Now()
	if err := d.nodes.Launch(ctx, d.killed, true); err != nil {
		return &problem.Error{ID: explain.DemoFailed, What: "the killed node did not start again", Err: err}
	}
	d.printf("   node %d is ready after %s; process %d\n",
		d.killed+1, prose.Span(time.Since(began)), d.nodes.Nodes[d.killed].PID())
	return nil
}

// compare reads everything back from each node, in a process of its own.
func (d *clusterDemo) compare(ctx context.Context) error {
	d.printf("\n4. Read everything back from each node, in other processes, and compare.\n")
	for i, n := range d.nodes.Nodes {
		said, err := d.check(ctx, n.Address)
		if err != nil {
			return err
		}
		d.printf("   node %d: %s", i+1, said)
	}
	return nil
}

// leaveNodes lets the nodes keep running after the demo, and prints how to use and stop them.
func (d *demo) leaveNodes() {
	var pids []string
	for _, n := range d.nodes.Nodes {
		pids = append(pids, strconv.Itoa(n.PID()))
	}
	d.printf(`
The nodes are still running. Try:

  export TIDEWIRE_SERVER=%[1]s
  %[4]s cluster status
  %[4]s stream show demo
  %[4]s sub demo --from last

Stop them with:          kill %[2]s
Then their data can go:  rm -r %[3]s
`, prose.QuoteArg(d.nodes.Addresses()), strings.Join(pids, " "), prose.QuoteArg(d.dir), prose.QuoteArg(d.app.Self))
	d.kept = d.outputErr == nil // without the output, the user would not know how to stop the nodes
}
