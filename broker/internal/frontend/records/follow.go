package records

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"sync"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/frontend/inside"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/network/link"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// window is the initial flow-control window of one ConsumeStream: how many bytes the nodes may send ahead to it.
const window = 256 << 10

// About how many bytes an idle reader keeps, besides its call.
const (
	readerBytes   = 16 << 10
	positionBytes = 128 // for each position in the first request
)

// source is what a ConsumeStream reads from.
type source interface {
	// read passes the records on until the reading ends.
	read(ctx context.Context, f *feed)
	// request serves a request after the first.
	request(ctx context.Context, r *logv1.ConsumeStreamRequest, f *feed) error
	// closed is called when the client has closed its direction. It reports whether the call ends then.
	closed(ctx context.Context) (done bool, err error)
	// changed describes, for the client, how joining has changed the settings of the consumer group or queue. It is
	// empty if they are unchanged.
	changed() string
	// leave ends the reading. clientLost is true if the client has disconnected.
	leave(clientLost bool)
}

// orderedSource is the source that reads records in order, from a subscription or a consumer group.
type orderedSource struct {
	from interface {
		All(context.Context) iter.Seq2[client.Record, error]
		Close() error
	}
	all       func(context.Context) iter.Seq2[client.Record, error]
	committer *committer // nil: the cluster does not remember positions
	inputs    inputCodec // with committer
	// resume subscribes again after the subscription was closed to free its memory. It first waits until the client
	// takes records again. unsent is the first record that the client did not get.
	resume func(unsent client.Position) (*orderedSource, error)
}

// Received is a request that a Reader sends after its first, or the error that ends its requests.
type Received struct {
	Request *logv1.ConsumeStreamRequest
	Err     error
}

// Reader is the client of Follow.
type Reader struct {
	First *logv1.ConsumeStreamRequest // says what to read
	Later <-chan Received             // nil: there are none
	// Opened tells the client that it misses nothing from now on. changed is empty, or says how the call has changed a
	// consumer or queue.
	Opened func(changed string) error
	Send   func(*logv1.ConsumeStreamResponse) error
}

// Follow sends the records of a subscription, a consumer group or a queue. Each reader has its own window, so a slow
// one does not block the client that it shares.
func (s *Service) Follow(call context.Context, r Reader) error {
	use := inside.Readers
	if r.First.Queue != "" {
		use = inside.Workers
	} else if r.First.Consumer == "" {
		// A subscription counts against the quota here, even while it is paused. The partitions' leaders count the
		// members of groups.
		uncount, err := calls.Of(call).Meter().Open(auth.Subscriptions)
		if err != nil {
			return err
		}
		defer uncount()
	}
	return s.WithClient(call, use, auth.Read, func(c *client.Client) error {
		state := account(call, &s.env.Memory.State)
		transit := account(call, &s.env.Memory.Transit)
		defer state.Close()
		defer transit.Close()
		if err := state.TakeShare(int64(readerBytes + positionBytes*len(r.First.Positions))); err != nil {
			return err
		}
		ctx, cancel := context.WithCancel(call)
		ahead := s.newPrefetch(ctx, r.First)
		defer ahead.close()
		// The deferred calls run in reverse: cancel stops the goroutines, Wait waits for them, and only then is their
		// memory released.
		var reading sync.WaitGroup
		defer reading.Wait()
		defer cancel()
		f := newFeed(r.First.Credit, ahead)
		ahead.streams = newStreamTracker(s.state, r.First.Filter, f)
		accounted := link.WithMemory(link.WithRoom(ctx, ahead.mayGrowWindow), ahead)
		from, err := s.open(accounted, c, r.First, f, transit, reading.Go)
		if err != nil {
			return err
		}
		defer func() {
			cancel()
			clientLost := call.Err() != nil
			from.leave(clientLost)
		}()
		calls.Of(ctx).Served(r.First)
		f.meter = calls.Of(ctx).Meter()
		if err := r.Opened(from.changed()); err != nil {
			return err
		}
		reading.Go(func() { from.read(ctx, f) })
		return s.serve(ctx, r, from, f)
	})
}

