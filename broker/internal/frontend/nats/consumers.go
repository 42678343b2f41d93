package nats

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/consume/external"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/ledger"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	"github.com/tidewire/tidewire/broker/internal/replica/subjectindex"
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
	if from := s.indexNeededFrom(name); from != streamrules.End {
		// Extending the index can take long, so it happens before lifecycleMu is taken.
		if err := s.rules.Cover(from); err != nil {
			return nil, err
		}
	}
	s.lifecycleMu.Lock()
	defer s.lifecycleMu.Unlock()
	// Another request may have started the consumer meanwhile.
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
	if state != nil && known == nil {
		// The partition has the consumer, but its settings may be in a catalog change that this node has not seen yet.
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
	// The lock waits for a consumer that is just starting. That one may have read the state from before the change, so
	// it must be in the list.
	opened.lifecycleMu.Lock()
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

// change has the consumer's goroutine call f. An interest stream first removes the records that no consumer needs, so
// that the change does not bring them back.
func (k *consumer) change(f func() error) error {
	err := k.stream.rules.ConsumersChange(streamrules.End)
	if err == nil {
		ran := k.mailbox.ask(func() {
			// mailbox.end also runs the waiting functions, after the consumer has ended. f must not run then.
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
		// The consumer has been only in memory so far, and another front end has meanwhile stored one with its name.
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

// remove ends a consumer for good. The caller holds stream.settingsMu.
func (k *consumer) remove() error {
	s := k.stream
	s.lifecycleMu.Lock()
	defer s.lifecycleMu.Unlock()
	if k.removed.Load() {
		return nil
	}
	if s.running(k.name) != k {
		// This consumer has ended, and a new one may have its name. The new one must not be removed.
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
