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
	publisherMu     sync.Mutex     // guards nativeClient
	nativeClient    *inside.Client // nil while the connection does not need it
	queues          waitQueues     // messages that wait for a rate-limited stream
	batches         batchCollector // atomic batches that wait for their commit
	upload          large.Upload   // the large message that is arriving, if any
	sharedPublisher shared.Publisher
	publishCtx      context.Context // the server's context, with sharedPublisher attached
}

func (p *publishing) init(s *Server) {
	p.sharedPublisher.HasRoom = s.Memory.Transit.HasRoomToWait
	p.sharedPublisher.Patience = leaderTimeout
	p.publishCtx = shared.WithPublisher(s.ctx, &p.sharedPublisher)
}

// lastAnswersTimeout is how long a connection that has ended keeps its native client for messages that are not stored yet.
const lastAnswersTimeout = 5 * time.Second

// targetCache remembers which streams store the subjects to which a client publishes. It is valid for one version of the
// catalog.
type targetCache struct {
	catalog   *catalog.State
	known     map[string]*target // by subject; nil: no stream stores the subject
	bytes     int64              // memory of known
	forwarded map[uint64]bool    // by ID: streams whose messages all go over a link; see forwardIfRemote
}

// target is a stream to which a client publishes.
type target struct {
	stream   *catalog.Stream
	config   *jsapi.StreamConfig
	backlog  *backlog
	refusal  error  // why NATS clients cannot publish to it; nil: they can
	ackStart []byte // the beginning of each answer
}

// deliversBeforeStoring reports whether subscribers get a message before it is stored. A stream with no_ack sends no
// answers, so a message with a reply subject is a request to the subscribers.
func (t *target) deliversBeforeStoring(o *protocol.Operation) bool {
	return t.config.NoAck && len(o.Reply) > 0
}

// maxCachedTargets is how many subjects a connection remembers.
const maxCachedTargets = 1024

// target returns the stream that stores a subject, or nil.
func (c *conn) target(subject []byte) *target {
	if !protocol.MayBeStored(subject) {
		return nil
	}
	if now := c.server.Catalog.State(); c.targets.catalog != now || len(c.targets.known) >= maxCachedTargets {
		c.targets.catalog = now
		maps.DeleteFunc(c.targets.forwarded, func(id uint64, _ bool) bool { return now.Streams[id] == nil })
		c.forgetTargets()
	}
	t, known := c.targets.known[string(subject)]
	if known {
		return t
	}
	if st := c.targets.catalog.StreamOf(string(subject)); st != nil {
		t = &target{
			stream:   st,
			config:   jsapi.ConfigOf(st),
			refusal:  jsapi.CheckPublishable(st),
			ackStart: jsapi.AckStart(jsapi.NameOf(st)),
		}
		t.backlog = c.server.backlogOf(st.ID)
		c.client.Note(roster.Use{Kind: roster.Publish, Stream: st.Name})
	} else {
		c.noteSubject(roster.Publish, string(subject))
	}
	size := int64(targetBytes + len(subject))
	if !c.spare.TakeSpare(size) {
		// There is no memory for a larger cache. The cache starts again with this subject, which is always kept.
		c.forgetTargets()
		c.spare.Add(size)
	}
	c.targets.bytes += size
	c.targets.known[string(subject)] = t
	return t
}

func (c *conn) forgetTargets() {
	c.spare.Add(-c.targets.bytes)
	c.targets.known = make(map[string]*target)
	c.targets.bytes = 0
}