// serve sends what the feed has, and serves the later requests.
func (s *Service) serve(ctx context.Context, r Reader, from source, f *feed) error {
	may := s.engine.As(*calls.Caller(ctx)).MayUnaudited
	filters := append([]string{r.First.Filter}, r.First.MoreFilters...)
	sendIfAllowed := func(out *logv1.ConsumeStreamResponse) error {
		if len(out.Records) > 0 {
			// The records may have waited for credit or a quota, and the ACLs may have changed meanwhile.
			if err := may(auth.Read, "", filters...); err != nil {
				return err
			}
		}
		return r.Send(out)
	}
	chargeAndSend := func(out *logv1.ConsumeStreamResponse) error { return send(ctx, sendIfAllowed, out) }
	for {
		if done, err := f.flush(chargeAndSend); done {
			return err
		}
		select {
		case <-f.wake:
		case later := <-r.Later:
			switch {
			case errors.Is(later.Err, io.EOF):
				// The client has closed its direction, and may still read. A nil channel is never selected again.
				r.Later = nil
				if done, err := from.closed(ctx); done {
					return err
				}
			case later.Err != nil:
				return later.Err
			default:
				if err := from.request(ctx, later.Request, f); err != nil {
					return err
				}
				if token := later.Request.Token; token != "" {
					if err := calls.Of(ctx).Renew(ctx, token); err != nil {
						return err
					}
				}
			}
		case <-s.draining:
			return inside.ErrStopping
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// open begins to read what the first request asks for. spawn starts a goroutine that the call waits for.
func (s *Service) open(
	ctx context.Context, c *client.Client, r *logv1.ConsumeStreamRequest, f *feed, transit *memory.Account,
	spawn func(func()),
) (source, error) {
	interval, err := durationOf("positions_interval", r.PositionsInterval, shortestReport)
	if err != nil {
		return nil, err
	}
	if r.Token != "" {
		return nil, calls.BadField("token",
			"only a later request can have it: send the first token in the metadata authorization")
	}
	if interval > 0 && (r.Queue != "" || r.Consumer != "") {
		return nil, calls.BadField("positions_interval",
			"the cluster knows where a consumer group or a queue continues: leave it out")
	}
	isSubscription := r.Queue == "" && r.Consumer == ""
	if n := len(r.MoreFilters); n >= wire.MaxStreamSubjects || (n > 0 && isSubscription) {
		return nil, calls.BadField("more_filters",
			fmt.Sprintf("only a consumer group or a queue can have several filters, and at most %d",
				wire.MaxStreamSubjects))
	}
	if r.Queue != "" {
		return s.openQueue(ctx, c, r, f, transit)
	}
	if r.Consumer != "" {
		if len(r.Positions) > 0 {
			return nil, calls.BadField("positions",
				"the cluster knows where a consumer continues: leave them out, or read without a consumer")
		}
		start, err := startOf(r.Start, client.FromFirst())
		if err != nil {
			return nil, err
		}
		consumer, err := c.Consumer(ctx, r.Consumer, r.Filter, client.MoreFilters(r.MoreFilters...), start,
			client.ManualCommit(),
			client.Prefetch(window))
		if err != nil {
			return nil, openError(err)
		}
		return &orderedSource{
			from:      consumer,
			all:       consumer.All,
			committer: newCommitter(consumer, f, spawn),
			inputs:    s.inputs(),
		}, nil
	}
	defaultStart := client.FromNext()
	if len(r.Positions) > 0 {
		// A partition without a position was created after the client saved its positions, so all its records are new
		// to the client.
		defaultStart = client.FromFirst()
	}
	start, err := startOf(r.Start, defaultStart)
	if err != nil {
		return nil, err
	}
	options := []client.SubscribeOption{start}
	if len(r.Positions) > 0 {
		saved := r.Positions
		if interval > 0 {
			saved = reportDeleted(s.state(), saved, f)
		}
		positions, err := s.resume(ctx, c, r.Filter, saved, f, spawn)
		if err != nil {
			return nil, err
		}
		options = append(options, client.FromPositions(withSuccessors(s.state(), r.Positions, positions)))
	}
	return s.subscribe(ctx, c, r.Filter, interval, f, options...)
}

// subscribe opens a subscription as a source. If interval is above 0, the source also reports its positions that often.
func (s *Service) subscribe(ctx context.Context, c *client.Client, filter string, interval time.Duration, f *feed,
	options ...client.SubscribeOption) (*orderedSource, error) {
	sub, err := c.Subscribe(ctx, filter, append(options, client.Window(window))...)
	if err != nil {
		return nil, openError(err)
	}
	out := &orderedSource{from: sub, all: sub.All}
	if interval > 0 {
		out.all = s.withPositionReports(sub, interval, f)
	}
	out.resume = func(unsent client.Position) (*orderedSource, error) {
		paused, stopWatching := context.WithCancel(ctx)
		defer stopWatching()
		go f.prefetch.streams.watch(paused)
		const untilEmpty = true
		if !f.await(ctx, untilEmpty) {
			return nil, context.Cause(ctx)
		}
		defer f.prefetch.streams.refresh()
		positions := f.checks.applyResults(f.prefetch.streams.resumePositions(sub.Positions(), unsent), f)
		return s.subscribe(ctx, c, filter, interval, f, client.FromPositions(positions))
	}
	return out, nil
}

func openError(err error) error {
	if errors.Is(err, client.ErrBadName) {
		return calls.InField("filter", wireError(err))
	}
	return wireError(err)
}

// read fills the feed until the reading ends. After errReopen, it closes the subscription and opens it again.
func (s *orderedSource) read(ctx context.Context, f *feed) {
	for {
		unsent, err := s.forward(ctx, f)
		// Free the prefetched records here, because the handler that would do so may be stuck in Send.
		if s.resume != nil || err == errSlowReader {
			const clientLost = false
			s.leave(clientLost)
			for range s.from.All(ctx) { // drops what is prefetched
			}
		}
		if errors.Is(err, errReopen) {
			s, err = s.resume(unsent)
			if err == nil {
				continue
			}
		}
		f.end(wireError(err))
		return
	}
}

// forward puts records into the feed, and returns the last error. If the feed does not take a record, it also returns
// that record's position.
func (s *orderedSource) forward(ctx context.Context, f *feed) (unsent client.Position, last error) {
	watched, cancel := f.checks.watch(ctx)
	defer cancel(nil)
	for rec, err := range s.all(watched) {
		last = err
		if err != nil {
			if at, ok := f.checks.beyondEnd(err); ok {
				// The position is beyond the end of the log, and a check of it is under way. The check moves the
				// position back, and the subscription opens again there.
				f.checks.await(ctx, at)
				return unsent, errReopen
			}
			if p := problemOf(err); p != nil {
				f.prefetch.streams.noteReported(err)
				f.add(&logv1.ConsumeStreamResponse{Problem: p})
			}
			// If the error is fatal, the iteration ends by itself, and last reports it.
			continue
		}
		out := RecordOf(&rec)
		if s.committer != nil {
			out.Delivery = s.committer.noteDelivery(rec)
			out.Input = s.inputs.encode(s.committer.consumer.Input(rec))
		}
		confirmed := f.checks.await(ctx, partitionKey{stream: rec.StreamID(), partition: rec.Partition})
		if confirmed {
			last = f.put(ctx, out)
		} else {
			last = errReopen
		}
		if last != nil {
			return client.Position{
				Stream:    rec.Stream,
				StreamID:  rec.StreamID(),
				Partition: rec.Partition,
				Offset:    rec.Offset,
			}, last
		}
	}
	return unsent, last
}

// closed does nothing: the client only reads from now on.
func (*orderedSource) closed(context.Context) (done bool, err error) { return false, nil }

func (s *orderedSource) changed() string {
	if s.committer == nil {
		return ""
	}
	return s.committer.consumer.Changed()
}

func (s *orderedSource) leave(bool) { _ = s.from.Close() } // the client learns of each commit by itself

// checkLaterRequest refuses a later request that says what to read.
func checkLaterRequest(r *logv1.ConsumeStreamRequest) error {
	if r.Filter != "" || len(r.MoreFilters) > 0 || r.Start != nil || r.Consumer != "" || r.Queue != "" ||
		r.QueueSettings != nil || r.PositionsInterval != nil {
		return calls.BadField("filter", "only the first request says what to read: begin another call")
	}
	return nil
}

func (s *orderedSource) request(ctx context.Context, r *logv1.ConsumeStreamRequest, f *feed) error {
	if err := checkLaterRequest(r); err != nil {
		return err
	}
	if len(r.Answers) > 0 {
		return calls.BadField("answers", "only records of a queue have answers: name one in the first request")
	}
	f.addCredit(r.Credit)
	if len(r.Positions) == 0 {
		return nil
	}
	if s.committer == nil {
		return calls.BadField("positions",
			"without a consumer, the cluster does not remember positions: name one in the first request, or store them yourself")
	}
	return s.committer.commit(ctx, r.Positions)
}
