package outbox

import (
	"io"
	"net"
	"time"
)

const (
	// Lingering is how long the other side may take to close a connection that this side has ended.
	Lingering = time.Second
	// largestIgnored is how many bytes it may send meanwhile.
	largestIgnored = 8 << 20
)

// Close closes a connection after the last byte was written. It first reads for a moment what still comes. Otherwise the client might not get
// the last lines.
func Close(socket net.Conn) {
	if half, ok := socket.(interface{ CloseWrite() error }); ok && half.CloseWrite() == nil {
		_ = socket.SetReadDeadline(time.Now().Add(Lingering))
		_, _ = io.CopyN(io.Discard, socket, largestIgnored)
	}
	_ = socket.Close()
}
