// Package calls has the steps that every call over gRPC, HTTP or the console passes: the rate limit, the identity, the
// list of clients, the quotas, the deadline and the metrics. Calls are named like the methods of gRPC.
package calls

import (
	"cmp"
	"context"
	"net"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/internal/timeline"
	"github.com/tidewire/tidewire/internal/timeline/actor"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// Deadline applies to calls that bring no deadline of their own, except streaming calls.
	Deadline = 30 * time.Second
	// checkInterval is how often the gate checks a running call again; see checkLater.
	checkInterval = time.Second
	// authenticateTimeout is how long Authenticate waits for other nodes.
	authenticateTimeout = 5 * time.Second
)

// Gate admits the calls of one node. Its methods are safe for concurrent use.
type Gate struct {
	Lane               // the rate limits of the known callers without a quota
	CutOff atomic.Bool // the node reaches no leader

	env      *env.Env
	guard    *access.Guard
	log      *zap.Logger
	lanes    sync.Map // a Lane for each quota, and for anonymous callers; see laneOf
	stopping context.Context
	end      context.CancelFunc
}

// NewGate returns the Gate of a node.
func NewGate(nodeEnv *env.Env, guard *access.Guard) *Gate {
	g := &Gate{Lane: newLane(), env: nodeEnv, guard: guard, log: nodeEnv.Log.Named("admin")}
	g.stopping, g.end = context.WithCancel(context.Background())
	return g
}

// Stop ends the streaming calls.
func (g *Gate) Stop() { g.end() }

// Call is one call. The front end sets the exported fields.
type Call struct {
	Conn          *Conn
	Method        string
	Authorization []string // the values of the header Authorization
	Agent         []string // the values of the header User-Agent
	Streaming     bool     // it is a streaming call, which has no deadline
	// Authorize returns an error if the caller may not make the call. If it is nil, every known client may.
	Authorize func(*auth.Identity) error
	Transit   *memory.Account // is charged for the request and the answer; may be nil

	id     *auth.Identity
	lease  *lease         // nil unless the call is a stream
	client *roster.Client // nil unless the call is about records
	meter  *quota.Meter   // pays for the records that are sent
}

type callKey struct{}

// Of returns the call of a context that comes from Serve.
func Of(ctx context.Context) *Call { return ctx.Value(callKey{}).(*Call) }

// Caller returns the identity of the caller, from a context that comes from Serve.
func Caller(ctx context.Context) *auth.Identity { return Of(ctx).id }

// AboutRecords reports whether a method is one of LogService.
func AboutRecords(method string) bool { return strings.HasPrefix(method, logService) }

var logService = "/" + logv1.LogService_ServiceDesc.ServiceName + "/"

var (
	errStopping = &wire.Error{
		Code:    wire.CodeShutdown,
		Bits:    wire.ErrorRetriable,
		Message: "the node is stopping: watch again elsewhere or later",
	}
	errCutOff = &wire.Error{
		Code:    wire.CodeNotLeader,
		Bits:    wire.ErrorRetriable,
		Message: "this node reaches no leader: call another node; records that have no answer yet may still be stored",
	}
)

// Serve calls serve if the caller may make the call. A panic in it fails this call, and no other. Its context ends when
// the caller may not continue.
func (g *Gate) Serve(ctx context.Context, c *Call, serve func(context.Context) error) (err error) {
	defer func() {
		if r := recover(); r != nil {
			g.env.Metrics.CallPanicked()
			err = g.internalError("panic in an admin call", c.Method, zap.Any("panic", r),
				zap.ByteString("stack", debug.Stack()))
		}
	}()
	if _, has := ctx.Deadline(); !has && !c.Streaming {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, Deadline)
		defer cancel()
	}
	ctx, end := context.WithCancelCause(context.WithValue(ctx, callKey{}, c))
	defer end(nil)
	if c.Streaming {
		c.lease = &lease{gate: g}
	}
	defer g.checkLater(ctx, c, end).Stop()
	c.id, err = g.allow(ctx, c)
	if err != nil {
		return err
	}
	if !AboutRecords(c.Method) {
		ctx = actor.With(ctx, timeline.UserOf(c.id.Name, c.id.Remote))
	}
	if c.Streaming {
		stop := context.AfterFunc(g.stopping, func() { end(errStopping) })
		defer stop()
		if c.id.Method == auth.MethodOIDC {
			stopExpiry := c.endAtExpiry(end)
			defer stopExpiry()
		}
	}
	c.meter = g.env.Usage.Meter(c.id.Principal())
	if !AboutRecords(c.Method) || c.Conn.Protocol == "" {
		return serve(ctx)
	}
	connected, err := g.enroll(c)
	if err != nil {
		return err
	}
	stop := context.AfterFunc(connected, func() { end(roster.Disconnected) })
	defer stop()
	err = connected.Err()
	if err == nil {
		err = serve(ctx)
	}
	if err != nil && connected.Err() != nil {
		return roster.Disconnected
	}
	return err
}

