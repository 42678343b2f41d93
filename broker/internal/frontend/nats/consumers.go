package nats

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/consume/external"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/ledger"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/messages"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	"github.com/tidewire/tidewire/broker/internal/replica/subjectindex"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/interop/importnames"
	"github.com/tidewire/tidewire/proto/wire"
)

// describe returns the consumer's current state, as CONSUMER.INFO reports it.
func (k *consumer) describe() (*jsapi.ConsumerInfo, error) {
	err := k.coverFor(k.settings.Load().Config)
	if err != nil {
		return nil, err
	}
	var info *jsapi.ConsumerInfo
	nodes := k.stream.server.replicasOf(k.stream.log.Stream())
	ok := k.mailbox.ask(func() {
		err = k.stream.held.LookFrom(k.needs(k.config), nil)
		k.dropGonePulls()
		info = jsapi.NewConsumerInfo(k.stream.name, k.settings.Load(), *nodes, time.Now())
		k.ledger.Describe(info)
		k.checkHalted()
		info.Waiting = len(k.waiting)
		info.PushBound = k.config.DeliverTo != "" && k.listens()
		info.Halted = k.push.halted
	})
	if !ok {
		return nil, k.errEnded()
	}
	if err != nil {
		return nil, err
	}
	return info, nil
}

// streamNamed opens a stream that exists.
func (s *Server) streamNamed(name string) (*stream, error) {
	st := s.named(name)
	if st == nil {
		return nil, jsapi.ErrNoStream
	}
	return s.openStream(st)
}

func (s *stream) running(name string) *consumer {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.consumers[name]
}

func (s *stream) allRunning() []*consumer {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.consumers))
}

// consumer returns a consumer that runs. It starts a stored one that does not.
func (s *stream) consumer(name string) (*consumer, error) {
	if k := s.running(name); k != nil {
		return k, nil
	}
	if from := s.needs(name); from != streamrules.End { // before the lock, which other consumers need
		if err := s.held.Cover(from); err != nil {
			return nil, err
		}
	}
	s.making.Lock()
	defer s.making.Unlock()
	if k := s.running(name); k != nil {
		return k, nil
	}
	if s.log.Stream().FromBackup() {
		return nil, jsapi.ErrRestoring
	}
	cs := s.kept()
	state := cs.state(name)
	known := cs.settings(name, state)
	if err := s.log.Stream().RefusesConsumers(); err != nil && state != nil { // those in memory only read
		return nil, err
	}
	if state != nil && known == nil { // an earlier leader may have told the catalog a moment ago
		if s.awaitSettings(s.server.ctx) != nil {
			return nil, jsapi.ErrMoved
		}
		known = cs.settings(name, state)
	}
	if known == nil {
		return nil, jsapi.ErrNoConsumer
	}
	const keep = false // the settings are stored already
	return s.start(nil, known, state, keep, nil)
}

// resume starts those stored consumers of a stream from which no client pulls. After a restart or an election, no
// request would start them.
func (s *Server) resume(st *catalog.Stream) {
	if _, here := s.replicas.LeaderOf(st.ID); !here {
		return
	}
	log, err := s.logOf(st.ID, 0)
	if err != nil {
		return
	}
	for _, name := range s.storedIn(log).selfStarting() {
		s.withConsumer(jsapi.NameOf(st), name, s.resuming, 0, func(_ *consumer, err error) {
			if err != nil {
				s.log.Debug("a stored consumer does not start", zap.String("stream", st.Name),
					zap.String("consumer", name), zap.Error(err))
			}
		})
	}
}

// ConsumerChanged tells the server that an operator has changed the stored state of the named consumer, or of all
// consumers if name is "". A running consumer ends, and the next request starts it again from the new state.
func (s *Server) ConsumerChanged(stream uint64, name string) {
	s.mu.Lock()
	opened := s.streams[stream]
	s.mu.Unlock()
	if opened == nil {
		return
	}
	opened.making.Lock() // one that is just starting may have the state from before
	all := opened.allRunning()
	opened.making.Unlock()
	for _, k := range all {
		if k.id.Load() != 0 && (name == "" || importnames.ConsumerName(opened.log.Stream().Name, k.name) == name) {
			k.mailbox.do(func() { k.ended = true })
			<-k.stopped
		}
	}
	_ = opened.held.ConsumersChange(streamrules.End) // after an error, the stream's periodic upkeep tries again
}

