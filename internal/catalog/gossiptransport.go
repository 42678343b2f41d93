package catalog

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/tidewire/tidewire/internal/pacing/backoff"
)

// gossipTransport is the network of memberlist. Packets use a UDP socket of their own. Streams use the node's one TCP
// port.
type gossipTransport struct {
	cfg     *GossipConfig
	self    netip.AddrPort
	socket  net.PacketConn
	packets chan *memberlist.Packet
	streams chan net.Conn
	ctx     context.Context // ends with Shutdown
	end     context.CancelFunc
	reading sync.WaitGroup
}

var _ memberlist.Transport = (*gossipTransport)(nil)

func newGossipTransport(ctx context.Context, cfg *GossipConfig) (*gossipTransport, error) {
	t := &gossipTransport{cfg: cfg, packets: make(chan *memberlist.Packet), streams: make(chan net.Conn)}
	var err error
	t.self, err = resolve(ctx, cfg.Node.Address)
	if err != nil {
		return nil, err
	}
	t.socket, err = listenPacket(cfg.Listen)
	if err != nil {
		return nil, err
	}
	t.ctx, t.end = context.WithCancel(context.Background())
	t.reading.Go(t.read)
	return t, nil
}

// resolve returns the IP address and port of address, which is HOST:PORT. memberlist accepts only IP addresses.
func resolve(ctx context.Context, address string) (at netip.AddrPort, err error) {
	host, service, err := net.SplitHostPort(address)
	if err != nil {
		return at, err
	}
	port, err := net.DefaultResolver.LookupPort(ctx, "tcp", service)
	if err != nil {
		return at, err
	}
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return at, err
	}
	if len(ips) == 0 {
		return at, fmt.Errorf("%s has no IP address", host)
	}
	return netip.AddrPortFrom(ips[0].Unmap(), uint16(port)), nil
}

// read receives packets until the socket is closed.
func (t *gossipTransport) read() {
	b := make([]byte, 1<<16)
	for {
		n, from, err := t.socket.ReadFrom(b)
		if err != nil {
			if !backoff.Sleep(t.ctx, 10*time.Millisecond) { // a passing error: the kernel may be short of memory
				return
			}
			continue
		}
		select {
		case t.packets <- &memberlist.Packet{Buf: append([]byte(nil), b[:n]...), From: from, Timestamp: time.Now()}:
		case <-t.ctx.Done():
			return
		}
	}
}

// serve passes a stream to memberlist and returns when the stream is closed.
func (t *gossipTransport) serve(conn net.Conn) {
	ctx, s := t.stream(conn)
	defer s.Close()
	select {
	case t.streams <- s:
		<-ctx.Done()
	case <-ctx.Done():
	}
}

// gossipStream is a stream that closes at the latest when the transport shuts down.
type gossipStream struct {
	net.Conn
	end context.CancelFunc
}

func (s gossipStream) Close() error {
	s.end()
	return s.Conn.Close()
}

// stream wraps conn and returns a context that ends when the stream is closed.
func (t *gossipTransport) stream(conn net.Conn) (context.Context, gossipStream) {
	ctx, cancel := context.WithCancel(t.ctx)
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	return ctx, gossipStream{Conn: conn, end: cancel}
}

// FinalAdvertiseAddr returns the address at which others reach this node (memberlist.Transport).
func (t *gossipTransport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return t.self.Addr().AsSlice(), int(t.self.Port()), nil
}

// WriteTo sends a packet (memberlist.Transport).
func (t *gossipTransport) WriteTo(b []byte, address string) (time.Time, error) {
	to, err := netip.ParseAddrPort(address)
	if err != nil {
		return time.Time{}, err
	}
	_, err = t.socket.WriteTo(b, net.UDPAddrFromAddrPort(to))
	return time.Now(), err
}

// DialTimeout opens a stream to another node (memberlist.Transport).
func (t *gossipTransport) DialTimeout(address string, timeout time.Duration) (net.Conn, error) {
	if err := t.ctx.Err(); err != nil { // a probe has outlived Shutdown
		return nil, err
	}
	ctx, cancel := context.WithTimeout(t.ctx, timeout)
	defer cancel()
	conn, err := t.cfg.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	_, s := t.stream(conn)
	return s, nil
}

// PacketCh returns the channel of received packets (memberlist.Transport).
func (t *gossipTransport) PacketCh() <-chan *memberlist.Packet { return t.packets }

// StreamCh returns the channel of streams that other nodes have opened (memberlist.Transport).
func (t *gossipTransport) StreamCh() <-chan net.Conn { return t.streams }

// Shutdown closes the socket and all streams (memberlist.Transport).
func (t *gossipTransport) Shutdown() error {
	t.end()
	err := t.socket.Close()
	t.reading.Wait()
	return err
}

// packetHost is an address that opens its own sockets, such as one in a simulated network.
type packetHost interface {
	ListenPacket(address string) (net.PacketConn, error)
}

// listenPacket opens the UDP port of an address.
func listenPacket(at net.Addr) (net.PacketConn, error) {
	if host, ok := at.(packetHost); ok {
		return host.ListenPacket(at.String())
	}
	return net.ListenPacket("udp", at.String())
}
