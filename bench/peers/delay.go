package main

import (
	"context"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bench/internal/finetimer"
)

// A node listens on nearHost. The same port on farHost reaches it with a delay.
const (
	nearHost = "127.0.0.1:"
	farHost  = "127.0.0.2:"
)

// via returns the address at which other nodes reach an address of this node.
func (n node) via(address string) string {
	if !n.delayed {
		return address
	}
	return strings.Replace(address, nearHost, farHost, 1)
}

// dialNear connects to a node without the delay.
func dialNear(ctx context.Context, address string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", strings.Replace(address, farHost, nearHost, 1))
}

// delayPeerTraffic simulates a network with the given round-trip time between the nodes, until ctx ends.
func delayPeerTraffic(ctx context.Context, nodes []node, roundTrip time.Duration) error {
	for i := range nodes {
		n := &nodes[i]
		n.delayed = true
		for _, address := range []string{n.address, n.peers} {
			l, err := net.Listen("tcp", n.via(address))
			if err != nil {
				return err
			}
			context.AfterFunc(ctx, func() { l.Close() })
			go relay(ctx, l, roundTrip/2)
		}
		if err := relayGossip(ctx, *n); err != nil {
			return err
		}
	}
	return nil
}

// relay is a TCP proxy: it forwards each connection on l to the same port on nearHost, with delay in each direction.
func relay(ctx context.Context, l net.Listener, delay time.Duration) {
	for {
		in, err := l.Accept()
		if err != nil {
			return
		}
		out, err := dialNear(ctx, l.Addr().String())
		if err != nil {
			in.Close()
			continue
		}
		go copyDelayed(out, in, delay)
		go copyDelayed(in, out, delay)
	}
}

// packet is the result of one read.
type packet struct {
	due   time.Time
	size  int
	bytes [128 << 10]byte
}

var packets = sync.Pool{New: func() any { return new(packet) }}

// copyDelayed copies one direction of a connection with a delay, and then closes the destination.
func copyDelayed(to, from net.Conn, delay time.Duration) {
	defer to.Close()
	timer, err := finetimer.New()
	if err != nil {
		return
	}
	defer timer.Close()
	inTransit := make(chan *packet, 4096)
	go func() {
		defer close(inTransit)
		for {
			p := packets.Get().(*packet)
			n, err := from.Read(p.bytes[:])
			if err != nil {
				return
			}
			p.size = n
			p.due = time.Now().Add(delay)
			inTransit <- p
		}
	}()
	for p := range inTransit {
		for wait := time.Until(p.due); wait > 0; wait = time.Until(p.due) {
			timer.Sleep(wait)
		}
		_, _ = to.Write(p.bytes[:p.size]) // after an error, the other direction closes from
		packets.Put(p)
	}
}

// relayGossip passes UDP packets on to a node. No record waits for them, so they have no delay.
func relayGossip(ctx context.Context, n node) error {
	to, err := net.ResolveUDPAddr("udp", n.address)
	if err != nil {
		return err
	}
	c, err := net.ListenPacket("udp", n.via(n.address))
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { c.Close() })
	go func() {
		b := make([]byte, 64<<10)
		for {
			size, from, err := c.ReadFrom(b)
			if err != nil {
				return
			}
			if from.String() != n.address {
				_, _ = c.WriteTo(b[:size], to)
			}
		}
	}()
	return nil
}
