package cli

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net"
	"net/http"
	"slices"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/internal/text/errorinfo"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// Admin makes one request about streams.
func (cn *Connection) Admin(ctx context.Context, what string, f func(context.Context, adminv1.StreamServiceClient) error) error {
	return cn.AdminCall(ctx, explain.StreamRequest, what, func(ctx context.Context, conn *grpc.ClientConn) error {
		return f(ctx, adminv1.NewStreamServiceClient(conn))
	})
}

// AdminCall makes one request to the admin API, at the next address if one cannot be asked; so it must be safe to repeat.
// It connects as other verbs do first: what is wrong with a connection is then said in the same words. id is of an error that tells none.
func (cn *Connection) AdminCall(ctx context.Context, id explain.ID, what string, f func(context.Context, *grpc.ClientConn) error) error {
	cl, err := cn.newClient(ctx)
	if err == nil {
		_ = cl.Close()
	} else if !errors.Is(err, errAdminPort) {
		return err
	}
	ctx, cancel := cn.Request(ctx)
	defer cancel()
	ctx, unanswered := watchChanges(ctx)
	err = cn.whileTransient(ctx, func() error {
		return cn.AskAdmin(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
			if err := cn.sameCluster(ctx, conn); err != nil {
				return err
			}
			return f(ctx, conn)
		})
	})
	if err == nil {
		return nil
	}
	if unanswered.Load() {
		what += Unsure
	}
	if status.Code(err) == codes.DeadlineExceeded {
		if why := cn.Trouble(); why != nil {
			return &problem.Error{ID: id, What: what, Err: why}
		}
	}
	return AdminProblem(id, what, err)
}

// leaderless reports whether err is NOT_LEADER from the admin API.
func leaderless(err error) bool { return HasCode(err, wire.CodeNotLeader) }

// HasCode reports whether err is an error of the admin API with this code.
func HasCode(err error, code wire.Code) bool { return errorinfo.Decode(err).Code == code }

// AskAdmin makes a request at the first address that serves the admin API. It tries the addresses that the user gave, and then those that
// the nodes there name for it (admin.listen). Behind a port mapping a named address may lead nowhere, or to another node.
func (cn *Connection) AskAdmin(ctx context.Context, f func(context.Context, *grpc.ClientConn) error) error {
	return cn.AskAdminAt(ctx, cn.Candidates(), f)
}

// AskAdminAt is AskAdmin for other addresses than those that the user gave.
func (cn *Connection) AskAdminAt(ctx context.Context, addresses []string, f func(context.Context, *grpc.ClientConn) error) error {
	if len(addresses) < 2 {
		return cn.askFirst(ctx, slices.Values(addresses), f)
	}
	usable, stop := cn.skippingSilent(ctx, addresses, silentAfter)
	defer stop()
	if err := cn.askFirst(ctx, usable, ifServing(f)); status.Code(err) != codes.Unavailable {
		return err
	}
	return cn.askFirst(ctx, usable, f)
}

// Answering returns the addresses at which a node of this cluster answers soon. From here, an address that a node
// advertises may lead nowhere, or to another cluster.
func (cn *Connection) Answering(ctx context.Context, advertised []string) []string {
	ctx, cancel := context.WithTimeout(ctx, cn.Timeout/5)
	defer cancel()
	found := make([]string, len(advertised))
	var asked sync.WaitGroup
	for i, address := range advertised {
		asked.Go(func() {
			if cn.AskAdminAt(ctx, []string{address}, cn.sameCluster) == nil {
				found[i] = address
			}
		})
	}
	asked.Wait()
	return slices.DeleteFunc(found, func(address string) bool { return address == "" })
}

// ifServing returns a request that makes f, unless the node says that it stops or is cut off from the others. Such a node knows less.
func ifServing(f func(context.Context, *grpc.ClientConn) error) func(context.Context, *grpc.ClientConn) error {
	return func(ctx context.Context, conn *grpc.ClientConn) error {
		said, _ := healthpb.NewHealthClient(conn).Check(ctx, new(healthpb.HealthCheckRequest)) // after an error, f fails as well
		if said.GetStatus() == healthpb.HealthCheckResponse_NOT_SERVING {
			return status.Error(codes.Unavailable, "the node is stopping, or is partitioned from the other nodes")
		}
		return f(ctx, conn)
	}
}

