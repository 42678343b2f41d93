package logapi

import (
	"context"
	"errors"
	"io"
	"iter"
	"strings"
	"sync"

	"google.golang.org/grpc"

	"google.golang.org/grpc/metadata"

	"github.com/tidewire/tidewire/broker/internal/frontend/admin"
	"github.com/tidewire/tidewire/broker/internal/memory"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/link"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// window is how many bytes the nodes may send ahead to the client of one ConsumeStream, at first.
const window = 256 << 10

// roomIn lets the window grow while the account has memory to spare. That happens if the records come from a distant node.
func roomIn(state *memory.Account) link.Room {
	grown := state.Part()
	return func(size int64) bool { return grown.TakeSpare(max(0, size-window-grown.Held())) }
}

// About how many bytes a ConsumeStream keeps.
const (
	readerBytes   = memory.ClientBytes + window + feedBytes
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
}

// inOrder reads all records: from a subscription or a consumer.
type inOrder struct {
	all       func(context.Context) iter.Seq2[client.Record, error]
	committer *committer // nil: the cluster does not remember positions
}

// received is a request of the client, or the end of its direction.
type received struct {
	request *logv1.ConsumeStreamRequest
	err     error
}

// ConsumeStream implements logv1.LogServiceServer. Each call has a client of its own, so a slow reader delays no other call.
func (s *Service) ConsumeStream(stream grpc.BidiStreamingServer[logv1.ConsumeStreamRequest, logv1.ConsumeStreamResponse]) error {
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	requests := make(chan received)
	go func() { // ends soon after the handler, which ends Recv
		for {
			r, err := stream.Recv()
			select {
			case requests <- received{r, err}:
			case <-ctx.Done():
				return
			}
			if err != nil {
				return
			}
		}
	}()
	var first received
	select {
	case first = <-requests:
	case <-s.draining:
		return errDraining
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if errors.Is(first.err, io.EOF) {
		return badField("filter", "the first request has to say what to read")
	}
	if first.err != nil {
		return first.err
	}
	state, transit := s.readers.Part(), s.memory.Transit.Open()
	defer state.Close()
	defer transit.Close()
	if err := state.Take(int64(readerBytes + positionBytes*len(first.request.Positions))); err != nil {
		return err
	}
	c, err := s.connect(ctx, admin.Caller(ctx))
	if err != nil {
		return err
	}
	var reading sync.WaitGroup
	defer reading.Wait()
	defer c.Close()
	defer cancel()
	f := newFeed(first.request.Credit)
	from, err := s.open(link.WithRoom(ctx, roomIn(state)), c, first.request, f, transit, reading.Go)
	if err != nil {
		return err
	}
	if w, ok := from.(*worker); ok {
		defer w.failIfLost(stream.Context())
	}
	if err := stream.SendHeader(headerOf(from)); err != nil { // the client knows that it misses nothing from now on
		return err
	}
	reading.Go(func() { from.read(ctx, f) })
	for {
		out, done, err := f.take()
		for _, r := range out {
			if err := stream.Send(r); err != nil {
				return err
			}
		}
		if done {
			return err
		}
		select {
		case <-f.wake:
		case r := <-requests:
			switch {
			case errors.Is(r.err, io.EOF):
				requests = nil
				if done, err := from.closed(ctx); done {
					return err
				}
			case r.err != nil:
				return r.err
			default:
				if err := from.request(ctx, r.request, f); err != nil {
					return err
				}
			}
		case <-s.draining:
			return errDraining
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// open begins to read what the first request asks for. spawn starts a goroutine that the call waits for.
func (s *Service) open(ctx context.Context, c *client.Client, r *logv1.ConsumeStreamRequest, f *feed, transit *memory.Account, spawn func(func())) (source, error) {
	interval, err := durationOf("positions_interval", r.PositionsInterval, shortestReport)
	if err != nil {
		return nil, err
	}
	if interval > 0 && (r.Queue != "" || r.Consumer != "") {
		return nil, badField("positions_interval", "the cluster knows where a consumer or a queue continues: leave it out")
	}
	if r.Queue != "" {
		return openQueue(ctx, c, r, f, transit)
	}
	if r.Consumer != "" {
		if len(r.Positions) > 0 {
			return nil, badField("positions", "the cluster knows where a consumer continues: leave them out, or read without a consumer")
		}
		start, err := startOf(r.Start, client.FromFirst())
		if err != nil {
			return nil, err
		}
		consumer, err := c.Consumer(ctx, r.Consumer, r.Filter, start, client.ManualCommit(), client.Window(window).(client.ConsumerOption))
		if err != nil {
			return nil, openError(err)
		}
		return &inOrder{consumer.All, newCommitter(consumer, f, spawn)}, nil
	}
	usual := client.FromNext()
	if len(r.Positions) > 0 { // a partition that is not in the list is newer than the list
		usual = client.FromFirst()
	}
	start, err := startOf(r.Start, usual)
	if err != nil {
		return nil, err
	}
	options := []client.SubscribeOption{client.Window(window), start}
	if len(r.Positions) > 0 {
		saved := r.Positions
		if interval > 0 {
			saved = tellDeleted(s.node.Replicas().State, saved, f)
		}
		positions := make([]client.Position, 0, len(saved))
		for _, p := range saved {
			id := p.StreamId
			if id == 0 {
				st, err := c.Stream(ctx, p.Stream)
				if err != nil {
					return nil, &requestError{error: wireError(err), field: "positions"}
				}
				id = st.ID
			}
			positions = append(positions, client.Position{Stream: p.Stream, StreamID: id, Partition: p.Partition, Offset: p.Offset})
		}
		options = append(options, client.FromPositions(positions))
	}
	sub, err := c.Subscribe(ctx, r.Filter, options...)
	if err != nil {
		return nil, openError(err)
	}
	if interval > 0 {
		return &inOrder{all: reporting(sub, interval, f)}, nil
	}
	return &inOrder{all: sub.All}, nil
}

func openError(err error) error {
	if errors.Is(err, client.ErrBadName) {
		return &requestError{error: wireError(err), field: "filter"}
	}
	return wireError(err)
}

func (s *inOrder) read(ctx context.Context, f *feed) {
	var last error
	for rec, err := range s.all(ctx) {
		if last = err; err != nil {
			if p := problemOf(err); p != nil {
				f.add(&logv1.ConsumeStreamResponse{Problem: p})
			}
			continue
		}
		out := recordOf(&rec)
		if s.committer != nil {
			out.Delivery = s.committer.read(rec)
		}
		if !f.put(ctx, out) {
			break
		}
	}
	f.end(wireError(last))
}

// closed does nothing: the client only reads from now on.
func (*inOrder) closed(context.Context) (done bool, err error) { return false, nil }

// changedHeader says how a call has changed the consumer or queue that it joins.
const changedHeader = "tidewire-consumer-changed"

// headerOf returns the header of the answers to a call that reads from a source.
func headerOf(from source) metadata.MD {
	var changed string
	switch s := from.(type) {
	case *worker:
		changed = s.queue.Changed()
	case *inOrder:
		if s.committer != nil {
			changed = s.committer.consumer.Changed()
		}
	}
	if changed == "" {
		return nil
	}
	return metadata.Pairs(changedHeader, strings.Map(func(r rune) rune {
		if r > '~' { // a header has only ASCII
			return '?'
		}
		return r
	}, changed))
}

// onlyFirst refuses a later request that says what to read.
func onlyFirst(r *logv1.ConsumeStreamRequest) error {
	if r.Filter != "" || r.Start != nil || r.Consumer != "" || r.Queue != "" || r.QueueSettings != nil || r.PositionsInterval != nil {
		return badField("filter", "only the first request says what to read: begin another call")
	}
	return nil
}

func (s *inOrder) request(ctx context.Context, r *logv1.ConsumeStreamRequest, f *feed) error {
	if err := onlyFirst(r); err != nil {
		return err
	}
	if len(r.Answers) > 0 {
		return badField("answers", "only records of a queue have answers: name one in the first request")
	}
	f.give(r.Credit)
	if len(r.Positions) == 0 {
		return nil
	}
	if s.committer == nil {
		return badField("positions", "without a consumer, the cluster does not remember positions: name one in the first request, or store them yourself")
	}
	return s.committer.commit(ctx, r.Positions)
}
