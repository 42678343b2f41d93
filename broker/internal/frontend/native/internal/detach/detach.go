// Package detach takes a socket out of gnet's event loop.
package detach

import (
	"net"
	"os"

	"github.com/panjf2000/gnet/v2"
)

// DuplicateSocket returns a second handle of the socket of c.
func DuplicateSocket(c gnet.Conn) (net.Conn, error) {
	if d, ok := c.(interface{ Detach() net.Conn }); ok { // a simulated socket has no descriptor
		return d.Detach(), nil
	}
	fd, err := c.Dup()
	if err != nil {
		return nil, err
	}
	f := os.NewFile(uintptr(fd), "detached")
	defer f.Close()
	return net.FileConn(f) // has a duplicate of its own, which joins Go's poller
}
