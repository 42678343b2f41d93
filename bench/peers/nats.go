package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/synadia-io/orbit.go/jetstreamext"

	"github.com/tidewire/tidewire/bench"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
)

// jetStream is nats-server, or a cluster of it, with one stream in its file store.
type jetStream struct {
	name  string
	sync  string // sync_interval in its configuration; "" keeps the default of two minutes
	plain bool   // the server has no fast and no atomic batches
}

func (j *jetStream) Name() string { return j.name }

func (j *jetStream) Fsync() string {
	if j.sync == "always" {
		return "every message"
	}
	return "every 2 minutes"
}

func (j *jetStream) Command(nodes []node, i int) (*exec.Cmd, error) {
	n := nodes[i]
	server, err := tool("nats-server")
	if err != nil {
		return nil, err
	}
	host, port, err := splitAddress(n.address)
	if err != nil {
		return nil, err
	}
	sync := ""
	if j.sync != "" {
		sync = "sync_interval: " + j.sync
	}
	config := filepath.Join(n.dir, "nats.conf")
	text := fmt.Sprintf("host: %q\nport: %d\njetstream { store_dir: %q, max_file: 200GB, max_mem: 1GB, %s }\n",
		host, port, filepath.Join(n.dir, "js"), sync)
	if len(nodes) > 1 { // the server's name is its address, which dialLeader uses
		var routes []string
		for _, other := range nodes {
			routes = append(routes, strconv.Quote("nats://"+other.via(other.peers)))
		}
		text += fmt.Sprintf("server_name: %q\ncluster { name: bench, listen: %q, advertise: %q, routes: [%s] }\n",
			n.address, n.peers, n.via(n.peers), strings.Join(routes, ", "))
	}
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		return nil, err
	}
	cmd := exec.Command(server, "-c", config)
	cmd.Env = append(os.Environ(), "GOGC=400") // a Tidewire node uses the same value
	return cmd, nil
}

