package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// streamPollInterval is how often a member looks for new streams and partitions.
	streamPollInterval = 5 * time.Second
	// pollWatchedEvery is the number of such intervals after which the member looks even though a streamWatch reports new
	// streams, because the watched node may be partitioned from the others.
	pollWatchedEvery = 12
	// defaultSession is how long a node waits for a member that it does not hear from, before it replaces the member.
	defaultSession = 10 * time.Second
	// firstCredit is how many bytes a partition may send ahead at first. It is small, because a client may have
	// thousands of idle consumers. A frame may exceed it. As long as the application reads, the credit grows.
	firstCredit = 4 << 10
)

// member is this application's membership in a consumer group or queue. It has a session with the leader of each
// partition that its filters match, and reopens it after a lost connection or a new leader. Consumer and Queue build on it.
type member struct {
	c           *Client
	window      int64     // bytes that the nodes may send ahead (Prefetch)
	room        link.Room // permits the window to grow; nil: it does not
	memory      frameMemory
	joinAll     bool
	firstJoin   wire.Join    // whether the first CONSUME declares the consumer, or only joins it
	request     wire.Consume // what all CONSUME frames have in common
	newPart     func(p *memberPart) partKind
	flushLocked func() // sends what must be stored before the member leaves
	onPanic     func() // is called before the member leaves during a panic; nil: nothing to do

	leaving  sync.Once
	closing  bool // confirmAll has begun; mu guards it
	leaveErr error

	mu              sync.Mutex // taken before conn.mu
	parts           map[partitionKey]*memberPart
	begun           bool             // the member has found the partitions that exist
	earlyTopologies []*wire.Topology // topology updates that arrived before begun was set
	joined          bool             // a node has accepted the member
	queue           []delivered      // frames and errors that the application has not taken
	err             error            // the final error
	wake            chan struct{}
	done            chan struct{} // closed with err
	changed         chan struct{} // closed and replaced when something happened that a call may wait for

	allowances []*allowance // each node's part of the window
	// polling: calls of Fetch that wait for answers to POLL; while above 0, each frame with records signals changed.
	polling int

	declaration

	lastChangeNotice string // how joining has last changed the consumer, in the words of the node
	undecidedMessage string // the message of a leader that could not decide whether it may create the consumer
}

// newMember returns a member that has not joined yet.
func (c *Client) newMember(
	ctx context.Context, kind wire.ConsumerKind, name, filter string, cfg *consumeConfig,
) (*member, error) {
	if err := wire.ValidConsumerName(name); err != nil {
		return nil, publicError(err)
	}
	filters := slices.Compact(slices.Sorted(slices.Values(append(cfg.settings.Filters, filter))))
	for _, f := range filters {
		if err := wire.ValidFilter(f); err != nil {
			return nil, publicError(err)
		}
	}
	cfg.settings.Kind = kind
	cfg.settings.Filters = filters
	if err := cfg.validate(kind); err != nil {
		return nil, err
	}
	ask := wire.Consume{
		Consumer:  name,
		Member:    memberName(c.cfg.name),
		Config:    cfg.settings,
		Session:   cfg.session,
		Rebalance: cmp.Or(cfg.rebalanceTimeout, cfg.session, defaultSession),
	}
	return &member{
		c:          c,
		window:     int64(cfg.window),
		room:       roomFor(ctx, cfg.fixedWindow),
		memory:     frameMemory{link.MemoryOf(ctx)},
		joinAll:    cfg.joinAll,
		firstJoin:  cfg.join,
		request:    ask,
		definition: cfg.settings,
		parts:      make(map[partitionKey]*memberPart),
		wake:       make(chan struct{}, 1),
		done:       make(chan struct{}),
		changed:    make(chan struct{}),
	}, nil
}

// memberName returns a name that no other member has: it tells people where the application runs, and ends with random
// characters.
func memberName(application string) string {
	host, err := os.Hostname()
	if err != nil {
		host = "unknown"
	}
	if application != "" {
		host = application + "@" + host
	}
	return fmt.Sprintf("%.200s/%d/%08x", host, os.Getpid(), rand.Uint32())
}

