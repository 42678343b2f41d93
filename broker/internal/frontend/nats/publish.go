package nats

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/frontend/inside"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/large"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/messages"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/interop/importnames"
	shared "github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/proto/wire"
)

// publishing is a connection's state for the messages that its client publishes, mostly for those to streams.
type publishing struct {
	publisherMu  sync.Mutex     // guards nativeClient
	nativeClient *inside.Client // nil while the connection does not need it
	queues       queues
	batches      batchCollector
	upload       large.Upload
	from         shared.Publisher
	storing      context.Context // the server's context, with from as its publisher
}

func (p *publishing) init(s *Server) {
	p.from.HasRoom = s.Memory.Transit.HasRoomToWait
	p.from.Patience = leaderTimeout
	p.storing = shared.WithPublisher(s.ctx, &p.from)
}

// lastAnswersTimeout is how long a connection that has ended keeps its native client for messages that are not stored yet.
const lastAnswersTimeout = 5 * time.Second

// capturing remembers which streams store the subjects to which a client publishes.
type capturing struct {
	catalog *catalog.State
	known   map[string]*target // nil: no stream stores the subject
	bytes   int64              // of known
	linked  map[uint64]bool    // by id: streams whose messages all go over a link, because one of them had to
}

// target is a stream to which a client publishes.
type target struct {
	stream  *catalog.Stream
	config  *jsapi.StreamConfig
	backlog *backlog
	refuse  error  // why nobody can publish to it from here; nil: it is served
	ack     []byte // the beginning of each answer
}

// passesFirst reports whether subscribers get a message before it is stored. They do if its reply subject
// is for them, and not for the stream.
func (t *target) passesFirst(o *protocol.Operation) bool { return t.config.NoAck && len(o.Reply) > 0 }

// maxCaptured is how many subjects a connection remembers.
const maxCaptured = 1024

// target returns the stream that stores a subject, or nil.
func (c *conn) target(subject []byte) *target {
	if !protocol.Stored(subject) {
		return nil
	}
	if now := c.server.Catalog.State(); c.capturing.catalog != now || len(c.capturing.known) >= maxCaptured {
		c.capturing.catalog = now
		maps.DeleteFunc(c.capturing.linked, func(id uint64, _ bool) bool { return now.Streams[id] == nil })
		c.forgetTargets()
	}
	t, known := c.capturing.known[string(subject)]
	if known {
		return t
	}
	if st := c.capturing.catalog.StreamOf(string(subject)); st != nil {
		t = &target{stream: st, config: jsapi.ConfigOf(st), refuse: jsapi.Takes(st), ack: jsapi.AckStart(jsapi.NameOf(st))}
		t.backlog = c.server.backlogOf(st.ID)
		c.client.Note(roster.Use{Kind: roster.Publish, Stream: st.Name})
	} else {
		c.noteSubject(roster.Publish, string(subject))
	}
	size := int64(capturedBytes + len(subject))
	if !c.spare.TakeSpare(size) { // the connection remembers at least the last subject
		c.forgetTargets()
		c.spare.Add(size)
	}
	c.capturing.bytes += size
	c.capturing.known[string(subject)] = t
	return t
}

func (c *conn) forgetTargets() {
	c.spare.Add(-c.capturing.bytes)
	c.capturing.known = make(map[string]*target)
	c.capturing.bytes = 0
}

// publication is a message on its way to a stream.
type publication struct {
	client.Message
	conn      *conn
	target    *target
	reply     string
	head      []byte // as the client has sent it
	passed    bool   // plain subscribers have got it, or shall not get it unless it is stored
	delivered bool   // it counts for the publish rates even if it is not stored
	charged   int    // bytes
	publisher *inside.Client
	stream    *stream      // nil: the node does not look at the stream for this message
	batch     *atomicBatch // the message commits it, and stands for all its messages; nil: it is alone
	admitted  []func()     // for each message, releases its place in the limits of the stream
	size      int64        // the bytes that it counts in conn.transit and in the backlog
	repeated  bool         // it was published again, because the native client knew only a deleted stream of that name
	kept      bool         // Message has bytes of its own
	hold      *large.Hold  // of a large message, whose bytes stay valid; it covers the copy in the native client
}

