package main

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/internal/problem"
)

// firstSnapshot takes a snapshot at one of the addresses that the user gave. Unlike other commands it asks the admin API first, because a
// node whose disk hangs refuses clients.
func (cn *connection) firstSnapshot(ctx context.Context) (*diagnose.Snapshot, error) {
	if err := cn.checkFlags(); err != nil {
		return nil, err
	}
	cn.remind()
	s, err := cn.snapshot(ctx, hostPorts(cn.address()))
	if err == nil {
		return s, nil
	}
	cl, unconnected := cn.connect(ctx) // says better what is wrong with a connection
	if unconnected == nil {
		_ = cl.Close()
	} else if p, ok := errors.AsType[*problem.Error](unconnected); ok && !errors.Is(p, errAdminPort) {
		if p.ID == explain.NotConnected && p.Todo == "" && unreached(p.Err) {
			p.Todo = "start the node, or correct the address. If the node is part of a cluster, ask another one with --server"
		}
		return nil, p
	}
	failed := adminProblem(explain.NodeRequest, "the state of the cluster is not known", err)
	if p, ok := errors.AsType[*problem.Error](failed); ok && status.Code(err) == codes.Unimplemented {
		p.Todo = "the node runs an older version: use `tidewire cluster status` and `tidewire consumer ls`, or ask another node with --server"
	}
	return nil, failed
}

// unreached reports whether nothing has answered at an address.
func unreached(err error) bool {
	id, _ := causeID(err)
	return id == explain.Refused || id == explain.Unreachable || id == explain.Timeout
}

// snapshot takes a snapshot at the first address that answers. The error is that of the first address.
func (cn *connection) snapshot(ctx context.Context, addresses []string) (s *diagnose.Snapshot, first error) {
	for i, address := range addresses {
		patience := cn.timeout
		if i+1 < len(addresses) {
			patience /= 5 // another node can answer instead of one that hangs
		}
		each, cancel := cn.request(ctx)
		late := time.AfterFunc(patience, cancel)
		err := cn.askAdminAt(each, []string{address}, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
			if err = cn.sameCluster(ctx, conn); err == nil {
				late.Stop()
				s, err = diagnose.Take(ctx, conn)
			}
			return err
		})
		if !late.Stop() && status.Code(err) == codes.Canceled {
			err = status.FromContextError(context.DeadlineExceeded).Err()
		}
		cancel()
		if err == nil {
			s.From = address
			return s, nil
		}
		if first == nil {
			first = err
		}
	}
	return nil, first
}
