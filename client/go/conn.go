package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/auth/bearer"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/proto/wire"
)

// defaultIdle limits how long a connection may be silent if the node
// sets no limit. The client must still notice a dead connection.
const defaultIdle = 30 * time.Second

// handler receives the frames of one conversation: all frames of a connection that have the same correlation number
// (Corr), such as a request with its answer, or a subscription.
type handler interface {
	// frame handles a frame while cn.dispatching is held, so it must not block. f is valid until frame returns.
	// If own is not nil, it is a pooled buffer with the bytes of f, which the handler may keep by setting
	// cn.bufferKept. An error closes the connection.
	frame(cn *conn, f wire.Frame, own *buffer) error
	// lost reports that the connection is gone. After that there are no frames and no writes.
	lost(cn *conn, err error)
}

// conn is one connection to a node, after WELCOME. A conversation can outlive it: the
// connection calls lost of each handler, and the handler begins again on another connection.
type conn struct {
	c          *Client
	nc         net.Conn
	address    string
	welcome    wire.Welcome
	token      bearer.Token // the last token that the node has accepted; while run reads frames, only renew uses it
	out        outbox
	reader     frameReader
	bufferKept bool // the handler keeps the buffer of the last frame; only the reader goroutine uses this

	dead         chan struct{} // closed by the first call of fail
	removed      chan struct{} // closed when nothing new begins here, because the connection is lost or draining
	isRemoved    bool          // removed is closed; guarded by Client.mu
	began        time.Time     // when HELLO was sent
	minRoundTrip atomic.Int64  // the shortest round trip so far, in nanoseconds
	received     atomic.Uint64 // bytes that have arrived
	unacked      atomic.Int64  // bytes of batches that were sent and not answered
	opening      atomic.Int32  // producers that wait for the answer to OPEN
	largestBatch atomic.Int64  // bytes of the largest batch that was sent recently
	retired      atomic.Bool   // dead or draining: no producer sends anything new here

	sick        []wire.SickNode // from the node's last HEALTH; guarded by Client.mu
	dispatching sync.Mutex      // held while a handler gets a frame; taken first
	evacuating  sync.Mutex      // held while evacuate looks for new leaders

	mu         sync.Mutex         // taken last: under it, only the lock of the outbox may be taken
	table      map[uint32]handler // the open conversations, by Corr
	lastCorr   uint32             // the last number that a conversation got
	calls      int                // requests without an answer
	credit     int64              // bytes that the subscriptions have reserved
	minSession time.Duration      // the shortest session time of a member of a consumer; 0: there is none
	err        error              // why the connection is dead
	draining   bool               // GOAWAY arrived: nothing new begins here
	drainTimer *time.Timer
	waiting    []*producer // producers that wait because of welcome.InFlightBytes
}

// dial connects to address and performs the handshake.
func (c *Client) dial(ctx context.Context, address string) (*conn, error) {
	token, err := c.security.token(ctx)
	if err != nil {
		return nil, fmt.Errorf("tidewire: %s: %w", address, err)
	}
	ctx, cancel := context.WithTimeout(ctx, c.cfg.dialTimeout)
	defer cancel()
	nc, err := c.open(ctx, address, creds.ProtocolClient, token)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { nc.Close() })
	cn := &conn{
		c:       c,
		nc:      nc,
		address: address,
		token:   token,
		dead:    make(chan struct{}),
		removed: make(chan struct{}),
		table:   make(map[uint32]handler),
	}
	cn.out.init(nc)
	cn.reader = frameReader{
		nc:    nc,
		limit: wire.DefaultFrameLimit,
		buf:   make([]byte, readBytes),
		idle:  func() {},
		got:   func(int) {},
	}
	cn.began = time.Now()
	err = cn.handshake(ctx)
	cn.minRoundTrip.Store(int64(time.Since(cn.began)))
	if !stop() && err == nil {
		err = context.Cause(ctx)
	}
	if err != nil {
		nc.Close()
		if ctx.Err() != nil {
			err = fmt.Errorf("no answer to the handshake: %w", context.Cause(ctx))
		}
		return nil, fmt.Errorf("tidewire: %s: %w", address, err)
	}
	cn.reader.idle = cn.out.writeNow
	c.stats.connects.Add(1)
	got := func(n int) {
		cn.received.Add(uint64(n))
		c.stats.receivedBytes.Add(uint64(n))
	}
	if secure, ok := nc.(*secureConn); ok { // on a narrow link, one TLS record takes seconds
		secure.below.Arrived = func(b []byte) { got(len(b)) }
	} else {
		cn.reader.got = got
	}
	if peer, ok := nc.(interface{ OnArrival(func()) }); ok { // the TLS connection on which a node forwards
		peer.OnArrival(func() { got(1) })
	}
	return cn, nil
}