// store publishes a message to a stream, and answers when it is on disk on a majority of the replicas. It keeps the
// order of the client's messages.
func (c *conn) store(t *target, o *protocol.Operation) {
	if c.unheard { // the client gets its own message, and the leader may be another node
		c.awaitRoutes()
	}
	p := &publication{
		Subject:  string(o.Subject),
		Value:    o.Data,
		Compress: t.config.Compression == "s2",
		conn:     c,
		target:   t,
		reply:    string(o.Reply),
		head:     o.Head,
		charged:  chargedBytes(o),
		hold:     c.upload.Hold(),
	}
	p.kept = p.hold != nil
	e, err := p.read(o)
	err = cmp.Or(err, c.charge(quota.Store, o), c.paced.Meter.Load().MayStore()) // refuse refunds the charge
	if t.passesFirst(o) {
		p.reply = ""
		p.passed = true
		p.Headers = append(p.Headers, client.Header{Name: importnames.PassedHeader})
		p.delivered = true
	}
	if err == nil && c.server.cutOff.Load() {
		if _, here := c.server.replicas.LeaderOf(t.stream.ID); !here {
			err = jsapi.ErrCutOff
		}
	}
	batched := inBatch(p.Headers)
	if batched && !t.config.AllowAtomic {
		batched = false
		err = jsapi.Refuse(400, 10174, "atomic publish is disabled")
	}
	p.passed = p.passed || batched
	if err != nil && !batched {
		p.refuse(err)
		return
	}
	needsLeader := e.LooksBack() || t.config.RefusesNew() || batched
	if needsLeader || c.capturing.linked[t.stream.ID] {
		switch passed, err := c.storeElsewhere(t, o); {
		case passed:
			return
		case err != nil:
			p.refuse(err)
			return
		}
	}
	if !batched { // the native client has a copy of the message
		p.size = int64(publicationBytes + len(o.Reply) + headerBytes*len(p.Headers))
		if p.hold == nil {
			p.size += int64(2 * (len(o.Subject) + len(o.Head) + len(o.Data)))
		}
		err = c.takeTransit(t, p.size)
	} else {
		p.batch, err = c.batches.add(t.stream.ID, p.Message, p.charged, e, err, time.Now())
		if p.batch != nil {
			p.size = p.batch.held
			p.ID = ""
			t.backlog.bytes.Add(p.size)
		} else if err == nil { // more messages are to come
			c.send(p.reply, nil, nil)
			return
		}
	}
	if err != nil {
		p.refuse(err)
		return
	}
	p.hold.Share() // until the answer
	p.publish(e, needsLeader)
}

// publish gives the message or its batch to the native client, if the stream accepts it. needsLeader says that the checks
// need the stream's log; this node is then its leader.
func (p *publication) publish(e jsapi.Expectations, needsLeader bool) {
	c := p.conn
	t := p.target
	messages := []client.Message{p.Message}
	expected := []jsapi.Expectations{e}
	if p.batch != nil {
		messages = p.batch.messages
		expected = p.batch.expected
	}
	var err error
	if needsLeader {
		p.stream, err = c.server.openStream(t.stream)
	}
	for i := 0; err == nil && t.config.RefusesNew() && i < len(messages); i++ {
		var release func()
		release, err = p.stream.admit(&messages[i])
		if err == nil {
			p.admitted = append(p.admitted, release)
		}
	}
	onlyOwnSubject := e.SubjectLast != nil && e.Subject == p.Subject && e.Last == nil && e.LastID == nil
	byKey := p.batch == nil && t.stream.KeepLatest > 0 && onlyOwnSubject
	checked := !byKey && slices.ContainsFunc(expected, jsapi.Expectations.LooksBack)
	if checked {
		c.awaitStored(checkTimeout)
	}
	c.waiting.Add(1)
	if err == nil {
		p.publisher, err = c.publisher()
	}
	switch {
	case err != nil:
		p.answer(client.Ack{}, err)
	case byKey:
		p.publishIfNewest(p.stream, *e.SubjectLast)
	case checked:
		p.publishChecked(p.stream, expected)
	case len(expected) > 0 && expected[0].Last != nil:
		p.publishIf(client.AtOffset(*expected[0].Last), p.answer)
	default:
		p.publishIf(client.Condition{}, p.answer)
	}
}