func (j *jetStream) dial(address string) (*nats.Conn, error) {
	return nats.Connect(address, nats.Timeout(5*time.Second),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
}

// dialLeader connects to the server that leads the stream, because other servers would have to forward each message to it.
func (j *jetStream) dialLeader(ctx context.Context, address string) (*nats.Conn, error) {
	nc, err := j.dial(address)
	if err != nil || !strings.Contains(address, ",") {
		return nc, err
	}
	defer nc.Close()
	leader, err := j.leader(ctx, nc)
	if err != nil {
		return nil, err
	}
	return j.dial(leader)
}

// leader returns the address of the server that leads the stream. It first waits until all replicas are up to date.
func (j *jetStream) leader(ctx context.Context, nc *nats.Conn) (string, error) {
	js, err := jetstream.New(nc)
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for {
		// A cluster may leave the request unanswered while it elects a leader.
		asking, stop := context.WithTimeout(ctx, time.Second)
		st, err := js.Stream(asking, streamName)
		stop()
		if err == nil && allCurrent(st.CachedInfo().Cluster) {
			return st.CachedInfo().Cluster.Leader, nil
		}
		if err != nil && !errors.Is(err, context.DeadlineExceeded) {
			return "", err
		}
		if !backoff.Sleep(ctx, 10*time.Millisecond) {
			return "", fmt.Errorf("the stream has no leader, or its replicas are not current: %w", ctx.Err())
		}
	}
}

// allCurrent reports whether a stream has a leader, and no replica is behind it.
func allCurrent(c *jetstream.ClusterInfo) bool {
	return c != nil &&
		c.Leader != "" && !slices.ContainsFunc(c.Replicas, func(r *jetstream.PeerInfo) bool { return !r.Current })
}

func (j *jetStream) Ready(ctx context.Context, address string) error {
	nc, err := j.dial(address)
	if err != nil {
		return err
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 250*time.Millisecond) // a cluster that has no leader yet never answers this request
	defer cancel()
	_, err = js.AccountInfo(ctx)
	return err
}

func (j *jetStream) Prepare(ctx context.Context, address string, spec Spec) error {
	nc, err := j.dial(address)
	if err != nil {
		return err
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	config := jetstream.StreamConfig{
		Storage:            jetstream.FileStorage,
		AllowBatchPublish:  !j.plain,
		AllowAtomicPublish: !j.plain,
		Replicas:           max(1, spec.Replicas),
	}
	first := config
	first.Name = streamName
	first.Subjects = []string{spec.captured()}
	if spec.Kind == get {
		first.AllowDirect = true
		first.MaxMsgsPerSubject = 1
	}
	measured, others := spec.limits()
	first.MaxBytes = cmp.Or(int64(measured), -1)
	err = retryWhileForming(ctx, spec, func() error {
		_, err := js.CreateStream(ctx, first)
		return err
	})
	if err != nil {
		return err
	}
	create := func(name string, limit uint64) error {
		empty := config
		empty.Name = name
		empty.Subjects = []string{name}
		empty.MaxBytes = cmp.Or(int64(limit), -1)
		return retryWhileForming(ctx, spec, func() error {
			_, err := js.CreateStream(ctx, empty)
			return err
		})
	}
	return errors.Join(createAll(partitionStreams(spec)[1:], func(name string) error { return create(name, measured) }),
		idleStreams(spec, func(name string) error { return create(name, others) }))
}

// Publisher returns one of these clients:
//
//   - "raw" uses the core protocol with its own reply subjects, and counts the answers. It costs least. Only it has
//     partitions.
//   - "async" uses the library's asynchronous publish, which returns futures.
//   - "fast" uses the library's fast batches, in which one ack covers many messages.
//   - "atomic" uses atomic batches: the server stores and syncs a batch as a whole, or not at all.
func (j *jetStream) Publisher(ctx context.Context, address string, spec Spec) (bench.Publisher, error) {
	nc, err := j.dialLeader(ctx, address)
	if err != nil {
		return nil, err
	}
	if spec.Kind == get {
		raw, err := newNATSRaw(nc, spec.InFlight, getError)
		return natsGetter{raw}, err
	}
	js, err := jetstream.New(nc, jetstream.WithPublishAsyncMaxPending(spec.InFlight))
	if err != nil {
		return nil, err
	}
	switch spec.Client {
	case "raw":
		raw, err := newNATSRaw(nc, spec.InFlight, ackError)
		if spec.Partitions > 1 {
			return natsPartitioned{Publisher: raw, streams: partitionStreams(spec)}, err
		}
		return raw, err
	case "async":
		return newNATSAsync(nc, js, spec.InFlight), nil
	case "fast":
		flow, acks := fastFlow(spec.Batch, spec.InFlight, spec.Connections)
		return &natsFast{nc: nc, js: js, flow: flow, acks: acks}, nil
	case "atomic":
		return &natsAtomic{nc: nc, js: js, size: min(spec.Batch, spec.InFlight)}, nil
	}
	return nil, fmt.Errorf("JetStream has no client %q", spec.Client)
}

// serverFlow is the most messages that one ack of the server covers, over all open batches of a stream together.
const serverFlow = 500

// fastFlow returns how many messages one ack covers (flow), and how many acks may be outstanding (acks). Together they
// allow almost as many messages as the sender may have in flight, but not all: the sender learns of acks only when it
// publishes the next message. The library has at least two acks outstanding.
func fastFlow(batch, inFlight, connections int) (flow, acks int) {
	flow = max(1, min(batch, (inFlight-1)/2, serverFlow/max(1, connections)))
	return flow, (inFlight - 1) / flow
}

// natsRaw uses one reply subject for each call in flight.
type natsRaw struct {
	nc    *nats.Conn
	slots []natsSlot
	free  chan int
	reply int                   // length of the inbox name before the number
	check func(*nats.Msg) error // returns the error in an answer, or nil
}

type natsSlot struct {
	reply string
	done  func(client.Ack, error)
}

func newNATSRaw(nc *nats.Conn, n int, check func(*nats.Msg) error) (*natsRaw, error) {
	inbox := nats.NewInbox() + "."
	p := &natsRaw{nc: nc, slots: make([]natsSlot, n), free: make(chan int, n), reply: len(inbox), check: check}
	for i := range p.slots {
		p.slots[i].reply = inbox + strconv.Itoa(i)
		p.free <- i
	}
	sub, err := nc.Subscribe(inbox+"*", p.acked)
	if err != nil {
		return nil, err
	}
	return p, sub.SetPendingLimits(-1, -1)
}

// ackError returns the error in the answer to a publish, or nil.
func ackError(m *nats.Msg) error {
	if status := m.Header.Get("Status"); status != "" {
		return errors.New("JetStream answers " + status)
	}
	if !bytes.HasPrefix(m.Data, []byte(`{"stream":`)) {
		return fmt.Errorf("JetStream answers %q", m.Data)
	}
	return nil
}

func (p *natsRaw) acked(m *nats.Msg) {
	i, err := strconv.Atoi(m.Subject[p.reply:])
	if err != nil {
		return // not an answer to one of our calls
	}
	done := p.slots[i].done
	p.free <- i
	done(client.Ack{}, p.check(m))
}

func (p *natsRaw) PublishAsync(ctx context.Context, m client.Message, done func(client.Ack, error)) error {
	select {
	case i := <-p.free:
		p.slots[i].done = done
		return p.nc.PublishRequest(m.Subject, p.slots[i].reply, m.Value)
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (p *natsRaw) Publish(ctx context.Context, m client.Message) (client.Ack, error) {
	answered := make(chan error, 1)
	if err := p.PublishAsync(ctx, m, func(_ client.Ack, err error) { answered <- err }); err != nil {
		return client.Ack{}, err
	}
	select {
	case err := <-answered:
		return client.Ack{}, err
	case <-ctx.Done():
		return client.Ack{}, ctx.Err()
	}
}

// Flush waits until every slot is free.
func (p *natsRaw) Flush(ctx context.Context) error {
	for range p.slots {
		select {
		case <-p.free:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	for i := range p.slots {
		p.free <- i
	}
	return nil
}

func (p *natsRaw) Close() error { p.nc.Close(); return nil }

// natsAsync waits for the library's futures in the order of the calls.
type natsAsync struct {
	nc      *nats.Conn
	js      jetstream.JetStream
	pending chan natsFuture
	waiting sync.WaitGroup
}

type natsFuture struct {
	jetstream.PubAckFuture
	done func(client.Ack, error)
}

func newNATSAsync(nc *nats.Conn, js jetstream.JetStream, n int) *natsAsync {
	p := &natsAsync{nc: nc, js: js, pending: make(chan natsFuture, n)}
	go func() {
		for f := range p.pending {
			select {
			case <-f.Ok():
				f.done(client.Ack{}, nil)
			case err := <-f.Err():
				f.done(client.Ack{}, err)
			}
			p.waiting.Done()
		}
	}()
	return p
}

func (p *natsAsync) PublishAsync(_ context.Context, m client.Message, done func(client.Ack, error)) error {
	f, err := p.js.PublishAsync(m.Subject, m.Value)
	if err != nil {
		return err
	}
	p.waiting.Add(1)
	p.pending <- natsFuture{PubAckFuture: f, done: done}
	return nil
}

func (p *natsAsync) Publish(ctx context.Context, m client.Message) (client.Ack, error) {
	ack, err := p.js.Publish(ctx, m.Subject, m.Value)
	if err != nil {
		return client.Ack{}, err
	}
	return client.Ack{Offset: ack.Sequence - 1}, nil
}

func (p *natsAsync) Flush(context.Context) error { p.waiting.Wait(); return nil }

func (p *natsAsync) Close() error {
	close(p.pending)
	p.nc.Close()
	return nil
}

// natsFast publishes in fast batches. Only the sender's goroutine calls it, and it learns of acks during those calls.
type natsFast struct {
	nc         *nats.Conn
	js         jetstream.JetStream
	flow, acks int // messages that one ack covers, and acks that may be outstanding

	batch   jetstreamext.FastPublisher // nil between batches
	waiting []func(client.Ack, error)
	first   uint64 // sequence number in the batch of the first message in waiting
}

func (p *natsFast) PublishAsync(_ context.Context, m client.Message, done func(client.Ack, error)) (err error) {
	if p.batch == nil {
		p.first = 1
		p.batch, err = jetstreamext.NewFastPublisher(p.js, jetstreamext.FastPublishFlowControl{
			Flow:               uint16(p.flow),
			MaxOutstandingAcks: uint16(p.acks),
			AckTimeout:         30 * time.Second,
		})
		if err != nil {
			return err
		}
	}
	p.waiting = append(p.waiting, done)
	ack, err := p.batch.Add(m.Subject, m.Value)
	if err != nil {
		return err
	}
	p.acknowledge(ack.AckSequence)
	return nil
}

// acknowledge calls the callbacks of all messages up to a sequence number of the batch.
func (p *natsFast) acknowledge(upTo uint64) {
	n := 0
	for ; p.first <= upTo && n < len(p.waiting); p.first++ {
		p.waiting[n](client.Ack{}, nil)
		n++
	}
	p.waiting = p.waiting[:copy(p.waiting, p.waiting[n:])]
}

func (p *natsFast) Publish(context.Context, client.Message) (client.Ack, error) {
	return client.Ack{}, errors.New("the fast publisher cannot wait for a single ack")
}

func (p *natsFast) Flush(ctx context.Context) error {
	if p.batch == nil {
		return nil
	}
	ack, err := p.batch.Close(ctx)
	if err != nil {
		return err
	}
	p.batch = nil
	p.acknowledge(ack.BatchSize)
	if len(p.waiting) > 0 {
		return fmt.Errorf("the server closed the batch with %d messages, and %d of ours are missing",
			ack.BatchSize, len(p.waiting))
	}
	return nil
}

func (p *natsFast) Close() error { p.nc.Close(); return nil }

// natsAtomic publishes in atomic batches, several at a time. Only the sender's goroutine calls it.
type natsAtomic struct {
	nc   *nats.Conn
	js   jetstream.JetStream
	size int

	batch      jetstreamext.BatchPublisher // nil between batches
	last       client.Message              // last message of the batch, which is sent together with the commit
	waiting    []func(client.Ack, error)   // callbacks of the batch
	inFlight   sync.WaitGroup
	callbackMu sync.Mutex // held while the callbacks of a batch run, so that batches do not mix
}

func (p *natsAtomic) PublishAsync(_ context.Context, m client.Message, done func(client.Ack, error)) (err error) {
	if p.batch == nil {
		p.batch, err = jetstreamext.NewBatchPublisher(p.js, jetstreamext.BatchFlowControl{})
		if err != nil {
			return err
		}
	} else if err := p.batch.Add(p.last.Subject, p.last.Value); err != nil {
		return err
	}
	p.last.Subject = m.Subject
	p.last.Value = append(p.last.Value[:0], m.Value...)
	p.waiting = append(p.waiting, done)
	if len(p.waiting) == p.size {
		p.commit()
	}
	return nil
}

// commit commits the batch in the background, and then calls its callbacks.
func (p *natsAtomic) commit() {
	if p.batch == nil {
		return
	}
	batch := p.batch
	last := p.last
	waiting := p.waiting
	p.batch = nil
	p.last = client.Message{}
	p.waiting = nil
	p.inFlight.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		defer cancel()
		_, err := batch.Commit(ctx, last.Subject, last.Value)
		p.callbackMu.Lock()
		defer p.callbackMu.Unlock()
		for _, done := range waiting {
			done(client.Ack{}, err)
		}
	})
}

func (p *natsAtomic) Publish(context.Context, client.Message) (client.Ack, error) {
	return client.Ack{}, errors.New("the atomic publisher cannot wait for a single ack")
}

func (p *natsAtomic) Flush(context.Context) error {
	p.commit()
	p.inFlight.Wait()
	return nil
}

func (p *natsAtomic) Close() error { p.nc.Close(); return nil }

// Replay reads the stream from its first message. "ordered" uses an ordered consumer with a callback, "fetch" requests
// batches, and "acks" acknowledges each message.
func (j *jetStream) Replay(ctx context.Context, address string, spec Spec) (*bench.Result, error) {
	nc, err := j.dial(address)
	if err != nil {
		return nil, err
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return nil, err
	}
	r := &bench.Result{Workload: "sub", Subject: subject, Partitions: 1, Connections: 1}
	began := time.Now()
	filter := spec.filter()
	other := "" // a delivered subject that does not match the filter
	count := func(m jetstream.Msg) {
		if m.Subject() != filter {
			other = m.Subject()
		}
		r.Records++
		r.Bytes += uint64(len(m.Data()))
	}
	switch spec.Client {
	case "acks":
		err = j.replayAcks(ctx, js, spec, count)
	case "ordered":
		err = j.replayOrdered(ctx, js, spec, count)
	case "fetch":
		err = j.replayFetch(ctx, js, spec, count)
	default:
		err = fmt.Errorf("JetStream has no consumer %q", spec.Client)
	}
	r.Took = time.Since(began)
	if err == nil && other != "" {
		err = fmt.Errorf("JetStream delivered a message of %s to a consumer of %s", other, filter)
	}
	return r, err
}

func (j *jetStream) replayOrdered(ctx context.Context, js jetstream.JetStream, spec Spec, count func(jetstream.Msg)) error {
	c, err := js.OrderedConsumer(ctx, streamName, jetstream.OrderedConsumerConfig{FilterSubjects: []string{spec.filter()}})
	if err != nil {
		return err
	}
	return consumeAll(ctx, c, spec.selected(), func(m jetstream.Msg) error { count(m); return nil })
}

// consumeAll calls each for n messages, in a callback of the library.
func consumeAll(ctx context.Context, c jetstream.Consumer, n uint64, each func(jetstream.Msg) error) error {
	ended := make(chan error, 1)
	seen := uint64(0)
	running, err := c.Consume(func(m jetstream.Msg) {
		seen++
		if err := each(m); err != nil || seen == n {
			select {
			case ended <- err:
			default: // an earlier message has failed
			}
		}
	}, jetstream.PullMaxMessages(10_000))
	if err != nil {
		return err
	}
	defer running.Stop()
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (j *jetStream) replayFetch(ctx context.Context, js jetstream.JetStream, spec Spec, count func(jetstream.Msg)) error {
	c, err := js.CreateConsumer(ctx, streamName, jetstream.ConsumerConfig{AckPolicy: jetstream.AckNonePolicy})
	if err != nil {
		return err
	}
	for seen := uint64(0); seen < spec.Records; {
		batch, err := c.Fetch(5000)
		if err != nil {
			return err
		}
		for m := range batch.Messages() {
			count(m)
			seen++
		}
		if err := batch.Error(); err != nil {
			return err
		}
	}
	return nil
}

func (j *jetStream) Read(ctx context.Context, address string, spec Spec, each func(bytes int)) error {
	nc, err := j.dial(address)
	if err != nil {
		return err
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	c, err := js.OrderedConsumer(ctx, streamName, jetstream.OrderedConsumerConfig{FilterSubjects: []string{spec.captured()}})
	if err != nil {
		return err
	}
	running, err := c.Consume(func(m jetstream.Msg) { each(len(m.Data())) }, jetstream.PullMaxMessages(10_000))
	if err != nil {
		return err
	}
	defer running.Stop()
	<-ctx.Done()
	return ctx.Err()
}

func (j *jetStream) Route(ctx context.Context, address string, spec Spec) (route *bench.Route, err error) {
	err = retryWhileForming(ctx, spec, func() error { // a cluster may leave a request unanswered while it elects a leader
		route, err = j.route(ctx, address)
		return err
	})
	return route, err
}

func (j *jetStream) route(ctx context.Context, address string) (*bench.Route, error) {
	out, err := j.dialLeader(ctx, address)
	if err != nil {
		return nil, err
	}
	raw, err := newNATSRaw(out, 1024, ackError)
	if err != nil {
		return nil, err
	}
	in, err := j.dialLeader(ctx, address)
	if err != nil {
		return nil, err
	}
	js, err := jetstream.New(in)
	if err != nil {
		return nil, err
	}
	c, err := j.nearConsumer(ctx, js, in.ConnectedServerName())
	if err != nil {
		return nil, err
	}
	messages, err := c.Messages()
	if err != nil {
		return nil, err
	}
	return &bench.Route{
		Out:    raw,
		Values: values(ctx, messages),
		Close: func() {
			messages.Stop()
			in.Close()
			out.Close()
		},
	}, nil
}

// nearConsumer creates an ordered consumer on the server with that name. A cluster places a consumer on any replica. If
// that is not the stream's leader, messages arrive later, so nearConsumer creates the consumer again until it is on the
// right server.
func (j *jetStream) nearConsumer(ctx context.Context, js jetstream.JetStream, server string) (jetstream.Consumer, error) {
	for {
		c, err := js.OrderedConsumer(ctx, streamName,
			jetstream.OrderedConsumerConfig{DeliverPolicy: jetstream.DeliverNewPolicy})
		if err != nil {
			return nil, err
		}
		info := c.CachedInfo()
		if info.Cluster == nil || info.Cluster.Leader == "" || info.Cluster.Leader == server {
			return c, nil
		}
		if err := js.DeleteConsumer(ctx, streamName, info.Name); err != nil {
			return nil, err
		}
	}
}

// values returns the messages that arrive until ctx ends.
func values(ctx context.Context, messages jetstream.MessagesContext) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		for {
			m, err := messages.Next(jetstream.NextContext(ctx))
			if err != nil {
				yield(nil, err)
				return
			}
			if !yield(m.Data(), nil) {
				return
			}
		}
	}
}