// join makes the member known to the leaders. It returns when the first of them has accepted it, or when it waits for a
// stream.
func (m *member) join(ctx context.Context, start wire.Start) error {
	c := m.c
	c.mu.Lock()
	if c.subs == nil || c.closing {
		c.mu.Unlock()
		return ErrClosed
	}
	if c.members == nil {
		c.members = make(map[*member]struct{})
	}
	c.members[m] = struct{}{}
	if !c.followingStreams {
		c.followingStreams = true
		c.wg.Go(c.followStreams)
	}
	c.mu.Unlock()
	waits, err := m.joinExisting(ctx, start)
	if err != nil {
		m.end(err)
		return err
	}
	m.mu.Lock()
	// Topology updates that arrived during joinExisting were held back, so that the existing partitions begin at start.
	// A partition that is still unknown is new, and begins at its first record.
	early := m.earlyTopologies
	m.begun = true
	m.earlyTopologies = nil
	m.mu.Unlock()
	for _, top := range early {
		m.joinNew(top, wire.Start{From: wire.FromFirst})
	}
	for _, filter := range m.request.Config.Filters {
		c.watchStreams(ctx, filter)
	}
	attempt := 0
	for {
		m.mu.Lock()
		ready := m.readyLocked()
		changed := m.changed
		err := m.err
		undeclared := ready && !m.joined && !waits // a node that is behind has named only deleted streams
		if undeclared {
			m.queue = nil // the notices of their deletion
		}
		m.mu.Unlock()
		switch {
		case err != nil:
			return err
		case undeclared:
			// The member has no partition left, and no node has its declaration. Look for the streams again.
			if err = c.sleep(ctx, attempt, 0); err == nil {
				waits, err = m.joinExisting(ctx, start)
			}
			attempt++
			if err != nil {
				m.end(err)
			}
			continue
		case ready:
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			m.end(ErrSubscriptionClosed)
			m.mu.Lock()
			undecided := m.undecidedMessage
			m.mu.Unlock()
			if undecided != "" {
				return &Error{
					Code:      wire.CodeUndecided,
					Message:   undecided,
					Retriable: true,
					Transient: true,
					Err:       context.Cause(ctx),
				}
			}
			return m.c.cause(ctx)
		}
	}
}

// joinExisting joins the partitions that the filters match now. If there are none, it only declares the consumer, and
// waits is true. It asks again if the nodes that report no partition are out of date.
func (m *member) joinExisting(ctx context.Context, start wire.Start) (waits bool, _ error) {
	var refusal *Error
	for attempt := 0; ; attempt++ {
		found := false       // a stream matches
		staleAnswer := false // a node that answered is out of date
		for _, filter := range m.request.Config.Filters {
			top, err := m.joinMatching(ctx, filter, start)
			if err != nil {
				return false, refusal.explain(ctx, err)
			}
			found = found || len(top.Streams) > 0
			staleAnswer = staleAnswer || outOfDate(top)
		}
		m.mu.Lock()
		m.start = nil
		if found {
			m.start = &start
		}
		m.mu.Unlock()
		if found {
			return false, nil
		}
		err := error(errNoStreamKnown)
		if !staleAnswer {
			err = m.declareWaiting(ctx)
		}
		if err == nil {
			return true, nil
		}
		errors.As(err, &refusal)
		if err = m.c.retry(ctx, attempt, repeatable, err); err != nil {
			return false, refusal.explain(ctx, err)
		}
	}
}

// joinMatching joins the partitions of the streams that a filter matches now, and returns these streams.
func (m *member) joinMatching(ctx context.Context, filter string, start wire.Start) (*wire.Topology, error) {
	for attempt := 0; ; attempt++ {
		top, err := m.c.metadata(ctx, wire.Metadata{Select: wire.SelectFilter, Name: filter})
		if errors.Is(err, ErrUnknownStream) {
			return new(wire.Topology), nil
		} else if err == nil {
			m.joinNew(top, start)
			return top, nil
		}
		if err = m.c.retry(ctx, attempt, repeatable, err); err != nil {
			return nil, err
		}
	}
}

func (m *member) hasFilter(filter string) bool {
	return slices.Contains(m.request.Config.Filters, filter)
}

// readyLocked reports whether join may return.
func (m *member) readyLocked() bool {
	if !m.joinAll {
		return m.joined || len(m.parts) == 0
	}
	for _, p := range m.parts {
		joined := p.session != nil && p.session.ready
		if !p.gone && !joined {
			return false
		}
	}
	return true
}

