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
		err = k.stream.rules.LookFrom(k.indexNeededFrom(k.config), nil)
		k.dropGonePulls()
		info = jsapi.NewConsumerInfo(k.stream.name, k.settings.Load(), *nodes, time.Now())
		k.ledger.Describe(info)
		k.checkHalted()
		info.Waiting = len(k.pulls)
		info.PushBound = k.config.DeliverTo != "" && k.listens()
		info.Halted = k.push.haltReason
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
	if from := s.indexNeededFrom(name); from != streamrules.End { // this can take long, so it is done without the lock
		if err := s.rules.Cover(from); err != nil {
			return nil, err
		}
	}
	s.lifecycleMu.Lock()
	defer s.lifecycleMu.Unlock()
	if k := s.running(name); k != nil {
		return k, nil
	}
	if s.log.Stream().FromBackup() {
		return nil, jsapi.ErrRestoring
	}
	cs := s.storedConsumers()
	state := cs.state(name)
	known := cs.settings(name, state)
	// Only stored consumers are refused. Those in memory change nothing in the partition.
	if err := s.log.Stream().RefusesConsumers(); err != nil && state != nil {
		return nil, err
	}
	if state != nil && known == nil { // the settings may be in a catalog change that this node has not seen yet
		if s.awaitSettings(s.server.ctx) != nil {
			return nil, jsapi.ErrMoved
		}
		known = cs.settings(name, state)
	}
	if known == nil {
		return nil, jsapi.ErrNoConsumer
	}
	const mustStore = false // the settings are stored already
	return s.start(nil, known, state, mustStore, nil)
}

// resumeConsumers starts the stored consumers of a stream that push, expire or are paused. After a restart or an
// election, no request would start them.
func (s *Server) resumeConsumers(st *catalog.Stream) {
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
	opened.lifecycleMu.Lock() // one that is just starting may have the state from before
	all := opened.allRunning()
	opened.lifecycleMu.Unlock()
	for _, k := range all {
		if k.id.Load() != 0 && (name == "" || importnames.ConsumerName(opened.log.Stream().Name, k.name) == name) {
			k.mailbox.do(func() { k.ended = true })
			<-k.stopped
		}
	}
	_ = opened.rules.ConsumersChange(streamrules.End) // after an error, the stream's periodic upkeep tries again
}

// notifyPurge tells the running consumers of a purge that the index already reflects.
func (s *stream) notifyPurge(filter string) {
	for _, k := range s.allRunning() {
		k.mailbox.do(func() { k.ledger.Purged(filter) })
	}
}

// start runs a consumer with the given settings.
//
//   - creator is the client that creates the consumer, or nil if the consumer exists already.
//   - state is the progress that the partition has stored, or nil for a new consumer.
//   - If mustStore is true, start first stores the settings in the partition.
//   - position, if not nil, is the offset at which a new consumer begins, whatever its deliver policy says.
func (s *stream) start(creator *conn, known *jsapi.StoredConsumer, state *external.Kept, mustStore bool,
	position *uint64) (_ *consumer, err error) {
	k := newConsumer(s, known)
	isNew := state == nil
	startOffset := uint64(0) // of a new consumer's start time
	var from uint64          // the consumer needs the index from this offset on
	if isNew {
		from, err = s.messages().CoverStart(k.config, position)
	} else {
		from = s.rules.Needs(ledger.Needs(state), k.config.AllFilters())
	}
	if err == nil && isNew {
		startOffset, err = s.messages().StartOffset(k.config)
	}
	if err == nil && creator != nil { // TakeShare leaves room for the deliveries of the creator's other consumers
		k.ownAccounts(creator.identity.Name)
		err = k.state.TakeShare(k.baseBytes)
	} else if err == nil {
		err = k.state.Take(k.baseBytes)
	}
	if err == nil {
		err = s.messages().LookAtStart(k.config, isNew, from, func(x *subjectindex.Index) {
			k.pace.ReplayEnd = x.Next
			if isNew {
				k.ledger.BeginLocked(x, startOffset, x.Kept())
			} else {
				k.id.Store(state.ID)
				k.ledger.RestoreLocked(x, state)
			}
		})
	}
	if err == nil && isNew && position != nil {
		k.ledger.Reset(*position)
	}
	if err == nil && mustStore {
		err = k.saveSettings(known)
	}
	k.push.awaitsCreateAnswer = isNew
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
	s.server.goroutines.Go(k.run)
	return k, nil
}

