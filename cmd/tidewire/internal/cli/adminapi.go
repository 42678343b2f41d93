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

// Admin calls f with a client of the stream service, as AdminCall describes.
func (cn *Connection) Admin(
	ctx context.Context, what string, f func(context.Context, adminv1.StreamServiceClient) error,
) error {
	return cn.AdminCall(ctx, explain.StreamRequest, what, func(ctx context.Context, conn *grpc.ClientConn) error {
		return f(ctx, adminv1.NewStreamServiceClient(conn))
	})
}

// AdminCall calls f with a connection to the admin API. It retries after transient errors and at other addresses,
// so f must be safe to repeat. what is the start of the error message, and id is the error number for a failure
// that has none of its own.
func (cn *Connection) AdminCall(
	ctx context.Context, id explain.ID, what string, f func(context.Context, *grpc.ClientConn) error,
) error {
	// Connect as a client first, so that all commands report a connection problem in the same words.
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

// AskAdmin calls f at the first address that serves the admin API. It tries the addresses that the user gave, and
// then the admin addresses that those nodes name (admin.listen). Behind a port mapping, such an address may lead
// nowhere, or to another node.
func (cn *Connection) AskAdmin(ctx context.Context, f func(context.Context, *grpc.ClientConn) error) error {
	return cn.AskAdminAt(ctx, cn.Candidates(), f)
}

// AskAdminAt does what AskAdmin does, at the given addresses. It prefers nodes that report themselves as serving.
func (cn *Connection) AskAdminAt(
	ctx context.Context, addresses []string, f func(context.Context, *grpc.ClientConn) error,
) error {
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

// ifServing wraps f so that it fails with UNAVAILABLE if the node is stopping or partitioned from the others. Such
// a node's answers may be out of date.
func ifServing(f func(context.Context, *grpc.ClientConn) error) func(context.Context, *grpc.ClientConn) error {
	return func(ctx context.Context, conn *grpc.ClientConn) error {
		// An error is ignored, because f then fails as well.
		health, _ := healthpb.NewHealthClient(conn).Check(ctx, new(healthpb.HealthCheckRequest))
		if health.GetStatus() == healthpb.HealthCheckResponse_NOT_SERVING {
			return status.Error(codes.Unavailable, "the node is stopping, or is partitioned from the other nodes")
		}
		return f(ctx, conn)
	}
}

// askFirst calls f at one address after the other, until a node is available. If none is, it prefers the error of a
// node without a leader to that of an address at which no node answers.
func (cn *Connection) askFirst(
	ctx context.Context, addresses iter.Seq[string], f func(context.Context, *grpc.ClientConn) error,
) (err error) {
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
	// Then try the separate admin addresses that the nodes name.
	for address := range addresses {
		other := cn.Proof.AdminAddress(ctx, address)
		if other == "" {
			continue
		}
		dialing, cancel := context.WithTimeout(ctx, cn.Timeout/4)
		c, dialErr := (&net.Dialer{}).DialContext(dialing, "tcp", other)
		cancel()
		if dialErr != nil {
			err = &adminAddressError{address: address, other: other, why: Reason(dialErr)}
			continue
		}
		_ = c.Close()
		err = cn.Proof.Admin(ctx, other, f, agent)
		if errors.Is(err, errOtherCluster) {
			err = &adminAddressError{address: address, other: other, why: err.Error()}
		}
		if status.Code(err) != codes.Unavailable {
			return err
		}
	}
	return err
}

// adminAddressError says that the node at address names other as its admin address, and why that does not work.
type adminAddressError struct{ address, other, why string }

func (e *adminAddressError) Error() string {
	return fmt.Sprintf("%s serves only clients, and names %s for the admin API, metrics and health: %s",
		e.address, e.other, e.why)
}

var errOtherCluster = errors.New("a node of another cluster answers there")

// sameCluster returns an error if the node is in another cluster than the one that Connect found. If Connect found
// only an admin port, sameCluster learns the cluster's id from this node.
func (cn *Connection) sameCluster(ctx context.Context, conn *grpc.ClientConn) error {
	got, err := adminv1.NewNodeServiceClient(conn).GetNode(ctx, &adminv1.GetNodeRequest{})
	if status.Code(err) == codes.PermissionDenied && cn.Cluster != "" {
		return nil // access control may let this user change streams, but not see the node
	}
	if err != nil {
		return err
	}
	if cn.Cluster == "" {
		cn.setCluster(got.Node.GetClusterId())
	}
	if got.Node.GetClusterId() != cn.Cluster {
		return errOtherCluster
	}
	return nil
}

// AdminAddress asks the node at address for its separate address for HTTP and gRPC. It returns "" if the node names
// none.
func (p *Proof) AdminAddress(ctx context.Context, address string) string {
	_, answer, err := p.Get(ctx, address, "/version")
	if err != nil || answer.StatusCode != http.StatusMisdirectedRequest {
		return ""
	}
	return link.AdminAddress(address, answer.Header.Get("Tidewire-Admin"))
}

// AdminProblem converts an error of the admin API to a *problem.Error. It takes the error number from the gRPC
// details or the status code, and otherwise uses id.
func AdminProblem(id explain.ID, what string, err error) error {
	if _, ok := errors.AsType[*problem.Error](err); ok {
		return err
	}
	if _, ok := errors.AsType[*adminAddressError](err); ok {
		return &problem.Error{ID: explain.AdminElsewhere, What: what, Err: err}
	}
	st, _ := status.FromError(err)
	p := &problem.Error{ID: id, What: what, Err: &reworded{error: errors.New(st.Message()), original: err}}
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

// Union returns a, followed by the strings of b that are not in the result yet.
func Union(a, b []string) []string {
	out := slices.Clone(a)
	for _, s := range b {
		if !slices.Contains(out, s) {
			out = append(out, s)
		}
	}
	return out
}