// allow authenticates and authorizes a call, and returns the caller's identity: that of its token, or of the
// connection's certificate.
func (g *Gate) allow(ctx context.Context, c *Call) (*auth.Identity, error) {
	id, err := g.Identify(ctx, c)
	switch {
	case err != nil:
		return nil, err
	case c.Authorize != nil:
		return id, c.Authorize(id)
	}
	return id, g.guard.Authorize(new(access.Answers), id, auth.DescribeNode, "")
}

// Identify returns the caller's identity, without checking its permissions.
func (g *Gate) Identify(ctx context.Context, c *Call) (*auth.Identity, error) {
	id := c.Conn.identity()
	for _, header := range c.credential() {
		if err := g.guard.Bearer(ctx, &id, header); err != nil {
			return nil, err
		}
	}
	if len(c.Agent) > 0 && strings.HasPrefix(c.Agent[0], link.MCPAgent) && !AboutRecords(c.Method) {
		id.Via = "mcp"
	}
	return &id, nil
}

// checkLater ends a call that publishes or reads at a partitioned node, and a streaming call that is not allowed any
// more. It uses timers, so that an idle call needs no goroutine for it.
func (g *Gate) checkLater(ctx context.Context, c *Call, end context.CancelCauseFunc) *time.Timer {
	return time.AfterFunc(checkInterval, func() {
		var err error
		switch {
		case ctx.Err() != nil:
			return
		case g.CutOff.Load() && AboutRecords(c.Method) && c.Method != logv1.LogService_WatchNode_FullMethodName:
			err = errCutOff
		case c.Streaming:
			_, err = g.allow(ctx, c)
			if err != nil {
				err = cmp.Or(c.CheckTokenExpiry(), err)
			}
		}
		if err != nil {
			end(err)
			return
		}
		g.checkLater(ctx, c, end)
	})
}

// ProvenName returns the user name that a call's certificate or token proves, or "". known is false if the node needs a
// name and the call proves none. It does not wait.
func (g *Gate) ProvenName(c *Call) (name string, known bool) {
	principal, known := g.principalOf(c)
	return auth.NameIn(principal), known
}

func (g *Gate) principalOf(c *Call) (principal string, known bool) {
	if g.env.Certs == nil { // the node serves callers without a name
		return "", true
	}
	principal = g.guard.Claimed(c.Conn.identity(), strings.Join(c.Authorization, ","))
	return principal, principal != ""
}

// Authenticate refuses a call whose sender the node does not know, so that its request need not be read. With
// rateLimited, the refusal counts against the rate. Serve still checks the sender's permissions.
func (g *Gate) Authenticate(ctx context.Context, c Call, rateLimited bool) error {
	if _, known := g.ProvenName(&c); known {
		return nil
	}
	if rateLimited {
		if _, err := g.AwaitRateLimit(&c); err != nil {
			return err
		}
	}
	if authorize := c.Authorize; authorize != nil {
		c.Authorize = func(id *auth.Identity) error {
			if g.guard.Claimed(*id, "") != "" { // another node has just created the token
				return nil
			}
			return authorize(id) // explains and audits the refusal
		}
	}
	ctx, cancel := context.WithTimeout(ctx, authenticateTimeout)
	defer cancel()
	_, err := g.allow(ctx, &c)
	return err
}

// Observe counts and logs a call that has ended. It never logs what the call carried.
func (g *Gate) Observe(method string, from net.Conn, began time.Time, code codes.Code) {
	g.env.Metrics.Call(method, code)
	level := zap.DebugLevel
	if code == codes.Internal || code == codes.DataLoss || code == codes.Unknown {
		level = zap.WarnLevel
	}
	if line := g.log.Check(level, "admin call"); line != nil {
		line.Write(zap.String("method", method), zap.Stringer("code", code), zap.Duration("took", time.Since(began)),
			zap.Stringer("peer", from.RemoteAddr()))
	}
}
