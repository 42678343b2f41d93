package outbox

import (
	"io"
	"net"
	"time"
)

const (
	// Lingering is how long the other side may take to close a connection that this side has ended.
	Lingering = time.Second
	// maxIgnoredBytes is how many bytes it may send meanwhile.
	maxIgnoredBytes = 8 << 20
)

// Close closes a connection after the last byte was written. It first closes the sending side, and discards for a moment
// what the client still sends. Otherwise TCP could reset the connection before the client has read the last lines.
func Close(socket net.Conn) {
	if half, ok := socket.(interface{ CloseWrite() error }); ok && half.CloseWrite() == nil {
		_ = socket.SetReadDeadline(time.Now().Add(Lingering))
		_, _ = io.CopyN(io.Discard, socket, maxIgnoredBytes)
	}
	_ = socket.Close()
}
