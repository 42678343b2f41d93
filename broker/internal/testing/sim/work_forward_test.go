//go:build sim

package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/admin"
	"github.com/tidewire/tidewire/internal/sources"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// noIDWindow is the id window with which the simulator's build lets ids count for 1 ms (run/productedits.go). Then only
// the source of a record can tell a repetition.
const noIDWindow = 1111 * time.Second

const (
	inputPartitions  = 2
	resultPartitions = 2
	// forwardWait is the time after which another worker gets a record.
	forwardWait = 2 * time.Second
	// longestStall is how long a worker may take before it forwards.
	longestStall = 3 * forwardWait
)

// forwarding is a consumer whose workers forward each record of one stream to another one.
type forwarding struct {
	*trial
	name, inputs, outputs string
	operator              *admin.Admin
	acked                 ledger          // the inputs
	running               context.Context // workers end with it
	stop                  context.CancelFunc
	attempts              []*attempt
	firstSeek             time.Time      // when it began
	mayRepeat             map[place]bool // the inputs whose results may be stored twice
}

// attempt is one call that publishes results of an input. Their values have its number.
type attempt struct {
	input      place
	generation uint64
	answered   time.Time
}

// forwardWork checks that each result of Forward is stored once, while workers crash, stall and stay away. Only a seek
// may repeat a result. In the end, no partition remembers finished work.
func (r *trial) forwardWork() {
	consumer := pick(admin.Consumer{}, admin.Consumer{Queue: true, AckWait: forwardWait})
	consumer.Name = "forward"
	f := r.newForwarding(consumer)
	if consumer.Queue {
		f.startWorkers(f.workInQueue)
	} else {
		f.startWorkers(f.workInGroup)
	}
	if r.sometimes(2) {
		r.goWriter("the seeks of "+f.name, f.seekAround)
	}
	r.finally(func() {
		if f.firstSeek != notYet {
			f.undoLateCalls()
		}
		f.awaitDone()
		f.finish(f.acked)
	})
}

// newForwarding creates the streams and the consumer, and starts to publish inputs. While the data format is held back,
// only ids can tell a repetition, so they count for the whole run.
func (r *trial) newForwarding(c admin.Consumer) *forwarding {
	f := &forwarding{trial: r, name: c.Name, inputs: c.Name + "-in", outputs: c.Name + "-out",
		operator: admin.New(r.connect()), firstSeek: notYet, mayRepeat: map[place]bool{}}
	r.t.Cleanup(func() { go f.operator.Close() })
	f.running, f.stop = context.WithCancel(r.ctx)
	window := time.Hour
	if !r.holdsFloor {
		r.awaitNewestFormat()
		window = noIDWindow
	}
	r.create(&adminv1.Stream{Name: f.inputs, Partitions: inputPartitions})
	r.create(&adminv1.Stream{Name: f.outputs, Partitions: resultPartitions, IdWindow: durationpb.New(window)})
	c.Filters = []string{f.inputs}
	r.ok(f.operator.CreateConsumer(r.ctx, c), "create "+f.name)
	f.acked = r.produce(f.inputs, inputPartitions)
	return f
}

var errCrash = errors.New("the worker crashes")

// startWorkers starts the workers. Each crashes when work returns.
func (f *forwarding) startWorkers(work func(context.Context, *client.Client) error) {
	for range 3 {
		f.keepRunning(f.running, func(ctx context.Context, c *client.Client) {
			err := work(ctx, c)
			e, _ := errors.AsType[*client.Error](err)
			inputSilent := e != nil && e.Code == wire.CodeUndecided
			if err != errCrash && !errors.Is(err, client.ErrNotHeld) && !inputSilent && ctx.Err() == nil {
				f.fail("error", "a worker of %s: %v", f.name, err)
			}
		})
	}
}

