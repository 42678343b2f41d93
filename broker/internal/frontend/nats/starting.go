package nats

import (
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/ledger"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/messages"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
)

// A consumer can start only when the stream's subject index reaches back to the oldest record that the consumer needs
// (streamrules.Stream.Needs). To "cover" an offset is to extend the index back to it, by reading the log. For a consumer
// that lags, that can take long. So the functions here do it without a lock or a goroutine that other consumers need.

// indexNeededFrom returns the offset from which a stored consumer needs the index, or streamrules.End if it needs none.
func (s *stream) indexNeededFrom(name string) uint64 {
	cs := s.storedConsumers()
	state := cs.state(name)
	if known := cs.settings(name, state); known != nil {
		return s.rules.Needs(ledger.Needs(state), known.Config.AllFilters())
	}
	return streamrules.End
}

// indexNeededFrom returns from which offset on the consumer needs the index with these settings.
func (k *consumer) indexNeededFrom(c *jsapi.ConsumerConfig) uint64 {
	return k.stream.rules.Needs(k.ledger.Oldest(), c.AllFilters())
}

// cover extends the index to an offset, and reports whether that is done. A long read continues in the background, while
// the consumer still takes acks, sends heartbeats and ends requests. Only the consumer's goroutine calls it.
func (k *consumer) cover(from uint64) bool {
	rules := k.stream.rules
	switch {
	case k.indexing: // a background read is already under way
	case rules.Near(from): // the read is short
		err := rules.Cover(from)
		k.backOff(err)
		return err == nil
	default:
		k.indexing = true
		k.stream.server.goroutines.Go(func() {
			err := rules.Cover(from)
			k.mailbox.do(func() {
				k.indexing = false
				k.backOff(err)
			})
		})
	}
	return false
}

// coverFor extends the index to what the consumer needs with these settings. Only the caller waits for that.
func (k *consumer) coverFor(c *jsapi.ConsumerConfig) error {
	from := uint64(streamrules.End) // if the consumer has ended
	k.mailbox.ask(func() { from = k.indexNeededFrom(c) })
	return k.stream.rules.Cover(from)
}

// coverReset extends the index to the sequence of a reset; 0: to the ack floor.
func (k *consumer) coverReset(to uint64) error {
	if to == 0 && !k.mailbox.ask(func() { to = messages.Sequence(k.ledger.Floor()) }) {
		return k.errEnded()
	}
	return k.stream.rules.Cover(to - 1)
}

// coverForRequest extends the index as far as a request that creates or updates this consumer will need.
func (s *stream) coverForRequest(c *jsapi.ConsumerConfig, position *uint64) error {
	k, err := s.consumer(c.Name)
	if err == nil {
		return k.coverFor(c)
	}
	if err != jsapi.ErrNoConsumer {
		return err
	}
	from, err := s.messages().CoverStart(c, position)
	if err != nil {
		return err
	}
	return s.rules.ConsumersChange(from)
}

// withConsumer calls f with the named consumer, and starts the consumer if necessary. If the start takes long, another
// goroutine calls f later, and account is charged for the bytes that f holds. If account has no room for them, the caller
// waits instead. Calls for one consumer keep their order.
func (s *Server) withConsumer(stream, name string, account *memory.Account, bytes int, f func(*consumer, error)) {
	opened, err := s.streamNamed(stream)
	if err != nil {
		f(nil, err)
		return
	}
	opened.mu.Lock()
	k := opened.consumers[name]
	queued := opened.starting[name] != nil
	opened.mu.Unlock()
	size := int64(workBytes + bytes)
	switch {
	case !queued && k != nil:
		// The consumer runs, and no earlier call waits that f could overtake.
		f(k, nil)
	case !queued && opened.rules.Near(opened.indexNeededFrom(name)): // the start is quick
		f(opened.consumer(name))
	case account.Take(size) != nil: // there is no memory to queue f
		f(opened.consumer(name))
	default:
		opened.whenStarted(name, func(k *consumer, err error) {
			account.Add(-size)
			f(k, err)
		})
	}
}

// whenStarted starts a consumer in the background, and then calls f.
func (s *stream) whenStarted(name string, f func(*consumer, error)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.starting[name] = append(s.starting[name], f)
	if len(s.starting[name]) > 1 {
		// A goroutine is already starting the consumer, and will call f too.
		return
	}
	s.server.goroutines.Go(func() {
		k, err := s.consumer(name)
		s.mu.Lock()
		defer s.mu.Unlock()
		for len(s.starting[name]) > 0 {
			next := s.starting[name][0]
			s.mu.Unlock()
			next(k, err)
			s.mu.Lock()
			// The function leaves the list only after its call. So withConsumer queues new calls meanwhile, and they
			// keep their order.
			s.starting[name] = s.starting[name][1:]
		}
		delete(s.starting, name)
	})
}