// notifyPurge tells the running consumers of a purge that the index already reflects.
func (s *stream) notifyPurge(filter string) {
	for _, k := range s.allRunning() {
		k.mailbox.do(func() { k.ledger.Purged(filter) })
	}
}

// start runs a consumer, which continues from state. If state is nil, the consumer is new, and begins at position unless
// that is nil too. With keep, start first stores the settings in the cluster. creator is nil if the consumer exists.
func (s *stream) start(creator *conn, known *jsapi.Kept, state *external.Kept, keep bool,
	position *uint64) (_ *consumer, err error) {
	k := newConsumer(s, known)
	timed := uint64(0)
	var from uint64
	if state == nil {
		from, err = s.messages().CoverStart(k.config, position)
	} else {
		from = s.held.Needs(ledger.Needs(state), k.config.AllFilters())
	}
	if err == nil && state == nil {
		timed, err = s.messages().StartOffset(k.config)
	}
	if err == nil && creator != nil { // its other consumers keep room to deliver
		k.ownAccounts(creator.identity.Name)
		err = k.state.TakeShare(k.baseBytes)
	} else if err == nil {
		err = k.state.Take(k.baseBytes)
	}
	if err == nil {
		err = s.messages().LookAtStart(k.config, state == nil, from, func(x *subjectindex.Index) {
			k.pace.Replayed = x.Next
			if state == nil {
				k.ledger.BeginLocked(x, timed, x.Kept())
			} else {
				k.id.Store(state.ID)
				k.ledger.RestoreLocked(x, state)
			}
		})
	}
	if err == nil && state == nil && position != nil {
		k.ledger.Reset(*position)
	}
	if err == nil && keep {
		err = k.keep(known)
	}
	k.push.awaitsCreateAnswer = state == nil
	if err != nil {
		k.ledger.Close()
		k.state.Close()
		return nil, err
	}
	s.mu.Lock()
	s.consumers[k.name] = k
	s.mu.Unlock()
	if k.config.DeliverTo != "" {
		s.server.mu.Lock()
		s.server.pushing[k] = struct{}{}
		s.server.mu.Unlock()
	}
	s.server.done.Go(k.run)
	return k, nil
}

// keep stores the consumer in the cluster with these settings. Once the consumer's goroutine runs, only it may call keep.
func (k *consumer) keep(known *jsapi.Kept) error {
	id, err := k.stream.kept().storeSettings(known, k.id.Load(), k.ledger.From())
	if err == nil && k.id.Swap(id) == 0 {
		k.ledger.BeginSaving()
		k.storeNow() // if this fails, it tries again
	}
	return err
}

func (q *call) createConsumer() (any, error) {
	var r jsapi.ConsumerRequest
	if err := q.decode(&r); err != nil {
		return nil, err
	}
	name, rest, _ := strings.Cut(strings.Join(q.args, "."), ".")
	q.args = []string{name}
	st, err := q.describableStream()
	if err != nil {
		return nil, err
	}
	c, err := r.Parse(rest, q.function.args > 1, jsapi.ConfigOf(st))
	if err == nil {
		err = scope.Authorize(q.may, c.Name, nil, c.Scope(st))
	}
	if err != nil {
		return nil, err
	}
	if r.Position != nil && st.Mirror == nil {
		return nil, jsapi.Refuse(400, 10003, "stream %s is no mirror: leave out tidewire_position", name)
	}
	if other := q.server.Catalog.State().StreamOf(c.DeliverTo); other != nil && protocol.Stored([]byte(c.DeliverTo)) {
		return nil, jsapi.Refuse(400, 10081,
			"stream %s captures the deliver subject, and Tidewire does not store what a consumer delivers: choose another subject",
			other.Name)
	}
	s, err := q.server.openStream(st)
	if err != nil {
		return nil, err
	}
	maker := q.server.guard.AsCreator(q.who())
	if err := s.prepare(c, r.Position); err != nil {
		return nil, err
	}
	s.creating.Lock()
	defer s.creating.Unlock()
	k, err := s.consumer(c.Name)
	if err == nil {
		err = q.update(k, &r, k.settings.Load().MadeBy(maker, c))
	} else if err == jsapi.ErrNoConsumer {
		if err = r.Allows(nil, c); err == nil {
			k, err = q.make(s, jsapi.Kept{Created: time.Now().UTC()}.MadeBy(maker, c), r.Position)
		}
	}
	if err != nil {
		return nil, err
	}
	q.after = func() { k.mailbox.do(func() { k.push.awaitsCreateAnswer = false }) }
	return k.describe()
}