// storeElsewhere forwards a message if another node leads its stream. Later messages to the stream take the same way, so
// that they stay in order.
func (c *conn) storeElsewhere(t *target, o *protocol.Operation) (passed bool, err error) {
	if _, here := c.server.replicas.LeaderOf(t.stream.ID); !here {
		c.awaitStored(leaderTimeout)
	}
	passed, err = c.forwardToLeader(t.config.Name, o)
	if passed {
		if c.capturing.linked == nil {
			c.capturing.linked = make(map[uint64]bool)
		}
		c.capturing.linked[t.stream.ID] = true
	}
	return passed, err
}

// awaitStored waits until the client's messages to streams are answered, but not longer than timeout.
// Only the reading goroutine calls it.
func (c *conn) awaitStored(timeout time.Duration) {
	if c.waiting.Load() == 0 {
		return
	}
	for expired := time.After(timeout); c.waiting.Load() > 0; {
		select {
		case <-c.stored:
		case <-c.server.alive.Done():
			return
		case <-expired:
			return
		}
	}
}

// read checks the message, and reads the headers that ask for something.
func (p *publication) read(o *protocol.Operation) (e jsapi.Expectations, err error) {
	t := p.target
	if t.refuse != nil {
		return e, t.refuse
	}
	e, err = t.config.ReadMessage(o, &p.Message, p.mayRollUp)
	if err == nil && e.Subject != p.Subject { // a failed expectation would reveal the last sequence of that other subject
		err = p.conn.may(auth.Read, "", jsapi.Narrowed(t.stream, e.Subject)...)
	}
	return e, err
}

// mayRollUp returns an error if the message may not replace older ones.
func (p *publication) mayRollUp(which string) error {
	switch t := p.target; {
	case !t.config.AllowRollup || t.config.DenyPurge:
		return jsapi.Refuse(500, 10111, "rollup not permitted")
	case which == "all":
		return p.conn.may(auth.EraseRecords, t.stream.Name, t.stream.AllSubjects()...)
	case which != "sub":
		return jsapi.Refuse(500, 10111, "rollup value invalid: %q", which)
	}
	return nil
}

// keep copies the bytes of the message, so that it can be published again after store has returned.
func (p *publication) keep() {
	if p.kept {
		return
	}
	p.kept = true
	p.Value = bytes.Clone(p.Value)
	p.head = bytes.Clone(p.head)
	for i := range p.Headers {
		p.Headers[i].Value = bytes.Clone(p.Headers[i].Value)
	}
}

// publishIf publishes the message and calls done once. The zero condition always holds.
func (p *publication) publishIf(condition client.Condition, done func(client.Ack, error)) {
	answered := done
	if p.ID != "" && p.conn.server.router.listens(&message{subject: []byte(p.Subject)}) { // they get a duplicate too
		p.keep()
	}
	if p.batch != nil || condition != (client.Condition{}) {
		p.keep()
		answered = func(ack client.Ack, err error) {
			if !errors.Is(err, client.ErrUnknownStream) || p.repeated || !p.streamLives() {
				done(ack, err)
				return
			}
			p.repeated = true // the native client knew the predecessor of the stream
			p.publishIf(condition, done)
		}
	}
	if !p.conn.enqueue(queued{publication: p, condition: condition, answered: answered, refused: done}) {
		if err := p.handOver(p.conn.storing, condition, answered); err != nil {
			done(client.Ack{}, err)
		}
	}
}

// handOver gives the message or its batch to the native client, which calls answered unless there is an error.
func (p *publication) handOver(ctx context.Context, condition client.Condition, answered func(client.Ack, error)) error {
	switch {
	case p.batch != nil:
		return p.publisher.PublishAllAsync(ctx, p.batch.messages, condition, answered)
	case condition == (client.Condition{}):
		return p.publisher.PublishAsync(ctx, p.Message, answered)
	}
	return p.publisher.PublishIf(ctx, p.Message, condition, answered)
}

