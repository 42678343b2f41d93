package nats

import (
	"cmp"
	"encoding/json"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
)

// Estimates of the memory, in bytes, that the server keeps for its clients. Package memory decides whether there is room.
const (
	subscriptionBytes = 512
	levelBytes        = 384 // of the router, for each token of a filter
	targetBytes       = 768 // a target
	publicationBytes  = 512
	headerBytes       = 48
	callBytes         = 4 << 10
	jsonFactor        = 16 // bytes for each byte of JSON that is decoded
	linkBytes         = 32 << 10
	consumerBytes     = 16 << 10
	readerBytes       = 256 << 10
	recordBytes       = 128 // without its subject, headers and data
	workBytes         = 256 // a request for records, or an ack
	advisoryBytes     = 2 << 10
)

func (s *subscription) size() int64 {
	tokens := 1 + strings.Count(s.filter, ".")
	return int64(subscriptionBytes + len(s.sid) + len(s.queue) + 2*len(s.filter) + levelBytes*tokens)
}

func (p *pull) size() int64 { return int64(workBytes + len(p.reply)) }

func configSize(c *jsapi.ConsumerConfig) int64 {
	b, _ := json.Marshal(c) // it was decoded from JSON
	return int64(jsonFactor * len(b))
}

// ownAccounts has the memory of the connection count in the share of its client.
func (c *conn) ownAccounts() {
	c.state.For(c.identity.Name)
	c.transit.For(c.identity.Name)
	c.spare.For(c.identity.Name)
}

// unknownOwner is the owner of the memory of consumers without a known client. They share one client's part of the
// budget.
const unknownOwner = "NATS consumers"

// ownAccounts has the memory of the consumer count in the share of a client, unless it has an owner. The cluster does
// not store who created a pull consumer. So after a restart, its owner is the first client that pulls.
func (k *consumer) ownAccounts(name string) {
	if !k.owned && name != "" {
		k.owned = true
		k.state.For(name)
		k.transit.For(name)
	}
}

// backlog counts the messages of all connections that are on their way to one stream.
type backlog struct{ bytes atomic.Int64 }

func (s *Server) backlogOf(stream uint64) *backlog {
	b, _ := s.backlogs.LoadOrStore(stream, new(backlog))
	return b.(*backlog)
}

func (s *Server) forgetBacklogs() {
	for stream := range s.backlogs.Range {
		if s.Catalog.State().Streams[stream.(uint64)] == nil {
			s.backlogs.Delete(stream)
		}
	}
}

// takeTransit charges a message for a stream to the transit budget. If there is no room, it waits for a moment, which
// slows down a client that publishes faster than the cluster stores. After a wait that has failed, it refuses that
// stream's messages at once, until there is room again. Only the reading goroutine calls it.
func (c *conn) takeTransit(t *target, bytes int64) error {
	err := c.tryTransit(t, bytes)
	if err != nil && !c.outOfMemory[t.backlog] {
		began := time.Now()
		from := time.Now()
		for err != nil && time.Since(from) < leaderTimeout && c.server.ctx.Err() == nil {
			if c.server.throttles(t, time.Since(began)) { // the timeout restarts while the rate limit explains the wait
				from = time.Now()
			}
			c.markAlive()
			time.Sleep(time.Millisecond)
			err = c.tryTransit(t, bytes)
		}
	}
	switch {
	case err == nil:
		delete(c.outOfMemory, t.backlog)
	case c.outOfMemory == nil:
		c.outOfMemory = map[*backlog]bool{t.backlog: true}
	default:
		c.outOfMemory[t.backlog] = true
	}
	return err
}

// throttles reports whether the stream's rate limit explains a wait of this length: at that rate, its backlog takes even
// longer to store.
func (s *Server) throttles(t *target, waited time.Duration) bool {
	limit := s.rateLimit(t)
	return limit > 0 && waited.Seconds() < float64(t.backlog.bytes.Load())/float64(limit)
}

// rateLimit returns the current rate limit of a stream, or 0.
func (s *Server) rateLimit(t *target) uint64 {
	catalog := s.Catalog.State()
	return catalog.RateLimit(cmp.Or(catalog.Streams[t.stream.ID], t.stream))
}

// tryTransit charges a message to the transit budget, without waiting. One stream's backlog may be at most as large as
// the budget that it leaves free, because its leader may be slow, or gone without this node knowing yet.
//
// If the stream has a rate limit, a connection that holds little memory may raise the backlog to twice that size.
// So the backlog of another connection does not shut it out.
func (c *conn) tryTransit(t *target, bytes int64) error {
	to := t.backlog
	budget := &c.server.Memory.Transit
	held := to.bytes.Load()
	free := budget.Free() - bytes
	if held > 0 && held+bytes > free {
		modest := c.transit.Held() <= budget.Limit()/64 && held+bytes <= 2*free
		if !modest || c.server.rateLimit(t) == 0 {
			return budget.Full()
		}
	}
	err := c.transit.Take(bytes)
	if err == nil {
		to.bytes.Add(bytes)
	}
	return err
}

// postTo has the consumer's goroutine call f, and charges this client for the bytes that f holds until then. If there is no
// room for them, postTo waits until f has run. It returns false if the consumer has ended.
func (c *conn) postTo(k *consumer, bytes int, f func()) bool {
	size := int64(workBytes + bytes)
	if c.transit.Take(size) != nil {
		return k.mailbox.ask(f)
	}
	taken := k.mailbox.do(func() {
		f()
		c.transit.Add(-size)
	})
	if !taken {
		c.transit.Add(-size)
	}
	return taken
}

// updateMemory brings the consumer's accounts up to date. It drops the records that it has read ahead if there
// is no room for them.
func (k *consumer) updateMemory() {
	size := k.baseBytes + k.ledger.Size() + k.progress.callbackBytes + int64(advisoryBytes*len(k.advisories))
	for _, p := range k.pulls {
		size += p.size()
	}
	k.state.Set(size)

	if len(k.prefetched) == 0 || !k.transit.TakeSpare(readerBytes+k.prefetchedBytes-k.transit.Held()) {
		k.prefetched = nil
		k.transit.Set(0)
	}
	if k.reader != nil {
		k.reader.Leave() // an erasure waits for every reader of the file
	}
}