// maxConsumers is how many consumers a stream has at most.
const maxConsumers = 10_000

// make makes a consumer. If the partition has a queue with its name, such as one that was half made, it takes that over
// if the client may use it.
func (q *call) make(s *stream, known *jsapi.Kept, position *uint64) (*consumer, error) {
	s.making.Lock()
	defer s.making.Unlock()
	has := len(s.names())
	most := s.config().MaxConsumers
	if has >= maxConsumers || (most > 0 && has >= most) {
		return nil, jsapi.Refuse(400, 10026, "maximum consumers limit reached")
	}
	keep, err := s.kept().mustStore(known.Config, s.config())
	if err == nil {
		err = s.held.ConsumersChange(streamrules.End)
	}
	if err != nil {
		return nil, err
	}
	name := known.Config.Name
	if keep { // before the claim, as native clients do it
		made, err := q.reserveConsumer(importnames.ConsumerName(s.log.Stream().Name, name))
		if err != nil {
			return nil, err
		}
		defer made()
	}
	defer s.kept().claim(name)()
	state := s.kept().state(name)
	if !keep || state == nil {
		return q.startCounted(s, known, keep, position)
	}
	if err := scope.Authorize(q.may, name, state.Scope, nil); err != nil {
		return nil, err
	}
	if state.Kind != wire.KindQueue {
		return nil, errNameInUse
	}
	k, err := s.start(q.conn, known, state, keep, position)
	q.asCaller().Acted(auth.ChangeConsumer, s.log.Stream().Name,
		fmt.Sprintf("consumer %q takes over the queue of its name, with the filters %q", name,
			known.Config.AllFilters()), err)
	return k, err
}

var errNameInUse = jsapi.Refuse(400, 10013, "consumer name already in use")

// update gives a consumer the settings of a request.
func (q *call) update(k *consumer, r *jsapi.ConsumerRequest, next *jsapi.Kept) error {
	has := k.settings.Load()
	c := next.Config
	if err := q.mayConsume(k); err != nil {
		return err
	}
	if err := r.Allows(has.Config, c); err != nil || jsapi.SameJSON(has, next) {
		return err
	}
	if to := has.Config.DeliverTo; to != c.DeliverTo && q.server.router.listens(&message{subject: []byte(to)}) {
		return errNameInUse
	}
	return q.auditChange(k, fmt.Sprintf("consumer %q gets other settings, with the filters %q", k.name, c.AllFilters()),
		k.reconfigure(next))
}

// auditChange writes the change of a stored consumer to the audit log, and returns its error.
func (q *call) auditChange(k *consumer, what string, err error) error {
	if k.id.Load() != 0 {
		q.asCaller().Acted(auth.ChangeConsumer, k.stream.log.Stream().Name, what, err)
	}
	return err
}

// change has the consumer's goroutine call f. It first lets the stream settle its retention, so that records which the
// stream has dropped do not come back after the change.
func (k *consumer) change(f func() error) error {
	err := k.stream.held.ConsumersChange(streamrules.End)
	if err == nil {
		ran := k.mailbox.ask(func() {
			err = external.ErrMoved
			if !k.ended {
				err = f()
			}
		})
		if !ran {
			return k.errEnded()
		}
	}
	if errors.Is(err, external.ErrMoved) {
		return k.errEnded()
	}
	return err
}

