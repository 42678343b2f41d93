package client

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
)

// DefaultPort is the port that the client uses if an address has none.
const DefaultPort = "7420"

// Client is a connection to a cluster. It has one TCP connection to each node that it needs:
// one for requests about the cluster, others to the leaders of the partitions that it publishes
// to, and to replicas of the partitions that it reads. All methods are safe for concurrent use.
//
// If a connection is lost, the client reconnects by itself. Meanwhile calls wait until their context ends. The client
// also leaves a node that is partitioned from the other nodes.
type Client struct {
	cfg       config
	shared    *link.Shared // set only in a shared client: one that runs inside a node and serves many callers
	security  security
	addresses []string     // the addresses given to Connect
	seed      maphash.Seed // decides the order in which this client tries nodes

	ctx    context.Context // Close ends it after the flush
	cancel context.CancelFunc
	wg     sync.WaitGroup // all goroutines of the client

	budget       budget
	callbacks    callbacks
	topology     topology
	failures     failures
	batches      batches
	stats        counters
	batchLimit   atomic.Int64              // the node's limit for a batch, in bytes
	rotation     atomic.Uint64             // counts calls of rankNodes, so that subscriptions use the replicas round-robin
	throttle     atomic.Pointer[refusal]   // the last refusal because of a stream's rate limit
	tokenRefusal atomic.Pointer[error]     // why the client waits for another token; nil if it does not
	diskFull     atomic.Pointer[time.Time] // when a node first reported a full disk; see shouldRetry
	moves        atomic.Uint64             // counts producers that ended because their stream was deleted
	replaced     chan struct{}             // tells supervise that another connection is the main one

	mu               sync.Mutex
	closing          bool                 // Close was called: nothing new begins
	current          *conn                // the main connection, for requests about the cluster; nil while there is none
	lastMain         *conn                // the main connection, or the one before
	currentSet       chan struct{}        // closed when current or lockedOut is set
	lockedOut        error                // why no node accepts the client any more; nil while there is a connection
	goawayAddress    string               // the address that the node of the main connection named in its GOAWAY, or empty
	lastServer       Server               // the node of the main connection, or of the one before
	conns            map[uint64]*conn     // by node: the connections that can take new requests, current included
	endpoints        map[string]*endpoint // by address
	dialed           chan struct{}        // closed and replaced when an attempt to connect ends
	penalties        map[uint64]penalty   // by node
	producers        map[*producer]struct{}
	subs             map[*Subscription]struct{}
	members          map[*member]struct{}    // consumers and queues; nil until there is one
	followingStreams bool                    // followStreams runs
	watches          map[string]*streamWatch // by their filter
	producer         identity                // shared by the producers of all partitions
	closed           chan struct{}           // closed when Close is done
	closeErr         error
}

// identity is the id of an idempotent producer, as a node gave it. If it is zero, the client has none yet.
type identity struct {
	id    uint64
	epoch uint16
}

// Server describes the node that the client is connected to, or was connected to last.
type Server struct {
	Address    string
	Cluster    [16]byte
	Node       uint64
	Software   string
	BatchLimit int // the largest batch of several records that the node takes, in bytes; see Stream.MaxRecordBytes
}

// Connect connects to the first of the addresses that answers. An address is "host:port"; commas separate several
// addresses. Without a port, the port is 7420. Connect tries each address once, and fails if none answers. If an
// address is silent for a second, it also tries the next. From then on the client finds the cluster by itself, at these
// addresses and at those of all other nodes. The addresses may be forwarded ports, or a TCP load balancer that spreads
// connections over all nodes. ctx limits only the duration of Connect.
func Connect(ctx context.Context, addresses string, opts ...Option) (*Client, error) {
	c := &Client{cfg: defaults(), shared: link.SharedOf(ctx)}
	for _, o := range opts {
		o(&c.cfg)
	}
	if err := c.cfg.validate(); err != nil {
		return nil, err
	}
	var err error
	c.security, err = c.cfg.loadSecurity()
	if err != nil {
		return nil, err
	}
	for a := range strings.SplitSeq(addresses, ",") {
		a, err := address(strings.TrimSpace(a))
		if err != nil {
			return nil, err
		}
		c.addresses = append(c.addresses, a)
	}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.currentSet = make(chan struct{})
	c.replaced = make(chan struct{}, 1)
	c.closed = make(chan struct{})
	c.seed = maphash.MakeSeed()
	c.rotation.Store(rand.Uint64N(1 << 32))
	c.conns = make(map[uint64]*conn)
	c.endpoints = make(map[string]*endpoint)
	c.dialed = make(chan struct{})
	c.penalties = make(map[uint64]penalty)
	c.producers = make(map[*producer]struct{})
	c.subs = make(map[*Subscription]struct{})
	c.budget.limit = int64(c.cfg.maxInFlight)
	c.callbacks.wake = make(chan struct{}, 1)
	c.topology.init(c)

	cn, err := c.dialFirst(ctx)
	if err != nil {
		c.cancel()
		c.security.tokens.Close()
		return nil, err
	}
	c.mu.Lock()
	c.serveLocked(cn)
	c.useLocked(cn)
	c.mu.Unlock()
	c.wg.Go(c.callbacks.run)
	c.wg.Go(c.supervise)
	return c, nil
}

