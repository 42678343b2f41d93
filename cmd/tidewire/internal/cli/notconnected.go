package cli

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
)

// notConnected explains why a connection has failed. If the server does not speak the native protocol, it probes
// what kind of server that is.
func (cn *Connection) notConnected(err error) error {
	p := &problem.Error{ID: explain.NotConnected, What: "no connection to " + cn.Address(), Err: err}
	address := HostPorts(cn.Address())[0]
	timeout := min(cn.Timeout, silentAfter)
	switch {
	case errors.Is(err, errNotANode):
		p.ID = explain.NotTidewire
	case errors.Is(err, client.ErrUnsupported):
		p.ID = explain.VersionGap
	case errors.Is(err, client.ErrAuth) && cn.Proof == nil:
		p.Err = errWantsTLS
		p.Todo = adviseProof(cn.Side)
	case errors.Is(err, client.ErrAuth) && !cn.Proof.HasToken() && (cn.Proof.Certs == nil || cn.Proof.Certs.Leaf() == nil):
		p.Todo = fmt.Sprintf("run `tidewire login`, or give --%stoken-file FILE or a client certificate", cn.Side)
	case errors.Is(err, client.ErrUntrusted): // err says enough
	case errors.Is(err, client.ErrNoTLS):
		var plaintext *Proof // nil means no TLS
		if plaintext.Health(context.Background(), address, timeout).Err == nil {
			p.Err = errNoTLS
			p.Todo = "give the address of a node with TLS, or leave out the certificates or token, which come from " +
				cn.Proof.origin
		} else {
			p.ID = explain.NotTidewire
			p.Err = notANode(probeFirstLine(address, timeout))
		}
	case otherProtocol(err) && !allRefuse(HostPorts(cn.Address()), timeout):
		// allRefuse rules out a node that was just killed, which resets its connections too.
		p.ID = explain.NotTidewire
		p.Err = notANode(probeFirstLine(address, timeout)) // replaces err, whose code would mislead
		if cn.Proof == nil && speaksTLS(address, timeout) {
			p.ID = explain.TLSOnPlain
			p.Err = errors.New("the server there requires TLS")
			p.Todo = adviseProof(cn.Side)
		} else if cn.Proof.Health(context.Background(), address, timeout).Err == nil {
			p.Err = errAdminPort
			p.Todo = "give the address that its clients use: `listen` in its configuration, and not `admin.listen`. " +
				"A command that needs both takes both, with a comma between them"
		}
	case errors.Is(err, context.DeadlineExceeded):
		if statusLine := cn.Proof.foreignHTTPStatus(address, timeout); statusLine != "" {
			p.ID = explain.NotTidewire
			p.Err = notANode(statusLine)
		}
	}
	return p
}

// otherProtocol reports whether err means that the server was reached, but answered the handshake in another
// protocol or closed the connection.
func otherProtocol(err error) bool {
	if errors.Is(err, client.ErrMalformed) || errors.Is(err, client.ErrTooLarge) || errors.Is(err, syscall.ECONNRESET) {
		return true
	}
	_, fromNode := errors.AsType[*client.Error](err)
	_, unreached := errors.AsType[*net.OpError](err)
	return !fromNode && !unreached && !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, context.Canceled)
}

// allRefuse reports whether nothing listens at any of the addresses.
func allRefuse(addresses []string, timeout time.Duration) bool {
	return !slices.ContainsFunc(addresses, func(address string) bool {
		c, err := net.DialTimeout("tcp", address, timeout)
		if err == nil {
			c.Close()
		}
		return !errors.Is(err, syscall.ECONNREFUSED)
	})
}

// foreignHTTPStatus returns the status line of an HTTP server at address that is not a node, and otherwise "". Such
// a server never answers the native handshake, because it waits for the end of a request line. A node speaks HTTP
// too, so its health report tells the two apart.
func (p *Proof) foreignHTTPStatus(address string, timeout time.Duration) string {
	statusLine := probeFirstLine(address, timeout)
	isHTTP := strings.HasPrefix(statusLine, "HTTP/")
	misdirected := strings.Contains(statusLine, " 421 ") // a node answers so if it refuses the host name
	if isHTTP && !misdirected && errors.Is(p.Health(context.Background(), address, timeout).Err, errNoHealth) {
		return statusLine
	}
	return ""
}

// errAdminPort means that the address is a node's admin.listen, which serves no clients.
var errAdminPort = errors.New("that is a node's port for its admin API, metrics and health")

// errNotANode is wrapped by the error for an address at which another kind of server answers.
var errNotANode = errors.New("the server there is not a Tidewire node")

func notANode(firstLine string) error {
	if firstLine == "" {
		return errNotANode
	}
	return fmt.Errorf("%w: it says %q", errNotANode, firstLine)
}

// probeFirstLine sends an HTTP request to address, and returns the first line that the server sends. It returns ""
// if that is not printable text.
func probeFirstLine(address string, timeout time.Duration) string {
	c, err := net.DialTimeout("tcp", address, timeout)
	if err != nil {
		return ""
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(timeout))
	_, _ = c.Write([]byte("HEAD / HTTP/1.0\r\n\r\n")) // even if this fails, the server may have sent a greeting
	b := make([]byte, 64)
	n, _ := c.Read(b)
	line, _, _ := strings.Cut(string(b[:n]), "\n")
	line = strings.TrimSpace(line)
	if strings.ContainsFunc(line, func(r rune) bool { return r < ' ' || r > '~' }) {
		return ""
	}
	return line
}

// speaksTLS finds out whether a server answers a TLS handshake, with whatever certificate.
func speaksTLS(address string, timeout time.Duration) bool {
	d := &tls.Dialer{
		NetDialer: &net.Dialer{Timeout: timeout},
		Config:    &tls.Config{InsecureSkipVerify: true}, //nolint:gosec // nothing is sent
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	c, err := d.DialContext(ctx, "tcp", address)
	if err == nil {
		return c.Close() == nil
	}
	_, alert := errors.AsType[tls.AlertError](err)
	return alert || strings.Contains(err.Error(), "remote error: tls:")
}