// reconfigure changes the settings of a consumer. The caller holds creating.
func (k *consumer) reconfigure(next *jsapi.Kept) error {
	keep, err := k.stream.kept().mustStore(next.Config, k.stream.config())
	if err != nil {
		return err
	}
	return k.change(func() error {
		if !slices.Equal(k.config.AllFilters(), next.Config.AllFilters()) {
			if err := k.stream.held.Cover(k.needs(next.Config)); err != nil { // the stream may have changed since prepare
				return err
			}
		}
		defer k.stream.kept().claim(k.name)()
		// It was only in memory, and another front end has its name.
		if keep && k.id.Load() == 0 && k.stream.kept().state(k.name) != nil {
			return errNameInUse
		}
		err := k.state.Take(configSize(next.Config) - configSize(k.config))
		if err == nil && (keep || k.id.Load() != 0) {
			err = k.keep(next)
		}
		if err == nil {
			k.configure(next)
			k.waiting = slices.DeleteFunc(k.waiting, k.endIfDenied)
		}
		return err
	})
}

// named returns the consumer that a request names. It does not authorize its use.
func (q *call) named() (*consumer, error) {
	st, err := q.describableStream()
	if err != nil {
		return nil, err
	}
	s, err := q.server.openStream(st)
	if err != nil {
		return nil, err
	}
	return s.consumer(q.args[1])
}

// withLockedConsumer wraps a handler that changes a consumer. The wrapper finds the consumer that the request names, and
// checks the client's permission. It holds stream.creating meanwhile, so that the consumer's settings cannot change.
func withLockedConsumer(serve func(*call, *consumer) (any, error)) func(*call) (any, error) {
	return func(q *call) (any, error) {
		k, err := q.named()
		if err != nil {
			return nil, err
		}
		k.stream.creating.Lock()
		defer k.stream.creating.Unlock()
		if err := q.mayConsume(k); err != nil {
			return nil, err
		}
		return serve(q, k)
	}
}

func (q *call) consumerInfo() (any, error) {
	k, err := q.named()
	if err == nil {
		err = q.mayLookAt(k)
	}
	if err != nil {
		return nil, err
	}
	return k.describe()
}

func (q *call) pauseConsumer(k *consumer) (any, error) {
	var r jsapi.Pause
	if err := q.decode(&r); err != nil {
		return nil, err
	}
	err := q.auditChange(k, fmt.Sprintf("pause consumer %q until %s", k.name, r.Until.UTC().Format(time.RFC3339)),
		k.pause(r.Until))
	return k.settings.Load().Config.Pause(time.Now()), err
}

// pause pauses the consumer until a time. The zero time resumes it. The caller holds creating.
func (k *consumer) pause(until time.Time) error {
	next := *k.settings.Load()
	next.Config = next.Config.PausedUntil(until)
	return k.reconfigure(&next)
}

// PauseConsumer does for an operator what CONSUMER.PAUSE does. stream is a name in the catalog. This node must lead it.
func (s *Server) PauseConsumer(stream, name string, until time.Time) error {
	if !s.started.Load() {
		return &wire.Error{
			Code:    wire.CodeUnsupported,
			Message: "it is a NATS consumer, and its leader serves no NATS clients",
		}
	}
	if st := s.Catalog.State().Stream(stream); st != nil {
		stream = jsapi.NameOf(st)
	}
	opened, err := s.streamNamed(stream)
	if err != nil {
		return err
	}
	k, err := opened.consumer(name)
	if err != nil {
		return err
	}
	opened.creating.Lock()
	defer opened.creating.Unlock()
	return k.pause(until)
}

func (q *call) resetConsumer(k *consumer) (any, error) {
	var r struct {
		Seq uint64 `json:"seq"`
	}
	if err := q.decode(&r); err != nil {
		return nil, err
	}
	c := k.settings.Load().Config
	timed, err := k.stream.messages().StartOffset(c)
	if err = cmp.Or(err, c.MayReset(r.Seq, timed)); err != nil {
		return nil, err
	}
	if err := k.coverReset(r.Seq); err != nil {
		return nil, err
	}
	err = k.change(func() error {
		r.Seq = cmp.Or(r.Seq, messages.Sequence(k.ledger.Floor()))
		return k.reset(r.Seq - 1)
	})
	if err := q.auditChange(k, fmt.Sprintf("move consumer %q to sequence %d", k.name, r.Seq), err); err != nil {
		return nil, err
	}
	info, err := k.describe()
	return jsapi.Reset{ConsumerInfo: info, Seq: r.Seq}, err
}