func (f *forwarding) workInQueue(ctx context.Context, c *client.Client) error {
	q, err := c.Queue(ctx, f.name, f.inputs, client.SessionTime(2*forwardWait))
	if err != nil {
		return err
	}
	for d, err := range q.All(ctx) {
		if err == nil {
			err = f.forwardJob(ctx, c, d)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (f *forwarding) forwardJob(ctx context.Context, c *client.Client, d client.Delivery) error {
	return f.process(ctx, c, d.Input, func(results ...client.Message) error { return d.Forward(ctx, results...) })
}

func (f *forwarding) workInGroup(ctx context.Context, c *client.Client) error {
	g, err := c.Consumer(ctx, f.name, f.inputs, client.SessionTime(2*forwardWait), client.RecordTimeout(forwardWait))
	if err != nil {
		return err
	}
	return g.Each(ctx, func(rec client.Record) error {
		input := func() client.Input { return g.Input(rec) }
		return f.process(ctx, c, input, func(results ...client.Message) error { return g.Forward(ctx, rec, results...) })
	})
}

// process forwards the results of a record, perhaps late. Or it publishes only some, and returns errCrash.
func (f *forwarding) process(
	ctx context.Context, c *client.Client, input func() client.Input, forward func(...client.Message) error,
) error {
	if f.sometimes(50) {
		f.counts["stalled workers"]++
		time.Sleep(forwardWait + rand.N(longestStall-forwardWait))
	}
	in := input() // after the stall, because Forward names the generation that the member knows by then
	if f.sometimes(30) {
		f.publishSome(ctx, c, in)
		f.counts["crashed workers"]++
		return errCrash
	}
	a, results := f.begin(in)
	err := forward(results...)
	if err == nil {
		a.answered = time.Now()
	}
	return err
}

// begin adds an attempt, and returns its results.
func (f *forwarding) begin(in client.Input) (*attempt, []client.Message) {
	a := &attempt{input: place{in.Source.Partition, in.Offset}, generation: in.Source.Generation, answered: notYet}
	results := make([]client.Message, resultsOf(a.input))
	for i := range results {
		key := fmt.Append(nil, in.Offset+uint64(i))
		results[i] = client.Message{Subject: f.outputs, Key: key, Value: valueOf(resultID(len(f.attempts), i))}
	}
	f.attempts = append(f.attempts, a)
	return a, results
}

// publishSome publishes some results of an input. They may still be on their way when it returns.
func (f *forwarding) publishSome(ctx context.Context, c *client.Client, in client.Input) {
	_, results := f.begin(in)
	for _, i := range rand.Perm(len(results))[:1+rand.N(len(results))] {
		f.ok(c.PublishAsync(ctx, in.Result(i, results[i]), func(client.Ack, error) {}), "publish a result")
	}
	time.Sleep(rand.N(pick(time.Millisecond, 200*time.Millisecond)))
}

// finish checks the results of these inputs, and that the source ends with its consumer. The consumer has no lag.
func (f *forwarding) finish(inputs ledger) {
	time.Sleep(longestStall)
	f.checkResults(inputs)
	f.awaitSources(f.outputs, resultPartitions, func(s sources.Summary) bool { return s.Unfinished == 0 })
	f.stop()
	if err := f.operator.DeleteConsumer(f.ctx, f.name); !errors.Is(err, admin.ErrUnknownConsumer) {
		f.ok(err, "delete "+f.name)
	}
	f.awaitSources(f.outputs, resultPartitions, func(sources.Summary) bool { return false })
}

// resultsOf returns how many results an input has.
func resultsOf(input place) int { return 1 + int(input.offset%3) }

func resultID(attempt, index int) string { return fmt.Sprint(attempt, "#", index) }

// seekAround moves the consumer back. Mostly it skips records first, whose results must be stored afterwards.
func (f *forwarding) seekAround() {
	time.Sleep(rand.N(*flagFor / 2))
	f.firstSeek = time.Now()
	if !f.sometimes(4) {
		f.ok(f.operator.PauseConsumer(f.ctx, f.name), "pause")
		time.Sleep(rand.N(2 * time.Second))
		f.seek(admin.ToNext())
		f.ok(f.operator.ResumeConsumer(f.ctx, f.name), "resume")
		time.Sleep(rand.N(*flagFor / 4))
	}
	f.seek(admin.ToFirst())
}

func (f *forwarding) seek(to admin.Target) {
	f.counts["seeks"]++
	f.say("  %s: seek", f.name)
	f.ok(f.operator.SeekConsumer(f.ctx, f.name, to), "seek")
}

// undoLateCalls resumes the consumer and moves it back, if a failed call of seekAround has arrived after the next one.
func (f *forwarding) undoLateCalls() {
	f.ok(f.operator.ResumeConsumer(f.ctx, f.name), "resume")
	f.awaitDone()
	if !f.triedAll() {
		f.seek(admin.ToFirst())
	}
}

// awaitDone waits until the consumer has no lag.
func (f *forwarding) awaitDone() {
	f.await("skipped", patience, func() error {
		ctx, cancel := context.WithTimeout(f.ctx, 10*time.Second)
		defer cancel()
		if lag, err := f.operator.ConsumerLag(ctx, f.name); err != nil || lag.Records > 0 {
			return fmt.Errorf("%s has the lag %+v, %v", f.name, lag, err)
		}
		return nil
	})
}

// lastGenerations returns the newest generation that a worker has named, for each partition of the inputs.
func (f *forwarding) lastGenerations() map[uint32]uint64 {
	last := map[uint32]uint64{}
	for _, a := range f.attempts {
		last[a.input.partition] = max(last[a.input.partition], a.generation)
	}
	return last
}

// triedAll reports whether each input has had an attempt since the last seek.
func (f *forwarding) triedAll() bool {
	last, tried := f.lastGenerations(), map[place]bool{}
	for _, a := range f.attempts {
		tried[a.input] = tried[a.input] || a.generation == last[a.input.partition]
	}
	for _, input := range f.acked {
		if !tried[input] {
			return false
		}
	}
	return true
}

// checkResults checks that each result is stored once, or after seekAround at most once in a generation. A generation
// that such a seek has ended stops no late worker, so there only the attempts before the seek count.
func (f *forwarding) checkResults(inputs ledger) {
	type result struct {
		input place
		index int
	}
	type version struct {
		result
		generation uint64
	}
	outputs, last := f.read(f.connect(), f.outputs, resultPartitions), f.lastGenerations()
	stored, versions := map[result]bool{}, map[version]place{}
	for number, a := range f.attempts {
		for index := range resultsOf(a.input) {
			at, ok := outputs[resultID(number, index)]
			if !ok {
				continue
			}
			v := version{result: result{a.input, index}}
			if f.firstSeek != notYet {
				v.generation = a.generation
			}
			stored[v.result] = true
			outdated := a.generation != last[a.input.partition] && a.answered.After(f.firstSeek)
			if outdated || f.mayRepeat[a.input] {
				continue
			}
			if first, ok := versions[v]; ok {
				f.fail("repeated", "result %d of the input %v is at %v and at %v", index, a.input, first, at)
			}
			versions[v] = at
		}
	}
	for _, id := range namesOf(inputs) {
		for index := range resultsOf(inputs[id]) {
			if !stored[result{inputs[id], index}] && f.failures["error"] == 0 {
				f.fail("missing", "result %d of the input %v is not stored", index, inputs[id])
			}
		}
	}
}

// awaitSources waits until the replicas of a stream have only sources that may stay.
func (w *world) awaitSources(stream string, partitions int, mayStay func(sources.Summary) bool) {
	w.t.Helper()
	w.await("pins", patience, func() (err error) {
		for number := range partitions {
			visit := func(s sources.Summary) bool {
				if !mayStay(s) {
					err = fmt.Errorf("%s/%d has %d pins of %v, finished below %d", stream, number, s.Unfinished, s.Key, s.Finished)
				}
				return true
			}
			for _, p := range w.replicasOf(stream, number) {
				p.Raft.ReadSources(func(t *sources.Table) {
					t.Consumers(visit)
					t.Imports(visit)
				})
			}
		}
		return err
	})
}