// followStreams polls for new partitions and joins them, for all members of the client, until no member is left. For a
// filter that has a streamWatch, it polls only rarely.
func (c *Client) followStreams() {
	again := time.NewTicker(streamPollInterval)
	defer again.Stop()
	for round := 1; ; round++ {
		select {
		case <-c.ctx.Done():
			return
		case <-again.C:
		}
		filters := make(map[string][]*member) // members with the same filter share a request
		watched := make(map[string]bool)
		c.mu.Lock()
		maps.DeleteFunc(c.members, func(m *member, _ struct{}) bool {
			select {
			case <-m.done:
				return true
			default:
				for _, f := range m.request.Config.Filters {
					filters[f] = append(filters[f], m)
					watched[f] = c.watches[f] != nil
				}
				return false
			}
		})
		c.followingStreams = len(c.members) > 0
		following := c.followingStreams
		c.mu.Unlock()
		c.endWatches(filters)
		if !following {
			return
		}
		for filter := range filters {
			if watched[filter] && round%pollWatchedEvery != 0 {
				continue
			}
			ctx, cancel := context.WithTimeout(c.ctx, streamPollInterval)
			top, err := c.metadata(ctx, wire.Metadata{Select: wire.SelectFilter, Name: filter})
			if err == nil && !watched[filter] {
				c.watchStreams(ctx, filter)
			}
			cancel()
			if err != nil {
				c.cfg.logger.Debug("looking for new partitions failed", "filter", filter, "error", err)
				continue
			}
			c.joinNew(filter, top)
		}
		c.renewWaiting()
	}
}

// forget removes the member from those that Client.Close ends.
func (m *member) forget() {
	m.c.mu.Lock()
	delete(m.c.members, m)
	m.c.mu.Unlock()
}

// joinNew joins the partitions in top that the member does not know yet.
func (m *member) joinNew(top *wire.Topology, start wire.Start) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for i := range top.Streams {
		info := &top.Streams[i]
		st := m.c.topology.byID(info.ID)
		if info.Bits&wire.StreamDeleted != 0 || st == nil {
			continue
		}
		for n := range info.Partitions {
			key := partitionKey{info.ID, uint32(n)}
			if m.err == nil && m.parts[key] == nil {
				p := &memberPart{m: m, stream: st, number: key.partition, start: start, join: m.firstJoin}
				if m.begun && m.joined {
					p.join = wire.JoinAdded
				}
				p.kind = m.newPart(p)
				m.parts[key] = p
				p.openLocked("", 0)
			}
		}
	}
}

// changedLocked tells all calls that wait for a change.
func (m *member) changedLocked() {
	close(m.changed)
	m.changed = make(chan struct{})
}

// end ends the member with an error, which comes after everything that has arrived.
func (m *member) end(err error) {
	m.mu.Lock()
	m.endLocked(err)
	m.mu.Unlock()
	m.forget()
}

func (m *member) endLocked(err error) {
	if m.err != nil {
		return
	}
	m.err = err
	for _, p := range m.parts {
		if s := p.session; s != nil {
			s.unsubscribeLocked(false)
		}
		p.dropClaimsLocked()
	}
	close(m.done)
	m.changedLocked()
}

// sessionsLocked returns the sessions in which the leader has accepted the member.
func (m *member) sessionsLocked() (all []*memberSession) {
	for _, p := range m.parts {
		if p.session != nil && p.session.ready {
			all = append(all, p.session)
		}
	}
	return all
}

func (m *member) addLocked(d delivered) {
	m.queue = append(m.queue, d)
	m.signalLocked()
}

// signalLocked wakes a goroutine that waits for records.
func (m *member) signalLocked() {
	select {
	case m.wake <- struct{}{}:
	default:
	}
}

// takeLocked removes the first frame or error from the queue. The application must get the error.
func (m *member) takeLocked() delivered {
	d := m.queue[0]
	m.queue[0] = delivered{}
	m.queue = m.queue[1:]
	if s := d.session; d.lostBelow > 0 && s.live {
		s.p.kind.confirmLoss(s, wire.Consumed{Offset: d.lostBelow - 1, Count: 1, Outcome: wire.OutcomeNoted})
	}
	return d
}

// Changed says in words how this application has changed the filter or the settings of the consumer by joining it. It
// is empty if the consumer was new or stayed as it was. The client also logs such a change as a warning.
func (c *Consumer) Changed() string { return c.m.lastChange() }

// Changed does for a queue what Consumer.Changed does.
func (q *Queue) Changed() string { return q.m.lastChange() }

func (m *member) lastChange() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.lastChangeNotice
}
