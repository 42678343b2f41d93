package port

import "net"

// franz-go takes an orderly close for a wrong TLS or SASL setup, and fails its buffered records, if the close comes
// during the TLS handshake, during ApiVersions, or before the response to the next request. After a TCP reset it
// retries. So until then, the connection of a Kafka client ends with a reset, unless the node refuses the client.

// resetOnClose sets whether the socket ends with a reset. That also holds if the process is killed.
func resetOnClose(socket net.Conn, reset bool) {
	linger := -1
	if reset {
		linger = 0
	}
	if tcp, is := socket.(interface{ SetLinger(seconds int) error }); is {
		_ = tcp.SetLinger(linger) // fails only if the socket is closed
	}
}

// ResetOnClose sets whether the connection ends with a TCP reset, which discards what is not sent yet. It is set for
// the connections of Port.Kafka.
func (d *Detached) ResetOnClose(reset bool) {
	if d.resets.Swap(reset) != reset {
		resetOnClose(d.socket(), reset)
	}
}

// socket returns the connection below TLS.
func (d *Detached) socket() net.Conn {
	if s, is := d.Conn.(*TLSStream); is {
		return s.socket
	}
	return d.Conn
}