// dialFirst returns a connection to the first of the addresses that answers. It ends all other attempts.
func (c *Client) dialFirst(ctx context.Context) (*conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var (
		attempts sync.WaitGroup
		first    atomic.Pointer[conn]
	)
	errs := make([]error, len(c.addresses))
	for i, a := range c.addresses {
		ended := make(chan struct{})
		attempts.Go(func() {
			defer close(ended)
			cn, err := c.dial(ctx, a)
			switch {
			case err != nil:
				errs[i] = err
			case first.CompareAndSwap(nil, cn):
				cancel()
			default:
				cn.nc.Close()
			}
		})
		select {
		case <-ended:
		case <-time.After(nodeTimeout):
		}
		if ctx.Err() != nil {
			break
		}
	}
	attempts.Wait()
	if cn := first.Load(); cn != nil {
		return cn, nil
	}
	return nil, errors.Join(errs...)
}

// address adds the default port to an address that has none.
func address(a string) (string, error) {
	if a == "" {
		return "", errors.New("tidewire: the address is empty; use host:port, for example 127.0.0.1:7420")
	}
	if _, _, err := net.SplitHostPort(a); err == nil {
		return a, nil
	}
	host := strings.TrimSuffix(strings.TrimPrefix(a, "["), "]")
	if strings.Contains(host, ":") && net.ParseIP(host) == nil {
		return "", fmt.Errorf("tidewire: address %q is neither host nor host:port", a)
	}
	return net.JoinHostPort(host, DefaultPort), nil
}

func (c *Client) reportState(s State, err error) {
	if c.cfg.state != nil {
		c.cfg.state(s, err)
	}
}

// Server returns the node that the client is connected to, or was connected to last.
func (c *Client) Server() Server {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lastServer
}

// Close waits until all records are acknowledged, but at most for the close timeout (WithCloseTimeout). Then it ends
// all subscriptions and disconnects. Records that are still unacknowledged fail with ErrClosed. If such a record was
// already sent, its error also matches ErrUnknownOutcome. Close returns the error that Flush would return, or else
// those of closing the consumers and queues that are still open.
//
// Close waits for every goroutine of the client, including callbacks of PublishAsync, so a callback must not call Close.
func (c *Client) Close() error {
	c.mu.Lock()
	if c.closing {
		c.mu.Unlock()
		<-c.closed
		return c.closeErr
	}
	c.closing = true
	c.mu.Unlock()

	ctx, cancel := context.WithTimeout(context.Background(), c.cfg.closeTimeout)
	err := c.flushAll(ctx)
	if ctx.Err() != nil { // the remaining records fail below, with a more precise error
		err = nil
	}
	membersErr := c.closeMembers(ctx)
	cancel()

	c.cancel()
	c.mu.Lock()
	producers := c.producers
	subs := c.subs
	c.producers = nil
	c.subs = nil
	c.mu.Unlock()
	for s := range subs {
		s.end(ErrClosed)
	}
	for p := range producers {
		p.close()
	}
	c.budget.close()
	c.callbacks.close()
	c.wg.Wait()
	c.security.tokens.Close()
	c.reportState(Closed, nil)
	if err == nil {
		err = c.failures.take()
	}
	if err == nil {
		err = membersErr
	}
	c.closeErr = err
	close(c.closed)
	return err
}

// spawn runs f in a goroutine that Close waits for. If Close has
// already ended the producers, spawn returns false and does not run f.
func (c *Client) spawn(f func()) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.producers == nil {
		return false
	}
	c.wg.Go(f)
	return true
}

// backoff returns a random wait before the next attempt: between half and all of backoffMin*2^attempt, and at most
// backoffMax.
func (c *config) backoff(attempt int) time.Duration {
	d := backoff.Doubled(c.backoffMin, c.backoffMax, attempt)
	return d/2 + rand.N(d/2+1)
}