// saveSettings stores the consumer in the cluster with these settings. Once the consumer's goroutine runs, only it may
// call this.
func (k *consumer) saveSettings(known *jsapi.StoredConsumer) error {
	id, err := k.stream.storedConsumers().storeSettings(known, k.id.Load(), k.ledger.From())
	if err != nil {
		return err
	}
	previousID := k.id.Swap(id)
	if previousID == 0 { // until now, it was only in memory
		k.ledger.BeginSaving()
		k.storeNow() // if this fails, the consumer tries again later
	}
	return nil
}

// createConsumer serves CONSUMER.CREATE and CONSUMER.DURABLE.CREATE, which also update an existing consumer.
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
	durable := q.function.args > 1 // only the subject of CONSUMER.DURABLE.CREATE must name the consumer
	c, err := r.Parse(rest, durable, jsapi.ConfigOf(st))
	if err == nil {
		err = scope.Authorize(q.may, c.Name, nil, c.Scope(st))
	}
	if err != nil {
		return nil, err
	}
	if r.Position != nil && st.Mirror == nil {
		return nil, jsapi.Refuse(400, 10003, "stream %s is no mirror: leave out tidewire_position", name)
	}
	if other := q.server.Catalog.State().StreamOf(c.DeliverTo); other != nil && protocol.MayBeStored([]byte(c.DeliverTo)) {
		return nil, jsapi.Refuse(400, 10081,
			"stream %s captures the deliver subject, and Tidewire does not store what a consumer delivers: choose another subject",
			other.Name)
	}
	s, err := q.server.openStream(st)
	if err != nil {
		return nil, err
	}
	creator := q.server.guard.AsCreator(q.currentIdentity())
	if err := s.coverForRequest(c, r.Position); err != nil {
		return nil, err
	}
	s.settingsMu.Lock()
	defer s.settingsMu.Unlock()
	k, err := s.consumer(c.Name)
	if err == nil {
		err = q.update(k, &r, k.settings.Load().WithSettings(creator, c))
	} else if err == jsapi.ErrNoConsumer {
		if err = r.CheckAction(nil, c); err == nil {
			k, err = q.createNew(s, jsapi.StoredConsumer{Created: time.Now().UTC()}.WithSettings(creator, c), r.Position)
		}
	}
	if err != nil {
		return nil, err
	}
	q.afterAnswer = func() { k.mailbox.do(func() { k.push.awaitsCreateAnswer = false }) }
	return k.describe()
}

// maxConsumers is how many consumers a stream has at most.
const maxConsumers = 10_000

// createNew creates a consumer. The partition may already have a queue with its name, for example after a creation that
// was interrupted. The consumer then takes that queue over, if the client may use it.
func (q *call) createNew(s *stream, known *jsapi.StoredConsumer, position *uint64) (*consumer, error) {
	s.lifecycleMu.Lock()
	defer s.lifecycleMu.Unlock()
	count := len(s.names())
	limit := s.config().MaxConsumers
	if count >= maxConsumers || (limit > 0 && count >= limit) {
		return nil, jsapi.Refuse(400, 10026, "maximum consumers limit reached")
	}
	mustStore, err := s.storedConsumers().mustStore(known.Config, s.config())
	if err == nil {
		err = s.rules.ConsumersChange(streamrules.End)
	}
	if err != nil {
		return nil, err
	}
	name := known.Config.Name
	if mustStore { // reserve the quota before locking the name, in the same order as for native clients
		release, err := q.reserveConsumer(importnames.ConsumerName(s.log.Stream().Name, name))
		if err != nil {
			return nil, err
		}
		defer release()
	}
	unlock := s.storedConsumers().claim(name)
	defer unlock()
	state := s.storedConsumers().state(name)
	if !mustStore || state == nil {
		return q.startCounted(s, known, mustStore, position)
	}
	if err := scope.Authorize(q.may, name, state.Scope, nil); err != nil {
		return nil, err
	}
	if state.Kind != wire.KindQueue {
		return nil, errNameInUse
	}
	k, err := s.start(q.conn, known, state, mustStore, position)
	q.asCaller().Acted(auth.ChangeConsumer, s.log.Stream().Name,
		fmt.Sprintf("consumer %q takes over the queue of its name, with the filters %q", name,
			known.Config.AllFilters()), err)
	return k, err
}