// streamLives reports whether the stream for which the message was meant still has its name.
func (p *publication) streamLives() bool {
	st := p.conn.server.Catalog.State().Stream(p.target.stream.Name)
	return st != nil && st.ID == p.target.stream.ID
}

// answer tells the client what has become of the message.
func (p *publication) answer(ack client.Ack, err error) {
	defer p.hold.Release()
	p.conn.transit.Add(-p.size)
	p.target.backlog.bytes.Add(-p.size)
	for _, release := range p.admitted {
		release()
	}
	if p.batch != nil {
		ack, err = p.batch.outcome(ack, err)
	}
	if has, failed := jsapi.FailedCondition(err); failed {
		err = jsapi.WrongLast(has)
	}
	if ack.Duplicate && err == nil {
		p.notStored(p.kept)
	}
	switch {
	case err != nil:
		p.refuse(err)
	case p.reply != "":
		b := append(make([]byte, 0, len(p.target.ack)+40), p.target.ack...)
		b = strconv.AppendUint(b, messages.Sequence(ack.Offset), 10)
		if ack.Duplicate {
			b = append(b, `,"duplicate":true`...)
		} else if p.batch != nil {
			b = p.batch.appendAck(b)
		}
		p.conn.send(p.reply, nil, append(b, '}'))
	}
	if p.conn.waiting.Add(-1) == 0 {
		signal(p.conn.stored)
	}
}

// notStored refunds a message that the stream does not store. With pass, plain subscribers get it, and its bytes must
// still be valid.
func (p *publication) notStored(pass bool) {
	if pass && !p.passed {
		p.delivered = p.conn.server.router.deliver(&message{
			subject: []byte(p.Subject),
			head:    p.head,
			data:    p.Value,
			hold:    p.hold,
		})
	}
	p.conn.refund(1, p.charged, p.delivered)
	if p.batch != nil {
		p.conn.batches.dropped(p.batch)
	}
}

// refuse tells the client that the message is not stored. A client that waits for no answer learns nothing, as with
// NATS, unless NATS would have stored the message.
func (p *publication) refuse(err error) {
	e := p.conn.server.apiErrorOf(err, 10077)
	if p.conn.skipsAnswer(e) {
		return
	}
	p.conn.countRefusalOf("Publish to stream "+p.target.stream.Name,
		wire.About{Stream: p.target.stream.Name, Subject: p.Subject}, err)
	_, isAPIError := errors.AsType[*jsapi.Error](err)
	if !errors.Is(err, client.ErrUnknownOutcome) {
		p.notStored(isAPIError) // such an error comes while store runs, or after keep
	}
	if p.reply == "" {
		if !isAPIError || err == p.target.refuse || jsapi.RefusesHeader(e) {
			p.conn.sayViolation("Publish", p.Subject, e)
		}
		return
	}
	p.conn.send(p.reply, nil, jsapi.NotStored(p.target.config.Name, e))
}

// publisher returns the native client that publishes for this connection. The caller counts in waiting or in calls.
func (c *conn) publisher() (*inside.Client, error) {
	c.publisherMu.Lock()
	defer c.publisherMu.Unlock()
	if c.nativeClient == nil {
		ctx, cancel := c.server.requestContext()
		defer cancel()
		p, err := c.server.publishers.Acquire(ctx, c.identity, inside.Requests)
		if err != nil {
			return nil, err
		}
		c.nativeClient = p
	}
	return c.nativeClient, nil
}

// releaseIdlePublisher gives the native client back to its pool, which ends it if it stays unused. The next message may
// get another client. It cannot overtake an earlier one, because none is in flight.
func (c *conn) releaseIdlePublisher() {
	if !c.publisherMu.TryLock() { // the native client may be connecting
		return
	}
	defer c.publisherMu.Unlock()
	if c.waiting.Load() == 0 && len(c.calls) == 0 {
		c.releasePublisherLocked()
	}
}

func (c *conn) releasePublisherLocked() {
	if c.nativeClient != nil {
		c.nativeClient.Release()
		c.nativeClient = nil
	}
}