// open returns a byte stream to a node. With TLS, it asks for an application protocol.
func (c *Client) open(ctx context.Context, address, protocol string, token bearer.Token) (net.Conn, error) {
	plain, err := c.cfg.dial(ctx, address)
	if err != nil {
		return nil, fmt.Errorf("tidewire: %s: %w", address, err)
	}
	nc, err := c.encrypt(ctx, plain, address, protocol, token)
	if err != nil {
		plain.Close()
		if ctx.Err() != nil {
			err = fmt.Errorf("no answer to the TLS handshake: %w", context.Cause(ctx))
		}
		return nil, fmt.Errorf("tidewire: %s: %w", address, err)
	}
	return nc, nil
}

func (cn *conn) handshake(ctx context.Context) error {
	hello := wire.Hello{
		MinVersion: wire.Version,
		MaxVersion: wire.VersionSources,
		Role:       wire.RoleClient,
		Features:   requiredFeatures | optionalFeatures,
		FrameLimit: wire.DefaultFrameLimit,
		Cluster:    cn.c.Server().Cluster, // zero for the first connection
		Client:     cn.c.cfg.hello(),
	}
	security := &cn.c.security
	authenticate(&hello, cn.token)
	if _, err := cn.nc.Write(hello.AppendTo([]byte(wire.Magic), 0)); err != nil && !security.encrypts() {
		return err // with TLS, the node may have sent an alert that says why it has closed the connection
	}
	f, own, err := cn.reader.next()
	if err != nil {
		if security.encrypts() {
			err = security.explainAlert(err)
		} else if isTLS(cn.reader.buf) {
			return &Error{Code: wire.CodeAuth, Err: errWantsTLS}
		}
		if errors.Is(err, wire.ErrMalformed) {
			return fmt.Errorf("this is not a Tidewire node: %w", publicError(err))
		}
		if errors.Is(err, io.EOF) {
			return errors.New("the connection was closed during the handshake; is this a Tidewire node?")
		}
		return err
	}
	defer own.free()
	switch f.Op {
	case wire.OpWelcome:
		if err := cn.welcome.Decode(f.Body); err != nil {
			return publicError(err)
		}
		cn.reader.limit += wire.MaxLargeBatch
		return checkWelcome(&cn.welcome, hello.Features)
	case wire.OpError:
		var e wire.Error
		if err := e.Decode(f.Body); err != nil {
			return publicError(err)
		}
		refusal := fromWire(&e)
		if e.Code == wire.CodeAuth && !security.encrypts() {
			refusal.Err = errWantsTLS
		}
		security.tokenRefused(ctx, cn.token, refusal)
		return refusal
	case wire.OpAuth:
		return &Error{Code: wire.CodeAuth, Message: "the node asks for authentication, which this client does not support"}
	}
	return fmt.Errorf("got %s instead of WELCOME", f.Op)
}

// run reads frames until the connection ends. Then it calls ended, and lost of every handler.
func (cn *conn) run(ended func()) {
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := cn.out.run(cn.dead); err != nil {
			cn.fail(err)
		}
	})
	wg.Go(cn.keepAlive)
	renewing, stopRenewing := context.WithCancel(context.Background())
	if cn.renews() {
		wg.Go(func() { cn.renew(renewing) })
	}
	if cn.c.shared == nil { // a client inside a node freezes with it
		cn.c.spawn(cn.watchSilence)
	}
	for {
		f, own, err := cn.reader.next()
		if err == nil {
			cn.bufferKept = false
			cn.dispatching.Lock()
			err = cn.dispatch(f, own)
			cn.dispatching.Unlock()
			if !cn.bufferKept {
				own.free()
			}
		}
		if err != nil {
			cn.fail(publicError(err))
			break
		}
	}
	stopRenewing()
	wg.Wait()
	cn.out.stop()
	if errors.Is(cn.reason(), ErrAuth) {
		_ = cn.c.security.tokens.Refused(cn.token) // the next attempt to connect reports a failing source
	}
	ended()

	cn.dispatching.Lock()
	defer cn.dispatching.Unlock()
	cn.mu.Lock()
	table := cn.table
	cn.table = nil
	cn.waiting = nil
	err := cn.err
	if cn.drainTimer != nil {
		cn.drainTimer.Stop()
	}
	cn.mu.Unlock()
	for _, h := range table {
		h.lost(cn, err)
	}
}

// reason returns why nothing new begins on this connection.
func (cn *conn) reason() error {
	cn.mu.Lock()
	defer cn.mu.Unlock()
	if cn.err != nil {
		return cn.err
	}
	return cn.lostError(errGoaway)
}

func (cn *conn) lostError(err error) error {
	return fmt.Errorf("%w: %s: %w", ErrDisconnected, cn.address, err)
}