// askFirst makes a request at one address after the other, until a node is available. The error of a node without a leader comes before
// that of an address at which no node answers.
func (cn *Connection) askFirst(ctx context.Context, addresses iter.Seq[string], f func(context.Context, *grpc.ClientConn) error) (err error) {
	agent := grpc.WithUserAgent(cn.App.agent)
	for address := range addresses {
		next := cn.Proof.Admin(ctx, address, f, agent)
		if status.Code(next) != codes.Unavailable {
			return next
		}
		if !leaderless(err) {
			err = next
		}
	}
	for address := range addresses {
		other := cn.Proof.AdminAddress(ctx, address)
		if other == "" {
			continue
		}
		dialing, cancel := context.WithTimeout(ctx, cn.Timeout/4)
		c, lost := (&net.Dialer{}).DialContext(dialing, "tcp", other)
		cancel()
		if lost != nil {
			err = &namedError{address, other, Reason(lost)}
			continue
		}
		_ = c.Close()
		if err = cn.Proof.Admin(ctx, other, f, agent); errors.Is(err, errOtherCluster) {
			err = &namedError{address, other, err.Error()}
		}
		if status.Code(err) != codes.Unavailable {
			return err
		}
	}
	return err
}

// namedError says why the address that a node names for its admin API is of no use.
type namedError struct{ address, other, why string }

func (e *namedError) Error() string {
	return fmt.Sprintf("%s serves only clients, and names %s for the admin API, metrics and health: %s", e.address, e.other, e.why)
}

var errOtherCluster = errors.New("a node of another cluster answers there")

// sameCluster refuses a node of another cluster than the one that Connect found. If Connect found only an admin port, it learns the cluster.
func (cn *Connection) sameCluster(ctx context.Context, conn *grpc.ClientConn) error {
	got, err := adminv1.NewNodeServiceClient(conn).GetNode(ctx, &adminv1.GetNodeRequest{})
	if status.Code(err) == codes.PermissionDenied && cn.Cluster != "" {
		return nil // access control may let this user change streams, but not see the node
	}
	if err != nil {
		return err
	}
	if cn.Cluster == "" {
		cn.learn(got.Node.GetClusterId())
	}
	if got.Node.GetClusterId() != cn.Cluster {
		return errOtherCluster
	}
	return nil
}

// AdminAddress is where the node at address serves HTTP and gRPC if it is not there, as it says to who asks; "" if it says nothing.
func (p *Proof) AdminAddress(ctx context.Context, address string) string {
	_, answer, err := p.Get(ctx, address, "/version")
	if err != nil || answer.StatusCode != http.StatusMisdirectedRequest {
		return ""
	}
	return link.AdminAddress(address, answer.Header.Get("Tidewire-Admin"))
}

// AdminProblem is an error of the admin API as all others are shown: its number stands in the details.
func AdminProblem(id explain.ID, what string, err error) error {
	if _, ok := errors.AsType[*problem.Error](err); ok {
		return err
	}
	if _, ok := errors.AsType[*namedError](err); ok {
		return &problem.Error{ID: explain.AdminElsewhere, What: what, Err: err}
	}
	st, _ := status.FromError(err)
	p := &problem.Error{ID: id, What: what, Err: &reworded{errors.New(st.Message()), err}}
	switch st.Code() {
	case codes.Unimplemented:
		p.ID = explain.NoAdminService
	case codes.DeadlineExceeded:
		p.ID = explain.Timeout
		p.Err = errors.New("no answer in time")
	case codes.Unavailable:
		p.ID = explain.Disconnected
	}
	if id, err := explain.Parse(errorinfo.Decode(err).ID); err == nil && known(id) {
		p.ID = id
	}
	return p
}

// AddressesOf returns the addresses at which a node may answer.
func AddressesOf(n *adminv1.Member) []string {
	return slices.DeleteFunc([]string{n.Address, n.ExternalAddress}, func(a string) bool { return a == "" })
}

func Union(a, b []string) []string {
	out := slices.Clone(a)
	for _, s := range b {
		if !slices.Contains(out, s) {
			out = append(out, s)
		}
	}
	return out
}
