// Package admin creates and changes streams and consumers, and reads their lag. It uses the addresses and credentials
// of a client:
//
//	a := admin.New(c)
//	defer a.Close()
//	err := a.CreateOrUpdateStream(ctx, admin.Stream{Name: "orders", Partitions: 8, MaxAge: 7 * 24 * time.Hour})
//	err = a.CreateConsumer(ctx, admin.Consumer{Name: "billing", Filters: []string{"orders.>"}})
//
// A zero field keeps the current setting, or gives a new stream or consumer the default. None removes a limit.
//
// A call retries through lost connections and elections until its context ends. If it ends that way, the change may be
// made in part: repeat the call. Errors match those of package client, such as ErrDenied, and ErrMalformed for an invalid
// value.
//
// This is a separate package because it links gRPC. proto/admin/v1 has the complete admin API.
package admin

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/internal/text/errorinfo"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// None removes a limit, as in MaxAge: admin.None.
const None = -1

// maxReplyBytes leaves room for a page of consumers that each read thousands of streams.
const maxReplyBytes = 256 << 20

// Admin makes calls to the admin API. It is safe for concurrent use.
type Admin struct {
	access  link.Access
	cluster string

	mu    sync.Mutex
	conns map[string]*grpc.ClientConn // by address; nil after Close
	named map[string]string           // by a node's address: the separate address of its admin API, if it has named one
}

// New returns an Admin that connects at its first call. c must stay open while it is in use.
func New(c *client.Client) *Admin {
	cluster := c.Server().Cluster
	return &Admin{
		access:  link.AccessOf(c),
		cluster: hex.EncodeToString(cluster[:]),
		conns:   make(map[string]*grpc.ClientConn),
		named:   make(map[string]string),
	}
}

// Close closes the connections of the Admin, but not the client.
func (a *Admin) Close() (err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, conn := range a.conns {
		err = errors.Join(err, conn.Close())
	}
	a.conns = nil
	return err
}

// call makes an idempotent call. It repeats it while it may succeed later, at another node if one is unavailable.
func (a *Admin) call(ctx context.Context, method string, request, reply any) error {
	ctx = metadata.NewOutgoingContext(ctx, metadata.Pairs(logv1.ClusterHeader, a.cluster))
	var last error // the last retriable error
	for attempt := 0; ; attempt++ {
		address, err := a.access.Address(ctx, status.Code(last) == codes.Unavailable)
		if err != nil {
			return endedBy(err, last)
		}
		token, again, err := a.access.Token(ctx)
		noToken := err != nil
		if !noToken {
			err = a.callAt(withToken(ctx, token), address, method, request, reply)
		}
		switch {
		case err == nil:
			return nil
		case noToken, retriable(err), again(clientError(err)):
			last = err
		case ctx.Err() == nil && status.Code(err) != codes.DeadlineExceeded: // the node's timer may fire first
			return clientError(err)
		}
		if err := a.access.Backoff(ctx, attempt); err != nil {
			return endedBy(err, last)
		}
	}
}

func withToken(ctx context.Context, token string) context.Context {
	if token == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token)
}

// callAt makes one call to a node. It follows the node to the address of its admin API.
func (a *Admin) callAt(ctx context.Context, address, method string, request, reply any) error {
	for first := true; ; first = false {
		conn, err := a.connTo(address)
		if err != nil {
			return err
		}
		err = conn.Invoke(ctx, method, request, reply)
		if status.Code(err) != codes.Unavailable {
			return err
		}
		conn.ResetConnectBackoff()
		info := errorinfo.Decode(err)
		a.mu.Lock()
		a.named[address] = link.AdminAddress(address, info.Address)
		a.mu.Unlock()
		if !first || info.Reason != link.AdminElsewhere {
			return err
		}
	}
}

// connTo returns the gRPC connection to the admin API of the node at an address, and creates it if needed.
func (a *Admin) connTo(address string) (*grpc.ClientConn, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.conns == nil {
		return nil, client.ErrClosed
	}
	address = cmp.Or(a.named[address], address)
	if conn := a.conns[address]; conn != nil {
		return conn, nil
	}
	conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithUserAgent(a.access.Name),
		grpc.WithContextDialer(a.access.Dial), grpc.WithTransportCredentials(insecure.NewCredentials()), // Dial adds TLS
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxReplyBytes)),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 3 * time.Second}))
	if err == nil {
		a.conns[address] = conn
	}
	return conn, err
}