// fail ends the connection. It keeps the first error.
func (cn *conn) fail(err error) {
	cn.mu.Lock()
	first := cn.err == nil
	if first {
		if !errors.Is(err, ErrClosed) && !errors.Is(err, ErrDisconnected) {
			err = cn.lostError(err)
		}
		cn.err = err
	}
	cn.retired.Store(true)
	cn.mu.Unlock()
	if first {
		close(cn.dead)
		cn.nc.Close()
	}
}

func (cn *conn) dispatch(f wire.Frame, own *buffer) error {
	if f.Corr != 0 {
		cn.mu.Lock()
		h := cn.table[f.Corr]
		cn.mu.Unlock()
		if h != nil {
			return h.frame(cn, f, own)
		}
		if f.Op == wire.OpPing {
			return cn.pong(f)
		}
		// The client may have ended the conversation while an answer was on its way.
		cn.c.cfg.logger.Debug("frame without a conversation", "address", cn.address, "op", f.Op, "corr", f.Corr)
		return nil
	}
	switch f.Op {
	case wire.OpPing:
		return cn.pong(f)
	case wire.OpPong:
		var p wire.Ping
		if err := p.Decode(f.Body); err != nil {
			return err
		}
		cn.noteRoundTrip(time.Since(cn.began) - time.Duration(p.Data))
		return nil
	case wire.OpTopology:
		t := wire.Topology{Version: f.Version}
		if err := t.Decode(f.Body); err != nil {
			return err
		}
		cn.c.topology.learn(&t)
		cn.c.readMissing()
		return nil
	case wire.OpRates:
		var r wire.Rates
		if err := r.Decode(f.Body); err != nil {
			return err
		}
		cn.c.budget.setRates(r)
		return nil
	case wire.OpHealth:
		var h wire.Health
		if err := h.Decode(f.Body); err != nil {
			return err
		}
		cn.c.noteHealth(cn, h)
		return nil
	case wire.OpGoaway:
		var g wire.Goaway
		if err := g.Decode(f.Body); err != nil {
			return err
		}
		cn.goaway(&g)
		return nil
	case wire.OpError:
		var e wire.Error
		if err := e.Decode(f.Body); err != nil {
			return err
		}
		return fromWire(&e)
	}
	return protocolError("%s outside any conversation", f.Op)
}

func protocolError(format string, args ...any) error {
	return &Error{Code: wire.CodeMalformed, Message: "the node broke the protocol: " + fmt.Sprintf(format, args...)}
}

func (cn *conn) pong(f wire.Frame) error {
	var p wire.Ping
	if err := p.Decode(f.Body); err != nil {
		return err
	}
	cn.out.add(p.AppendTo(nil, wire.OpPong, f.Corr)) // the reader goroutine writes it before it waits again
	return nil
}

// In a cluster of several nodes, the client leaves a node that is cut off, because other nodes can serve it.
const (
	answerTimeout  = 2 * time.Second  // how long a node may be silent while it owes an answer
	readerSilence  = time.Second      // after this time without records, the client pings the node, which then owes an answer
	silenceTimeout = 15 * time.Second // how long any other node may be silent
	slowestLink    = 128 << 10        // bytes/s; see uploadTime
)

// keepAlive sends three pings in the time that the node may be silent. If nothing arrives
// in that time, it ends the connection. A node answers pings even while its disk is slow.
func (cn *conn) keepAlive() {
	idle := cn.welcome.Idle
	if idle <= 0 {
		idle = defaultIdle
	}
	tick := max(min(idle/3, answerTimeout/3), time.Millisecond)
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	var seen uint64           // cn.received at the last tick
	var reported uint64       // cn.received when the node was last told that its bytes arrive
	urgent := false           // at the last tick, the node owed an answer or served readers
	var silent time.Duration  // since the last bytes arrived
	var unasked time.Duration // since the last ping
	for {
		select {
		case <-cn.dead:
			return
		case <-ticker.C:
		}
		pingWithin := idle // three pings go out in this time
		limit := idle      // the longest silence; lower than pingWithin while the node serves readers
		// If the client can use another node, it gives up on a silent one sooner, above all while it waits for
		// something.
		if cn.c.topology.hasAlternative() {
			answer := answerTimeout + cn.uploadTime()
			pingWithin = min(pingWithin, silenceTimeout)
			if cn.awaitsAnswer() {
				pingWithin = min(pingWithin, answer)
			}
			limit = pingWithin
			if cn.hasReaders() {
				limit = min(pingWithin, readerSilence+answer)
			}
			was := urgent
			urgent = limit < min(idle, silenceTimeout)
			if urgent && !was {
				silent = 0 // until now the node had nothing to say
			}
		}
		if cn.unacked.Load() == 0 {
			cn.largestBatch.Store(0)
		}
		silent += tick
		if received := cn.received.Load(); received != seen {
			seen = received
			silent = 0
		} else if silent > limit {
			cn.fail(fmt.Errorf("nothing came from the node for %v", limit))
			return
		}
		if seen-reported >= progressBytes { // tell the node that its bytes arrive, which it cannot see behind a proxy
			reported = seen
			cn.out.add(wire.Ping{Data: seen}.AppendTo(nil, wire.OpPong, 0))
			cn.out.writeSoon()
		}
		unasked += tick
		pingDue := unasked+tick > min(pingWithin, cn.sessionTime(pingWithin))/3
		readersWait := limit < pingWithin && silent >= readerSilence
		if pingDue || readersWait {
			unasked = 0
			cn.out.add(wire.Ping{Data: uint64(time.Since(cn.began))}.AppendTo(nil, wire.OpPing, 0))
			cn.out.writeSoon()
		}
	}
}

