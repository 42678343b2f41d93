package catalog

import (
	"context"
	"crypto/hkdf"
	"crypto/sha256"
	"fmt"
	"io"
	"log"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/serf/serf"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/raft"
)

// GossipConfig configures a Gossip. All fields are required.
type GossipConfig struct {
	// Node describes this node: its ID, Incarnation, Boot, Run and the Address at which others reach it.
	Node Node
	// Cluster and Secret produce the key that encrypts and authenticates all gossip. Messages from other clusters are
	// ignored.
	Cluster, Secret string
	// Listen is the address where the node accepts connections. Gossip packets use the UDP port with the same number.
	Listen net.Addr
	// Dial connects to the node at address, and that node passes the connection to its Gossip.Serve. Dial must return
	// when ctx ends.
	Dial func(ctx context.Context, address string) (net.Conn, error)
	// Runs is called when a node runs, with its address. It may report an older start of a node after a newer one; the
	// start with the higher Boot is the current one.
	Runs func(Node)
	// Failed is called when a start of a node has answered nobody for some seconds without having announced that it
	// stops.
	Failed func(Node)
	// Logger gets the messages of Serf and memberlist at debug level.
	Logger *zap.Logger
}

const (
	// probeInterval is how often a node checks whether one other node runs. A node that does not answer counts as
	// failed about five intervals later.
	probeInterval = 2 * time.Second
	// gossipInterval is how often a node passes on news.
	gossipInterval = 200 * time.Millisecond
	// syncInterval is how often a node compares all members with one other node, in case news got lost. Each time needs
	// a TLS handshake, which can delay the catalog's heartbeats on a narrow link. Join compares them too, after each
	// reconnect.
	syncInterval = 5 * time.Minute
	// leaveTime is the longest time for each of the two messages with which a node announces that it stops. It is long
	// enough to send each message at least once.
	leaveTime = gossipInterval + 20*time.Millisecond
	// forgetAfter is how long the others remember a node that has stopped or failed.
	forgetAfter = time.Minute
)

// Gossip tells the nodes of a cluster where the others run (Serf): each node passes on what it knows to some others. A
// node that reaches any other node finds all of them, even if every address has changed. Gossip only gives hints. The
// catalog decides which nodes belong to the cluster, and Raft decides which node leads.
//
// Each start of a node is a separate member, "node.incarnation.boot". Otherwise the others would refuse a node that
// failed and started again at another address, until all of them have noticed the failure.
type Gossip struct {
	cfg       GossipConfig
	transport *gossipTransport
	serf      *serf.Serf
	logger    *log.Logger // of Serf and memberlist
	events    chan serf.Event
	notifying sync.WaitGroup
	leaveOnce sync.Once
}

// StartGossip starts gossip on a node that knows no other node yet.
//
// Errors: the UDP port cannot be opened, or the node's own address cannot be resolved.
func StartGossip(ctx context.Context, cfg GossipConfig) (*Gossip, error) {
	key, err := hkdf.Key(sha256.New, []byte(cfg.Secret), []byte(cfg.Cluster), "tidewire gossip 1", 32)
	if err != nil {
		return nil, err
	}
	// When Serf shuts down, it may send up to 1,024 more events, and it would wait forever for room in the channel.
	g := &Gossip{cfg: cfg, events: make(chan serf.Event, 2048)}
	g.transport, err = newGossipTransport(ctx, &g.cfg)
	if err != nil {
		return nil, err
	}
	g.logger, err = zap.NewStdLogAt(cfg.Logger, zap.DebugLevel)
	if err != nil {
		return nil, err
	}

	c := serf.DefaultConfig()
	c.NodeName = memberName(cfg.Node.Server(), cfg.Node.Boot)
	c.Tags = map[string]string{"address": cfg.Node.Address, "run": cfg.Node.Run}
	c.EventCh = g.events
	c.Logger = g.logger
	c.LogOutput = nil
	c.DisableCoordinates = true
	c.EnableNameConflictResolution = false
	c.BroadcastTimeout = leaveTime
	c.LeavePropagateDelay = 0
	// In effect, Serf never reconnects: the caller calls Join again when it is connected to the node.
	c.ReconnectInterval = 24 * time.Hour
	c.ReconnectTimeout = forgetAfter
	c.TombstoneTimeout = forgetAfter

	m := c.MemberlistConfig
	m.Transport = g.transport
	m.SecretKey = key
	m.Logger = g.logger
	m.ProbeInterval = probeInterval
	m.GossipInterval = gossipInterval
	m.PushPullInterval = syncInterval
	// After ProbeTimeout, memberlist opens a connection, whose handshake adds to the load of a slow link.
	m.ProbeTimeout = probeInterval * 3 / 4
	m.AwarenessMaxMultiplier = 1 // a probe takes one interval at most
	m.EnableCompression = false  // there is little to compress
	g.serf, err = serf.Create(c)
	if err != nil {
		_ = g.transport.Shutdown()
		return nil, err
	}
	g.notifying.Go(g.notify)
	return g, nil
}

// notify passes the events of Serf to Runs and Failed.
func (g *Gossip) notify() {
	for {
		select {
		case e := <-g.events:
			event, ok := e.(serf.MemberEvent)
			if !ok {
				continue
			}
			for _, m := range event.Members {
				n, err := memberNode(&m)
				switch {
				case err != nil:
					g.cfg.Logger.Debug("gossip has a member whose name this version cannot read", zap.Error(err))
				case n.ID == g.cfg.Node.ID: // this node, or an earlier start of it
				case event.Type == serf.EventMemberJoin:
					g.cfg.Runs(n)
				case event.Type == serf.EventMemberFailed:
					g.cfg.Failed(n)
				}
			}
		case <-g.serf.ShutdownCh():
			return
		}
	}
}

func memberName(server raft.ServerID, boot uint64) string { return fmt.Sprintf("%s.%d", server, boot) }

func memberNode(m *serf.Member) (n Node, err error) {
	if _, err := fmt.Sscanf(m.Name, "%d.%d.%d", &n.ID, &n.Incarnation, &n.Boot); err != nil {
		return n, fmt.Errorf("member %q: %w", m.Name, err)
	}
	n.Address = m.Tags["address"]
	n.Run = m.Tags["run"]
	return n, nil
}

// Join exchanges all known members with one start of a node, unless that start is a member already.
func (g *Gossip) Join(ctx context.Context, server raft.ServerID, boot uint64, address string) error {
	for _, m := range g.serf.Members() {
		if m.Name == memberName(server, boot) && m.Status == serf.StatusAlive {
			return nil
		}
	}
	at, err := resolve(ctx, address)
	if err != nil {
		return err
	}
	const ignoreOldEvents = true
	_, err = g.serf.Join([]string{at.String()}, ignoreOldEvents)
	return err
}

// Serve serves a connection that another node has opened with Dial, and closes it.
func (g *Gossip) Serve(conn net.Conn) { g.transport.serve(conn) }

// Leave tells the others that this node stops, so that they do not count it as failed. It takes less than half a second.
func (g *Gossip) Leave() { g.leaveOnce.Do(func() { _ = g.serf.Leave() }) }

// Close stops gossip. Only a probe of a node that does not answer may continue in memory, for less than probeInterval.
// It logs nothing.
func (g *Gossip) Close() {
	_ = g.serf.Shutdown()
	g.logger.SetOutput(io.Discard)
	g.notifying.Wait()
}