var errNameInUse = jsapi.Refuse(400, 10013, "consumer name already in use")

// update gives a consumer the settings of a request.
func (q *call) update(k *consumer, r *jsapi.ConsumerRequest, next *jsapi.StoredConsumer) error {
	current := k.settings.Load()
	c := next.Config
	if err := q.mayConsume(k); err != nil {
		return err
	}
	if err := r.CheckAction(current.Config, c); err != nil {
		return err
	}
	if jsapi.SameJSON(current, next) {
		return nil
	}
	// The deliver subject cannot change while a client subscribes to it.
	if to := current.Config.DeliverTo; to != c.DeliverTo && q.server.router.hasSubscriber(&message{subject: []byte(to)}) {
		return errNameInUse
	}
	what := fmt.Sprintf("consumer %q gets other settings, with the filters %q", k.name, c.AllFilters())
	return q.auditChange(k, what, k.reconfigure(next))
}

// auditChange writes the change of a stored consumer to the audit log, and returns its error.
func (q *call) auditChange(k *consumer, what string, err error) error {
	if k.id.Load() != 0 {
		q.asCaller().Acted(auth.ChangeConsumer, k.stream.log.Stream().Name, what, err)
	}
	return err
}

// change has the consumer's goroutine call f. An interest stream first removes the records that no consumer needs, so
// that the change does not bring them back.
func (k *consumer) change(f func() error) error {
	err := k.stream.rules.ConsumersChange(streamrules.End)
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

// reconfigure changes the settings of a consumer. The caller holds stream.settingsMu.
func (k *consumer) reconfigure(next *jsapi.StoredConsumer) error {
	mustStore, err := k.stream.storedConsumers().mustStore(next.Config, k.stream.config())
	if err != nil {
		return err
	}
	return k.change(func() error {
		if !slices.Equal(k.config.AllFilters(), next.Config.AllFilters()) {
			// The stream may have changed since coverForRequest.
			if err := k.stream.rules.Cover(k.indexNeededFrom(next.Config)); err != nil {
				return err
			}
		}
		unlock := k.stream.storedConsumers().claim(k.name)
		defer unlock()
		// It was only in memory, and another front end has its name.
		if mustStore && k.id.Load() == 0 && k.stream.storedConsumers().state(k.name) != nil {
			return errNameInUse
		}
		err := k.state.Take(configSize(next.Config) - configSize(k.config))
		if err == nil && (mustStore || k.id.Load() != 0) {
			err = k.saveSettings(next)
		}
		if err == nil {
			k.configure(next)
			k.pulls = slices.DeleteFunc(k.pulls, k.endIfDenied)
		}
		return err
	})
}

// requestedConsumer returns the consumer that a request names. It does not authorize its use.
func (q *call) requestedConsumer() (*consumer, error) {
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
// checks the client's permission. It holds stream.settingsMu meanwhile, so that the consumer's settings cannot change.
func withLockedConsumer(serve func(*call, *consumer) (any, error)) func(*call) (any, error) {
	return func(q *call) (any, error) {
		k, err := q.requestedConsumer()
		if err != nil {
			return nil, err
		}
		k.stream.settingsMu.Lock()
		defer k.stream.settingsMu.Unlock()
		if err := q.mayConsume(k); err != nil {
			return nil, err
		}
		return serve(q, k)
	}
}

func (q *call) consumerInfo() (any, error) {
	k, err := q.requestedConsumer()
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
	what := fmt.Sprintf("pause consumer %q until %s", k.name, r.Until.UTC().Format(time.RFC3339))
	err := q.auditChange(k, what, k.pause(r.Until))
	return k.settings.Load().Config.Pause(time.Now()), err
}

// pause pauses the consumer until a time. The zero time resumes it. The caller holds stream.settingsMu.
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
	opened.settingsMu.Lock()
	defer opened.settingsMu.Unlock()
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
	startOffset, err := k.stream.messages().StartOffset(c)
	if err = cmp.Or(err, c.MayReset(r.Seq, startOffset)); err != nil {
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
	if err := k.stream.rules.Cover(offset); err != nil { // the floor may have moved since coverReset
		return err
	}
	if !k.storeNow() || len(k.advisories) > 0 { // earlier acks and advisories must be stored first
		return external.ErrMoved
	}
	if id := k.id.Load(); id != 0 {
		id, err := k.stream.storedConsumers().restart(k.name, id, k.ledger.NotDeleted(offset))
		if err != nil {
			return err
		}
		k.id.Store(id)
	}
	k.ledger.Reset(offset)
	k.prefetched = nil
	return nil
}

func (q *call) deleteConsumer(k *consumer) (any, error) {
	err := k.remove()
	return jsapi.Success{Success: true}, q.auditChange(k, fmt.Sprintf("remove consumer %q", k.name), err)
}

// remove ends a consumer for good. The caller holds stream.settingsMu.
func (k *consumer) remove() error {
	s := k.stream
	s.lifecycleMu.Lock()
	defer s.lifecycleMu.Unlock()
	if k.removed.Load() {
		return nil
	}
	if s.running(k.name) != k { // another one may have its name by now
		return k.errEnded()
	}
	if k.id.Load() != 0 {
		k.mailbox.ask(func() { k.storeNow() }) // so that a work queue removes the acknowledged records
		if err := s.storedConsumers().remove(k.name); err != nil {
			return err
		}
	}
	k.removed.Store(true)
	k.mailbox.do(func() { k.ended = true })
	<-k.stopped // a request after this one finds no consumer
	return s.rules.ConsumersChange(streamrules.End)
}

// names returns the sorted names of the stream's consumers, stored or running.
func (s *stream) names() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	storedAndRunning := slices.AppendSeq(s.storedConsumers().names(), maps.Keys(s.consumers))
	return slices.Compact(slices.Sorted(slices.Values(storedAndRunning)))
}

// countConsumers returns how many stored consumers a stream has. If its leader does not answer, it counts those in the
// catalog.
func (s *Server) countConsumers(ctx context.Context, st *catalog.Stream) int {
	if p, err := s.replicas.FindLed(st.ID, 0); err == nil { // account info asks for every stream, so this must be cheap
		return len(consume.Of(p).Notes())
	}
	if n, err := consume.CountNATS(ctx, s.replicas, st); err == nil {
		return n
	}
	return len(jsapi.ConsumersInCatalog(st))
}

// consumerPage returns the page of consumer names that a list request asks for.
func (q *call) consumerPage(limit int) (s *stream, names []string, page jsapi.Page, err error) {
	var r jsapi.ListRequest
	if err := q.decode(&r); err != nil {
		return nil, nil, page, err
	}
	st, err := q.describableStream()
	if err != nil {
		return nil, nil, page, err
	}
	if s, err = q.server.openStream(st); err != nil {
		return nil, nil, page, err
	}
	names, page = jsapi.Paged(s.names(), r.Offset, limit)
	return s, names, page, nil
}

func (q *call) nameConsumers() (any, error) {
	_, names, page, err := q.consumerPage(namesPage)
	return jsapi.ConsumerNames{Page: page, Consumers: names}, err
}

func (q *call) listConsumers() (any, error) {
	s, names, page, err := q.consumerPage(infosPage)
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
	return jsapi.ConsumerList{Page: page, Consumers: infos}, nil
}