// publication is a message on its way to a stream. conn.store creates it and checks the message, publish chooses how to
// enforce its Nats-Expected-* headers, the native client inside the node stores it, and answer or refuse tells the
// client.
//
// Plain subscribers get a stored message from the log (tails.go), and a refused one from notStored.
type publication struct {
	client.Message
	conn            *conn
	target          *target
	reply           string
	head            []byte // the headers as the client has sent them
	skipSubscribers bool   // notStored must not deliver it: subscribers have it already, or it is part of a batch
	delivered       bool   // subscribers have got it, so it counts for the publish rates even if it is not stored
	chargedBytes    int    // to the client's quotas
	publisher       *inside.Client
	stream          *stream      // nil unless the checks need the stream's log
	batch           *atomicBatch // the batch that the message commits and stands for; nil: it is a single message
	admitted        []func()     // for each message, releases the room that admit has reserved within the stream's limits
	size            int64        // the bytes that it counts in conn.transit and in the backlog
	retried         bool         // it was published again, because the native client knew only a deleted stream of that name
	ownsBytes       bool         // the bytes of Message stay valid after store returns
	hold            *large.Hold  // of a large message, whose bytes stay valid; it covers the copy in the native client
}

// store publishes a message to a stream, and answers when it is on disk on a majority of the replicas. It keeps the
// order of the client's messages.
func (c *conn) store(t *target, o *protocol.Operation) {
	// The client may subscribe to its own message, so the stream's leader must know of the client's subscriptions first.
	if c.routesLagForStreams {
		c.awaitRoutes()
	}
	p := &publication{
		Subject:      string(o.Subject),
		Value:        o.Data,
		Compress:     t.config.Compression == "s2",
		conn:         c,
		target:       t,
		reply:        string(o.Reply),
		head:         o.Head,
		chargedBytes: chargedBytes(o),
		hold:         c.upload.Hold(),
	}
	p.ownsBytes = p.hold != nil
	e, err := p.read(o)
	// The message is charged even after an error, because p.refuse refunds the charge.
	chargeErr := c.charge(quota.Store, o)
	err = cmp.Or(err, chargeErr, c.pacer.Meter.Load().MayStore())
	if t.deliversBeforeStoring(o) {
		// The subscribers answer this request, so the stream sends no answer. The header keeps the tail from delivering
		// the message a second time.
		p.reply = ""
		p.skipSubscribers = true
		p.Headers = append(p.Headers, client.Header{Name: importnames.PassedHeader})
		p.delivered = true
	}
	if err == nil && c.server.cutOff.Load() {
		// A partitioned node cannot reach a leader on another node, so it refuses at once.
		if _, here := c.server.replicas.LeaderOf(t.stream.ID); !here {
			err = jsapi.ErrCutOff
		}
	}
	batched := inBatch(p.Headers)
	if batched && !t.config.AllowAtomic {
		batched = false
		err = jsapi.Refuse(400, 10174, "atomic publish is disabled")
	}
	p.skipSubscribers = p.skipSubscribers || batched
	if err != nil && !batched {
		// An error in a batch goes to batches.add below instead, and the client gets it at the commit.
		p.refuse(err)
		return
	}
	// Only the leader can compare expectations with the log, refuse messages at the stream's limits, or collect a batch.
	needsLeader := e.NeedsLog() || t.config.RefusesNew() || batched
	// Once a message to the stream was forwarded, all later ones are too. On the other path they could overtake it.
	if needsLeader || c.targets.forwarded[t.stream.ID] {
		switch forwarded, err := c.forwardIfRemote(t, o); {
		case forwarded:
			return
		case err != nil:
			p.refuse(err)
			return
		}
	}
	if !batched {
		p.size = int64(publicationBytes + len(o.Reply) + headerBytes*len(p.Headers))
		if p.hold == nil {
			// The bytes count twice, because the native client makes a copy. A large message has its hold instead.
			p.size += int64(2 * (len(o.Subject) + len(o.Head) + len(o.Data)))
		}
		err = c.takeTransit(t, p.size)
	} else {
		p.batch, err = c.batches.add(t.stream.ID, p.Message, p.chargedBytes, e, err, time.Now())
		if p.batch != nil {
			// The message commits the batch. From here on, p stands for all messages of the batch.
			p.size = p.batch.held
			p.ID = ""
			t.backlog.bytes.Add(p.size)
		} else if err == nil {
			// The batch is still open. An empty answer tells the client that this message was accepted.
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
	// A compacted partition can itself check an expectation about the message's own subject. Other expectations about
	// earlier messages are compared with the log, once the client's earlier messages are in it.
	onlyOwnSubject := e.SubjectLast != nil && e.Subject == p.Subject && e.Last == nil && e.LastID == nil
	partitionChecks := p.batch == nil && t.stream.KeepLatest > 0 && onlyOwnSubject
	needsLogCheck := !partitionChecks && slices.ContainsFunc(expected, jsapi.Expectations.NeedsLog)
	if needsLogCheck {
		c.awaitStored(checkTimeout)
	}
	c.unanswered.Add(1)
	if err == nil {
		p.publisher, err = c.publisher()
	}
	switch {
	case err != nil:
		// admit or another step above has failed. answer releases what was reserved.
		p.answer(client.Ack{}, err)
	case partitionChecks:
		p.publishIfNewest(p.stream, *e.SubjectLast)
	case needsLogCheck:
		p.publishChecked(p.stream, expected)
	case len(expected) > 0 && expected[0].Last != nil:
		// The expected last sequence is the offset that the message must get, because a sequence is the offset plus 1.
		p.publishIf(client.AtOffset(*expected[0].Last), p.answer)
	default:
		p.publishIf(client.Condition{}, p.answer)
	}
}

// forwardIfRemote forwards a message if another node leads its stream. Later messages to the stream take the same way, so
// that they stay in order.
func (c *conn) forwardIfRemote(t *target, o *protocol.Operation) (forwarded bool, err error) {
	if _, here := c.server.replicas.LeaderOf(t.stream.ID); !here {
		// The client's earlier messages went through the native client. The forwarded one must not overtake them.
		c.awaitStored(leaderTimeout)
	}
	forwarded, err = c.forwardToLeader(t.config.Name, o)
	if forwarded {
		if c.targets.forwarded == nil {
			c.targets.forwarded = make(map[uint64]bool)
		}
		c.targets.forwarded[t.stream.ID] = true
	}
	return forwarded, err
}

// awaitStored waits until the client's messages to streams are answered, but not longer than timeout.
// Only the reading goroutine calls it.
func (c *conn) awaitStored(timeout time.Duration) {
	if c.unanswered.Load() == 0 {
		return
	}
	for expired := time.After(timeout); c.unanswered.Load() > 0; {
		select {
		case <-c.allAnswered:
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
	if t.refusal != nil {
		return e, t.refusal
	}
	e, err = t.config.ReadMessage(o, &p.Message, p.mayRollUp)
	if err == nil && e.Subject != p.Subject { // a failed expectation would reveal the last sequence of that other subject
		err = p.conn.may(auth.Read, "", jsapi.SubjectsToAuthorize(t.stream, e.Subject)...)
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

// copyBytes copies the bytes of the message, so that it can be published again after store has returned.
func (p *publication) copyBytes() {
	if p.ownsBytes {
		return
	}
	p.ownsBytes = true
	p.Value = bytes.Clone(p.Value)
	p.head = bytes.Clone(p.head)
	for i := range p.Headers {
		p.Headers[i].Value = bytes.Clone(p.Headers[i].Value)
	}
}

// publishIf publishes the message and calls done once. The zero condition always holds.
func (p *publication) publishIf(condition client.Condition, done func(client.Ack, error)) {
	answered := done
	// If the message turns out to be a duplicate, subscribers still get it, so its bytes must last until the answer.
	if p.ID != "" && p.conn.server.router.hasSubscriber(&message{subject: []byte(p.Subject)}) {
		p.copyBytes()
	}
	if p.batch != nil || condition != (client.Condition{}) {
		p.copyBytes()
		answered = func(ack client.Ack, err error) {
			if !errors.Is(err, client.ErrUnknownStream) || p.retried || !p.streamStillExists() {
				done(ack, err)
				return
			}
			// The stream exists, so the native client must have cached a deleted stream with the same name. The message
			// gets one more try.
			p.retried = true
			p.publishIf(condition, done)
		}
	}
	if !p.conn.enqueue(queued{publication: p, condition: condition, answered: answered, refused: done}) {
		if err := p.handOver(p.conn.publishCtx, condition, answered); err != nil {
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

// streamStillExists reports whether the stream for which the message was meant still has its name.
func (p *publication) streamStillExists() bool {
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
	if lastSequence, failed := jsapi.FailedCondition(err); failed {
		err = jsapi.WrongLast(lastSequence)
	}
	if ack.Duplicate && err == nil {
		p.notStored(p.ownsBytes) // publishIf has copied the bytes if there are subscribers
	}
	switch {
	case err != nil:
		p.refuse(err)
	case p.reply != "":
		b := append(make([]byte, 0, len(p.target.ackStart)+40), p.target.ackStart...)
		b = strconv.AppendUint(b, messages.Sequence(ack.Offset), 10)
		if ack.Duplicate {
			b = append(b, `,"duplicate":true`...)
		} else if p.batch != nil {
			b = p.batch.appendAck(b)
		}
		p.conn.send(p.reply, nil, append(b, '}'))
	}
	if p.conn.unanswered.Add(-1) == 0 {
		signal(p.conn.allAnswered)
	}
}

// notStored refunds a message that the stream does not store. If toSubscribers is true, plain subscribers get it, and
// its bytes must still be valid.
func (p *publication) notStored(toSubscribers bool) {
	if toSubscribers && !p.skipSubscribers {
		p.delivered = p.conn.server.router.deliver(&message{
			subject: []byte(p.Subject),
			head:    p.head,
			data:    p.Value,
			hold:    p.hold,
		})
	}
	p.conn.refund(1, p.chargedBytes, p.delivered)
	if p.batch != nil {
		p.conn.batches.dropped(p.batch)
	}
}

// refuse tells the client that the message is not stored. Without a reply subject, the client learns nothing, as with
// nats-server. But if nats-server would have stored the message, the client gets an -ERR line.
func (p *publication) refuse(err error) {
	const storeFailed = 10077 // the err_code of nats-server
	e := p.conn.server.apiErrorOf(err, storeFailed)
	if p.conn.skipsAnswer(e) {
		return
	}
	p.conn.countRefusalOf("Publish to stream "+p.target.stream.Name,
		wire.About{Stream: p.target.stream.Name, Subject: p.Subject}, err)
	_, isAPIError := errors.AsType[*jsapi.Error](err)
	// A message with an unknown outcome may be stored. It keeps its charge, and subscribers may get it from the log.
	if !errors.Is(err, client.ErrUnknownOutcome) {
		p.notStored(isAPIError) // an API error comes while the bytes are valid: within store, or after copyBytes
	}
	if p.reply == "" {
		if !isAPIError || err == p.target.refusal || jsapi.RefusesHeader(e) {
			p.conn.sayViolation("Publish", p.Subject, e)
		}
		return
	}
	p.conn.send(p.reply, nil, jsapi.NotStored(p.target.config.Name, e))
}

// publisher returns the native client that publishes for this connection. The caller must be counted in c.unanswered or
// c.calls, which keeps releaseIdlePublisher from taking the client away.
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
	if !c.publisherMu.TryLock() {
		// publisher holds the lock while the native client connects, and this caller must not wait for that.
		return
	}
	defer c.publisherMu.Unlock()
	if c.unanswered.Load() == 0 && len(c.calls) == 0 {
		c.releasePublisherLocked()
	}
}

func (c *conn) releasePublisherLocked() {
	if c.nativeClient != nil {
		c.nativeClient.Release()
		c.nativeClient = nil
	}
}