// reset has the consumer forget its deliveries, and continue at an offset.
func (k *consumer) reset(offset uint64) error {
	if err := k.stream.held.Cover(offset); err != nil { // the floor may have moved since coverReset
		return err
	}
	if !k.storeNow() || len(k.advisories) > 0 { // the acks and the dead letters from before count
		return external.ErrMoved
	}
	if id := k.id.Load(); id != 0 {
		id, err := k.stream.kept().restart(k.name, id, k.ledger.NotDeleted(offset))
		if err != nil {
			return err
		}
		k.id.Store(id)
	}
	k.ledger.Reset(offset)
	k.ahead = nil
	return nil
}

func (q *call) deleteConsumer(k *consumer) (any, error) {
	return jsapi.Success{Success: true}, q.auditChange(k, fmt.Sprintf("remove consumer %q", k.name), k.remove())
}

// remove ends a consumer for good. The caller holds creating.
func (k *consumer) remove() error {
	s := k.stream
	s.making.Lock()
	defer s.making.Unlock()
	if k.removed.Load() {
		return nil
	}
	if s.running(k.name) != k { // another one may have its name by now
		return k.errEnded()
	}
	if k.id.Load() != 0 {
		k.mailbox.ask(func() { k.storeNow() }) // a work queue drops what was acknowledged
		if err := s.kept().remove(k.name); err != nil {
			return err
		}
	}
	k.removed.Store(true)
	k.mailbox.do(func() { k.ended = true })
	<-k.stopped // a request after this one finds no consumer
	return s.held.ConsumersChange(streamrules.End)
}

// names returns the consumers of a stream, in order.
func (s *stream) names() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Compact(slices.Sorted(slices.Values(slices.AppendSeq(s.kept().names(), maps.Keys(s.consumers)))))
}

// countConsumers returns how many consumers the cluster remembers of a stream. If its leader does not
// answer, it counts those in the catalog.
func (s *Server) countConsumers(ctx context.Context, st *catalog.Stream) int {
	if p, err := s.replicas.FindLed(st.ID, 0); err == nil { // account info asks for every stream, so this must be cheap
		return len(consume.Of(p).Notes())
	}
	if n, err := consume.CountNATS(ctx, s.replicas, st); err == nil {
		return n
	}
	return len(jsapi.KeptConsumers(st))
}

// consumers returns the names of the consumers that a request asks for.
func (q *call) consumers(limit int) (s *stream, names []string, place jsapi.Page, err error) {
	var r jsapi.ListRequest
	if err := q.decode(&r); err != nil {
		return nil, nil, place, err
	}
	st, err := q.describableStream()
	if err != nil {
		return nil, nil, place, err
	}
	if s, err = q.server.openStream(st); err != nil {
		return nil, nil, place, err
	}
	names, place = jsapi.Paged(s.names(), r.Offset, limit)
	return s, names, place, nil
}

func (q *call) nameConsumers() (any, error) {
	_, names, place, err := q.consumers(namesPage)
	return jsapi.ConsumerNames{Page: place, Consumers: names}, err
}

func (q *call) listConsumers() (any, error) {
	s, names, place, err := q.consumers(infosPage)
	if err != nil {
		return nil, err
	}
	infos := []*jsapi.ConsumerInfo{}
	for _, name := range names {
		k, err := s.consumer(name)
		var info *jsapi.ConsumerInfo
		if err == nil && q.mayLookAt(k) == nil { // otherwise it was just removed, or it is for others
			info, err = k.describe()
		}
		if errors.Is(err, jsapi.ErrMoved) {
			return nil, err
		}
		if info != nil {
			infos = append(infos, info)
		}
	}
	return jsapi.ConsumerList{Page: place, Consumers: infos}, nil
}
