package port

import "net"

// The connection of a Kafka client must end with a TCP reset, not an orderly close, until the client has got the response
// to its first request after ApiVersions. franz-go takes an orderly close before then for a wrong TLS or SASL setup, and
// fails its buffered records. After a reset it retries. Only a client that the node refuses gets an orderly close.

// resetOnClose sets whether the socket ends with a reset. That also holds if the process is killed.
func resetOnClose(socket net.Conn, reset bool) {
	linger := -1 // SO_LINGER: the default, an orderly close
	if reset {
		linger = 0 // discard unsent data, and reset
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