// uploadTime returns how much longer the node may be silent because it receives a large batch. A second is enough,
// because the node sends PONGs while bytes arrive.
func (cn *conn) uploadTime() time.Duration {
	return min(time.Duration(cn.largestBatch.Load())*time.Second/slowestLink, time.Second)
}

// sessionTime returns the shortest session time of the consumer members on this connection, or fallback if there are none.
func (cn *conn) sessionTime(fallback time.Duration) time.Duration {
	cn.mu.Lock()
	defer cn.mu.Unlock()
	return cmp.Or(cn.minSession, fallback)
}

// awaitsAnswer reports whether the node owes an answer.
func (cn *conn) awaitsAnswer() bool {
	cn.mu.Lock()
	defer cn.mu.Unlock()
	return cn.calls > 0 || cn.opening.Load() > 0 || cn.unacked.Load() > 0
}

// hasReaders reports whether subscriptions or members of consumers get their records on this connection.
func (cn *conn) hasReaders() bool {
	cn.mu.Lock()
	defer cn.mu.Unlock()
	return cn.credit > 0
}

// openLocked begins a conversation. It fails if the connection is dead or draining.
func (cn *conn) openLocked(h handler) (uint32, error) {
	if cn.table == nil || cn.err != nil {
		if cn.err == nil {
			return 0, ErrDisconnected
		}
		return 0, cn.err
	}
	if cn.draining {
		return 0, fmt.Errorf("%w: %s is going away", ErrDisconnected, cn.address)
	}
	for {
		// Corr 0 is for frames outside any conversation. After a wrap, skip the numbers that are still in use.
		if cn.lastCorr == math.MaxUint32 {
			cn.lastCorr = 0
		}
		cn.lastCorr++
		if _, taken := cn.table[cn.lastCorr]; !taken {
			cn.table[cn.lastCorr] = h
			return cn.lastCorr, nil
		}
	}
}

// end removes a conversation.
func (cn *conn) end(corr uint32) {
	cn.mu.Lock()
	delete(cn.table, corr)
	cn.mu.Unlock()
	cn.finishDrain()
}

// goaway handles GOAWAY: nothing new begins on the connection, and it ends when it is idle or the drain time is over.
func (cn *conn) goaway(g *wire.Goaway) {
	cn.c.cfg.logger.Info("node is going away", "address", cn.address, "code", g.Code, "message", g.Message,
		"drain", g.Drain)
	cn.mu.Lock()
	if !cn.draining {
		cn.draining = true
		cn.retired.Store(true)
		if g.Drain > 0 {
			cn.drainTimer = time.AfterFunc(g.Drain, func() { cn.fail(errGoaway) })
		}
	}
	cn.mu.Unlock()
	cn.c.removeConn(cn, g.Address)
	cn.finishDrain()
}

var errGoaway = errors.New("the node went away")

// finishDrain closes a draining connection when nothing is in flight on it any more.
func (cn *conn) finishDrain() {
	cn.mu.Lock()
	idle := cn.calls == 0 && cn.unacked.Load() == 0
	done := cn.draining && cn.err == nil && idle
	cn.mu.Unlock()
	if done {
		cn.fail(errGoaway)
	}
}

// sendWaiting resumes the producers that wait because of the node's in-flight limit. Call it after lowering unacked.
func (cn *conn) sendWaiting() {
	cn.mu.Lock()
	waiting := cn.waiting
	cn.waiting = nil
	draining := cn.draining
	cn.mu.Unlock()
	for _, p := range waiting {
		p.mu.Lock()
		if p.session != nil && p.session.cn == cn {
			p.waitsForRoom = false
			p.sendLocked()
		}
		p.mu.Unlock()
	}
	if draining {
		cn.finishDrain()
	}
}
