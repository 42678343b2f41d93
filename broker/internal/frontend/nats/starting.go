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

// needs returns from which offset on a stored consumer needs the index.
func (s *stream) needs(name string) uint64 {
	cs := s.kept()
	state := cs.state(name)
	if known := cs.settings(name, state); known != nil {
		return s.held.Needs(ledger.Needs(state), known.Config.AllFilters())
	}
	return streamrules.End
}

// needs returns from which offset on the consumer needs the index with these settings.
func (k *consumer) needs(c *jsapi.ConsumerConfig) uint64 {
	return k.stream.held.Needs(k.ledger.Oldest(), c.AllFilters())
}

// cover extends the index to an offset, and reports whether that is done. A long read continues in the background, while
// the consumer still takes acks, sends heartbeats and ends requests. Only the consumer's goroutine calls it.
func (k *consumer) cover(from uint64) bool {
	held := k.stream.held
	switch {
	case k.covering:
	case held.Near(from):
		err := held.Cover(from)
		k.backOff(err)
		return err == nil
	default:
		k.covering = true
		k.stream.server.done.Go(func() {
			err := held.Cover(from)
			k.mailbox.do(func() {
				k.covering = false
				k.backOff(err)
			})
		})
	}
	return false
}

// coverFor extends the index to what the consumer needs with these settings. Only the caller waits for that.
func (k *consumer) coverFor(c *jsapi.ConsumerConfig) error {
	from := uint64(streamrules.End) // if the consumer has ended
	k.mailbox.ask(func() { from = k.needs(c) })
	return k.stream.held.Cover(from)
}

// coverReset extends the index to the sequence of a reset; 0: to the ack floor.
func (k *consumer) coverReset(to uint64) error {
	if to == 0 && !k.mailbox.ask(func() { to = messages.Sequence(k.ledger.Floor()) }) {
		return k.errEnded()
	}
	return k.stream.held.Cover(to - 1)
}

// prepare extends the index as far as a request that creates or updates this consumer will need.
func (s *stream) prepare(c *jsapi.ConsumerConfig, position *uint64) error {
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
	return s.held.ConsumersChange(from)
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
		f(k, nil)
	case !queued && opened.held.Near(opened.needs(name)), account.Take(size) != nil:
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
		return
	}
	s.server.done.Go(func() {
		k, err := s.consumer(name)
		s.mu.Lock()
		defer s.mu.Unlock()
		for len(s.starting[name]) > 0 {
			next := s.starting[name][0]
			s.mu.Unlock()
			next(k, err)
			s.mu.Lock()
			s.starting[name] = s.starting[name][1:]
		}
		delete(s.starting, name)
	})
}
