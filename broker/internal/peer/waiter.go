package peer

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/broker/internal/peer/sniff"
	"github.com/tidewire/tidewire/proto/wire"
)

// waiter answers at the address of a node that has no cluster yet: other nodes, and probes.
type waiter struct {
	peers     *Peers
	run       string         // tells the node itself from others
	listeners []sys.Listener // for clients and, if the node has a separate address for that, for HTTP
	serving   sync.WaitGroup
	places    chan struct{} // holds one item for each connection

	mu    sync.Mutex
	conns map[net.Conn]struct{}
	known []string // addresses of members of a cluster that have connected
}

// waiterConnections is how many connections a waiter serves at once. More wait in the kernel's queue.
const waiterConnections = 64

// awaitCluster begins to answer at the node's addresses.
func (ps *Peers) awaitCluster() (*waiter, error) {
	name := make([]byte, 8)
	_, _ = rand.Read(name) // never fails: crypto/rand
	w := &waiter{peers: ps, run: hex.EncodeToString(name), places: make(chan struct{}, waiterConnections), conns: make(map[net.Conn]struct{})}
	for _, address := range []string{ps.Config().Address, ps.Config().AdminAddress} {
		if address == "" {
			continue
		}
		l, err := ps.Host.Listen(address)
		if err != nil {
			w.close()
			return nil, err
		}
		w.listeners = append(w.listeners, l)
		w.serving.Go(func() { w.accept(l) })
	}
	return w, nil
}

func (w *waiter) accept(l sys.Listener) {
	for {
		c, err := l.AcceptTCP()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // out of files, for example
			time.Sleep(beginAgain)
			continue
		}
		w.places <- struct{}{}
		w.mu.Lock()
		w.conns[c] = struct{}{}
		w.mu.Unlock()
		w.serving.Go(func() {
			w.serve(c)
			_ = c.Close()
			w.mu.Lock()
			delete(w.conns, c)
			w.mu.Unlock()
			<-w.places
		})
	}
}

// close ends all connections, and frees the addresses.
func (w *waiter) close() {
	for _, l := range w.listeners {
		_ = l.Close()
	}
	w.mu.Lock()
	for c := range w.conns {
		_ = c.Close()
	}
	w.mu.Unlock()
	w.serving.Wait()
}

// members are the addresses of members of a cluster that have connected. They know the secret, so there is a cluster to join, whatever
// Config.Nodes says.
func (w *waiter) members() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.known)
}

func (w *waiter) serve(socket sys.Conn) {
	ps := w.peers
	_ = socket.SetDeadline(time.Now().Add(handshakeTime))
	c := net.Conn(socket)
	if ps.Certs != nil {
		c = tls.Server(socket, ps.TLS)
	}
	said, first, err := sniff.Read(c)
	if err != nil {
		return
	}
	c = &replayed{c, io.MultiReader(bytes.NewReader(first), c)}
	switch said {
	case sniff.HTTP1:
		w.probe(c)
		sys.Linger(socket)
		return
	case sniff.Wire:
	default:
		return
	}
	h, err := ReadHello(c)
	if err == nil && (h.Role != wire.RolePeer || h.Mechanism != SecretMechanism) {
		err = errWaits
	}
	if err == nil {
		_, err = acceptHandshake(c, ps.Secret, h.Credentials, Claim{Run: w.run}, w.admit)
	}
	if we, ok := errors.AsType[*wire.Error](err); ok {
		_, _ = c.Write(we.AppendFor(nil, 0, h.Features))
		sys.Linger(socket)
	}
}

// admit lets other nodes without data see that this one has none. A member of a cluster must not see that: it would take it for a member of another.
func (w *waiter) admit(theirs *Claim) error {
	if theirs.Cluster == "" {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if theirs.Address != "" && !slices.Contains(w.known, theirs.Address) && len(w.known) < waiterConnections {
		w.known = append(w.known, theirs.Address)
	}
	return errWaits
}

// probe answers an HTTP request: the process lives, and is not ready.
func (w *waiter) probe(c net.Conn) {
	r, err := http.ReadRequest(bufio.NewReader(io.LimitReader(c, 16<<10)))
	if err != nil {
		return
	}
	status := "503 Service Unavailable"
	body := "[-] cluster: the node has no data yet: it waits for the nodes of cluster.nodes\nnot ok\n"
	kind := "text/plain; charset=utf-8"
	if r.URL.Path == "/livez" {
		status, body = "200 OK", "ok\n"
	} else if e := errWaits; strings.HasPrefix(r.URL.Path, "/v1/") {
		kind = "application/json"
		body = fmt.Sprintf(`{"reason":%q,"message":%q,"detail":%q,"transient":%t}`+"\n", e.Code, e.Message, e.Detail, e.Transient())
	}
	_, _ = fmt.Fprintf(c, "HTTP/1.1 %s\r\nContent-Type: %s\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s", status, kind, len(body), body)
}

// replayed is a connection from which some bytes were read before.
type replayed struct {
	net.Conn
	all io.Reader
}

func (r *replayed) Read(b []byte) (int, error) { return r.all.Read(b) }
