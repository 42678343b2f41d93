package admin

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/tap"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/frontend/h2flow"
	"github.com/tidewire/tidewire/internal/network/link"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// Refusing a call costs time, so the server closes a connection that is refused too often. The limit is maxRefusedCalls
// plus an eighth of the admitted calls. Closing the connection also ends its calls in progress.
const maxRefusedCalls = 8

// admit applies the rate limit before a call begins. gRPC calls it on the goroutine that reads the connection. So a
// call that waits here costs no goroutine, and the node reads nothing else from that client meanwhile.
func (s *Server) admit(ctx context.Context, info *tap.Info) (_ context.Context, err error) {
	began := time.Now()
	from := callerOf(ctx)
	method := info.FullMethodName
	var name string
	wantedCluster := info.Header.Get(logv1.ClusterHeader)
	adminAddress := from.separateAdminAddress()
	switch {
	case from.refusedTooOften(): // gRPC had read this call before the connection was closed
		return nil, net.ErrClosed
	case len(wantedCluster) > 0 && wantedCluster[0] != s.env.Identity.ClusterHex:
		err = newStatusError(codes.Unavailable,
			"this address leads to another cluster than the one that the call is meant for")
	case adminAddress != "" && !calls.AboutRecords(method):
		err = newStatusError(codes.Unavailable,
			fmt.Sprintf("this address serves only clients: the node has %s for the admin API", adminAddress),
			&errdetails.ErrorInfo{
				Reason:   link.AdminElsewhere,
				Domain:   domain,
				Metadata: map[string]string{"address": adminAddress},
			})
	default:
		name, err = s.gate.AwaitRateLimit(&calls.Call{
			Conn:          from.conn,
			Method:        method,
			Authorization: info.Header.Get("authorization"),
		})
	}
	if err != nil {
		from.refused++
		if from.refusedTooOften() {
			_ = from.conn.Close()
		}
		return nil, s.finish(ctx, method, nil, began, err)
	}
	from.admitted++
	c, err := from.meter.Begin(name, info.Header)
	if err != nil {
		return nil, s.finish(ctx, method, nil, began, err)
	}
	c.CheckLarge = func(ctx context.Context, size int) error { return s.checkLargeRequest(ctx, method, size) }
	return h2flow.WithCall(ctx, c), nil
}

// caller is the state of one client connection. Its calls find it in their context. Only the goroutine that reads the
// connection changes it.
type caller struct {
	conn              *calls.Conn
	meter             *h2flow.Meter // nil: the connection is not one of gRPC
	refused, admitted int           // calls
}

func (*caller) AuthType() string { return "none" }

// separateAdminAddress returns the address of the admin API if the connection is one of the port for clients, and that
// port serves only LogService.
func (c *caller) separateAdminAddress() string {
	if conn, ok := c.conn.Conn.(interface{ AdminElsewhere() string }); ok {
		return conn.AdminElsewhere()
	}
	return ""
}

// refusedTooOften reports whether the connection has reached the limit described at maxRefusedCalls.
func (c *caller) refusedTooOften() bool { return c.refused >= maxRefusedCalls+c.admitted/8 }

// callerOf returns the caller from any context that gRPC gives.
func callerOf(ctx context.Context) *caller {
	p, _ := peer.FromContext(ctx)
	return p.AuthInfo.(*caller)
}

// callerCredentials is the server's credentials.TransportCredentials. It performs no handshake: it only attaches a
// caller and a meter to each connection.
type callerCredentials struct{ memory *memory.Memory }

func (c callerCredentials) ServerHandshake(conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	m := h2flow.NewMeter(conn, c.memory)
	return m, &caller{conn: m.Conn, meter: m}, nil
}

func (callerCredentials) ClientHandshake(context.Context, string, net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return nil, nil, errors.New("these credentials are for a server")
}

func (callerCredentials) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: "none"}
}
func (c callerCredentials) Clone() credentials.TransportCredentials { return c }
func (callerCredentials) OverrideServerName(string) error           { return nil }

// cancelOnClose ends every context of a connection when the connection ends. gRPC (1.85.0) does not end the context of
// a call that the tap handle refuses, and the client may have given that call a deadline in a thousand years.
type cancelOnClose struct{ stats.Handler }

// cancelKey is the context key of the function that cancels a connection's context.
type cancelKey struct{}

// TagConn implements stats.Handler.
func (h cancelOnClose) TagConn(ctx context.Context, info *stats.ConnTagInfo) context.Context {
	ctx, end := context.WithCancel(h.Handler.TagConn(ctx, info))
	return context.WithValue(ctx, cancelKey{}, end)
}

// HandleConn implements stats.Handler.
func (h cancelOnClose) HandleConn(ctx context.Context, s stats.ConnStats) {
	h.Handler.HandleConn(ctx, s)
	if _, ends := s.(*stats.ConnEnd); ends {
		ctx.Value(cancelKey{}).(context.CancelFunc)()
	}
}
