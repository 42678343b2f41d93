package kafka

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/broker/internal/frontend/port"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
)

// Server serves the Kafka clients of a node.
type Server struct {
	*env.Env
	guard    *access.Guard
	peers    *peer.Peers
	replicas *replica.Replicas
	engine   *engine.Engine
	port     *port.Port

	converters        chan *converter           // one for each core, which bounds the memory for unpacked batches
	lastMemberRequest atomic.Pointer[time.Time] // when a member of a group last found its coordinator here
	lastRackFetch     atomic.Pointer[time.Time] // when a client last sent a Fetch with a zone

	reading     context.Context // ends when the connections shall take no more requests
	stopReading context.CancelFunc
	open        context.Context // ends when they shall close
	closeAll    context.CancelFunc
	accepting   sync.WaitGroup
	conns       env.Tasks
	connected   sync.Map // the keys are all *conn
}

// New returns the Server of a node. It starts nothing.
func New(
	nodeEnv *env.Env, guard *access.Guard, peers *peer.Peers, replicas *replica.Replicas, en *engine.Engine, pt *port.Port,
) *Server {
	srv := &Server{
		Env:        nodeEnv,
		guard:      guard,
		peers:      peers,
		replicas:   replicas,
		engine:     en,
		port:       pt,
		converters: make(chan *converter, port.Cores),
	}
	for range port.Cores {
		srv.converters <- new(converter)
	}
	srv.open, srv.closeAll = context.WithCancel(nodeEnv.Ctx)
	srv.reading, srv.stopReading = context.WithCancel(srv.open)
	return srv
}

// Start serves the connections that the port hands over, until Drain or Disconnect.
func (srv *Server) Start() {
	srv.accepting.Go(func() {
		for {
			c, err := srv.port.Kafka.Accept()
			if err != nil {
				return
			}
			if !srv.conns.Go(func() { srv.serve(c.(*port.Detached)) }) {
				_ = c.Close()
			}
		}
	})
}

// DropWaiting closes the connections that wait for a response. While the disk hangs, it may never come.
func (srv *Server) DropWaiting() {
	for key := range srv.connected.Range {
		if c := key.(*conn); c.unwritten.Load() > 0 {
			srv.Requests.Go(c.hangUp) // closing a TLS connection can block
		}
	}
}

// heartbeatTime covers the usual interval of heartbeats, and a Fetch before one on its connection.
const heartbeatTime = 5 * time.Second

// AwaitMembers waits for the next heartbeats, if another node has just become the coordinator. sarama looks for that
// node only after a response tells it to, and rebalances if it cannot connect.
func (srv *Server) AwaitMembers(ctx context.Context) {
	if heard := srv.lastMemberRequest.Load(); heard != nil && !srv.Catalog.Leads() {
		ctx, cancel := context.WithDeadline(ctx, heard.Add(heartbeatTime))
		defer cancel()
		<-ctx.Done()
	}
}

// Drain answers the requests that have arrived, and closes the connections. When ctx ends, it closes them at once.
func (srv *Server) Drain(ctx context.Context) {
	defer context.AfterFunc(ctx, srv.closeAll)()
	_ = srv.port.Kafka.Close()
	srv.stopReading()
	srv.accepting.Wait()
	srv.conns.End()
}

// Disconnect closes all connections, and tells the clients nothing. Drain must follow.
func (srv *Server) Disconnect() {
	_ = srv.port.Kafka.Close()
	srv.closeAll()
}
