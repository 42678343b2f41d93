package admin

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/tap"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/memory"
	"github.com/tidewire/tidewire/broker/internal/quota"
	"github.com/tidewire/tidewire/broker/internal/roster"
	"github.com/tidewire/tidewire/internal/explain"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// A call costs far more than a publish, even if the client cancels it at once (CVE-2023-44487). So all calls of a lane get callRate a
// second, after a burst. Health checks have the same rate for themselves, so that other calls cannot block them. Above the rate, the
// connections wait, each with its next call, in the order in which the calls came. A call that would have to wait longer than callMaxWait
// is refused.
//
// Refusing costs time as well. So a connection is closed, and its calls under way end, when callRefusals of its calls were refused, in
// addition to an eighth of those that were admitted.
const (
	callRate     = 500
	callBurst    = 100
	callMaxWait  = 100 * time.Millisecond
	callRefusals = 8
)

// recordRate is how many calls of LogService a second all clients together may make. That is about what two processors can serve. A client that
// publishes more needs ProduceStream, where a record costs much less.
const recordRate = 10_000

// lane has the rates that some callers share. Callers without an identity have a lane, the clients of each quota have one, and all others
// have one. So none of these can use up the rates of another.
type lane struct{ calls, checks, records *rate.Limiter }

func newLane() lane {
	return lane{rate.NewLimiter(callRate, callBurst), rate.NewLimiter(callRate, callBurst), rate.NewLimiter(recordRate, recordRate/10)}
}

// strangers is the key of the lane for callers without an identity. No quota has this name.
const strangers = auth.Everyone

// laneOf returns the lane of a call. It does not wait.
func (s *Server) laneOf(conn net.Conn, authorization []string) lane {
	name, known := s.claimed(identityOf(conn), authorization)
	key := strangers
	if tabs := quota.Of(s.cfg.Node).Meter(name).Tabs(); len(tabs) > 0 {
		key = tabs[0].Who
	} else if known {
		return s.lane
	}
	own, ok := s.lanes.Load(key)
	if !ok {
		own, _ = s.lanes.LoadOrStore(key, newLane())
	}
	return own.(lane)
}

// The refusals of calls above the rates.
var errOverloaded, errRecordsOverloaded = overloaded(callRate), overloaded(recordRate)

func overloaded(limit int) error {
	id := explain.Wire(uint16(wire.CodeOverloaded))
	return build(codes.ResourceExhausted, fmt.Sprintf("more than %d calls a second, over all clients of this node that share this rate: call less often", limit),
		&errdetails.ErrorInfo{Reason: wire.CodeOverloaded.String(), Domain: domain,
			Metadata: map[string]string{"id": id.String(), "limit": strconv.Itoa(limit)}},
		&errdetails.RetryInfo{RetryDelay: durationpb.New(callMaxWait)}, help(id))
}

// turn waits until a call may begin. It returns false if that would take longer than callMaxWait.
func (s *Server) turn(calls *rate.Limiter) bool {
	if calls.Allow() { // below the rate there is no deadline, which a pause of the node could use up
		return true
	}
	wait, cancel := context.WithTimeout(s.ending, callMaxWait)
	defer cancel()
	return calls.Wait(wait) == nil || s.ending.Err() != nil // when the server ends, the handlers answer that the node stops
}

// admit lets a call begin. gRPC calls it on the goroutine that reads the connection. So a call that waits here costs no goroutine, and the
// node reads nothing else from that client meanwhile.
func (s *Server) admit(ctx context.Context, info *tap.Info) (context.Context, error) {
	began := time.Now()
	from := callerOf(ctx)
	if from.closed() { // gRPC had read this call before the connection was closed
		return nil, errOverloaded
	}
	lane := s.laneOf(from.conn, info.Header.Get("authorization"))
	calls, refusal := lane.calls, errOverloaded
	if isLogService(info.FullMethodName) {
		calls, refusal = lane.records, errRecordsOverloaded
	} else if at := from.adminElsewhere(); at != "" {
		calls, refusal = nil, build(codes.Unavailable, fmt.Sprintf("this address serves only clients: the node has %s for the admin API", at))
	} else if strings.HasPrefix(info.FullMethodName, "/"+healthpb.Health_ServiceDesc.ServiceName+"/") {
		calls = lane.checks
	}
	if meant := info.Header.Get(logv1.ClusterHeader); len(meant) > 0 && meant[0] != s.clusterID() {
		calls, refusal = nil, build(codes.Unavailable, "this address leads to another cluster than the one that the call is meant for")
	}
	if calls != nil && s.turn(calls) {
		from.admitted++
		c, err := from.meter.begin(sizeOfCall(info.Header))
		if err != nil {
			err = s.status(info.FullMethodName, nil, err)
			s.observe(ctx, info.FullMethodName, began, err)
			return nil, err
		}
		return context.WithValue(ctx, callKey{}, c), nil
	}
	s.observe(ctx, info.FullMethodName, began, refusal)
	if from.refused++; from.closed() {
		_ = from.conn.Close()
	}
	return nil, refusal
}

// caller is a connection. Its calls find it in their context. Only the goroutine that reads the connection uses it.
type caller struct {
	conn              net.Conn
	meter             *meter      // nil: the connection is not one of gRPC
	door              string      // under which its clients are on the roster
	clients           *logClients // nil for the console, which is no client
	refused, admitted int         // calls
}

func (*caller) AuthType() string { return "none" }

// adminElsewhere returns the address of the admin API if the connection is one of the port for clients, and that port serves only LogService.
func (c *caller) adminElsewhere() string {
	if conn, ok := c.conn.(interface{ AdminElsewhere() string }); ok {
		return conn.AdminElsewhere()
	}
	return ""
}

func (c *caller) closed() bool { return c.refused >= callRefusals+c.admitted/8 }

// callerOf returns the caller from any context that gRPC gives.
func callerOf(ctx context.Context) *caller {
	p, _ := peer.FromContext(ctx)
	return p.AuthInfo.(*caller)
}

// callers are the credentials of the server. They make a caller of each connection, and agree on nothing with the client.
type callers struct{ memory *memory.Memory }

func (c callers) ServerHandshake(conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	m := newMeter(conn, c.memory)
	return m, &caller{conn: conn, meter: m, door: roster.GRPC, clients: &m.clients}, nil
}

func (callers) ClientHandshake(context.Context, string, net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return nil, nil, errors.New("these credentials are for a server")
}

func (callers) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: "none"}
}
func (c callers) Clone() credentials.TransportCredentials { return c }
func (callers) OverrideServerName(string) error           { return nil }

// connEnds ends every context of a connection when the connection ends. gRPC (1.85.0) does not end the context of a call that the tap
// handle refuses, and the client may have given that call a deadline in a thousand years.
type connEnds struct{ stats.Handler }

type connEnd struct{}

// TagConn implements stats.Handler.
func (h connEnds) TagConn(ctx context.Context, info *stats.ConnTagInfo) context.Context {
	ctx, end := context.WithCancel(h.Handler.TagConn(ctx, info))
	return context.WithValue(ctx, connEnd{}, end)
}

// HandleConn implements stats.Handler.
func (h connEnds) HandleConn(ctx context.Context, s stats.ConnStats) {
	h.Handler.HandleConn(ctx, s)
	if _, ends := s.(*stats.ConnEnd); ends {
		ctx.Value(connEnd{}).(context.CancelFunc)()
	}
}
