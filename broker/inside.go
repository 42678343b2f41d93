package broker

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tidewire/tidewire/auth"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// A gateway is code in a node that serves clients of another protocol as if they had connected with the native one. For each of them it has a
// native client inside the node. The connections of that client begin here, with the identity that the gateway has found out:
//
//	to this node     a pair of sockets; one end goes to an event loop
//	to another node  a connection between nodes, whose claim names the identity; the other node connects it to a pair of its own
//
// From there on they are connections like all others.

// dialAs returns a function that connects a native client with this identity to any node of the cluster.
func (n *Node) dialAs(id auth.Identity) client.DialFunc {
	return func(ctx context.Context, address string) (net.Conn, error) {
		if address == n.address {
			return n.inside(id)
		}
		if !n.clustered {
			return nil, errors.New("this node is alone: it knows no node at " + address)
		}
		if err := n.catalog.State().Reads(address, cluster.FormatGateways); err != nil {
			return nil, err
		}
		c := n.peers.claim(forClient)
		c.Client = &id
		conn, _, err := n.peers.reachAs(ctx, address, c)
		return conn, err
	}
}

// inside returns one end of a new connection to this node, for a client with this identity.
func (n *Node) inside(id auth.Identity) (net.Conn, error) {
	limit := n.config().MaxConnections
	if n.connections.Add(1) > int64(limit) {
		n.connections.Add(-1)
		return nil, &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: time.Second, Value: uint64(limit), Message: "too many connections: close some, or raise the limit"}
	}
	mine, its, err := socketPair()
	if err != nil {
		n.connections.Add(-1)
		return nil, err
	}
	if err := n.take(its, entrant{inside: true, identity: id}); err != nil {
		_ = mine.Close()
		return nil, err
	}
	return mine, nil
}

// socketPair returns both ends of a connection within the process.
func socketPair() (a, b net.Conn, err error) {
	syscall.ForkLock.RLock()
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	if err == nil {
		unix.CloseOnExec(fds[0])
		unix.CloseOnExec(fds[1])
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		return nil, nil, os.NewSyscallError("socketpair", err)
	}
	var conns [2]net.Conn
	for i, fd := range fds {
		f := os.NewFile(uintptr(fd), "inside")
		c, e := net.FileConn(f) // has a duplicate of its own
		_ = f.Close()
		conns[i], err = c, errors.Join(err, e)
	}
	if err != nil || max(fds[0], fds[1]) >= openFileLimit()-fileReserve(openFileLimit()) {
		for _, c := range conns {
			if c != nil {
				_ = c.Close()
			}
		}
		return nil, nil, errors.Join(err, syscall.EMFILE)
	}
	return conns[0], conns[1], nil
}

// relay serves a client of another node's gateway: it passes the bytes on between that node and this one's event loop.
func (n *Node) relay(c net.Conn, theirs *claim) {
	if theirs.Client == nil {
		return
	}
	in, err := n.inside(*theirs.Client)
	if err != nil {
		we := *n.wireError(err)
		we.Bits |= wire.ErrorEndsConnection
		_, _ = c.Write(we.AppendTo(nil, 0))
		return
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, _ = io.Copy(in, c)
		_ = in.Close()
	}()
	_, _ = io.Copy(c, in)
	_ = c.Close() // also ends the other direction
	_ = in.Close()
	<-done
}

// serveGateways has the node serve the gateways of other nodes.
func (n *Node) serveGateways() {
	n.peers.offer(forClient, n.relay)
	n.peers.offer(forNATS, n.natsClient)
	n.peers.offer(forNATSRoute, n.natsRoute)
}
