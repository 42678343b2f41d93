package port

import (
	"net"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/sys"
)

// TLSRecords is the net.Conn below a tls.Conn. During the handshake it is the socket, which blocks. Then
// the connection goes to an event loop, and TLSRecords passes on the bytes that the loop has read, and
// collects those that the loop writes.
type TLSRecords struct {
	net.Conn        // the socket; closed when the loop has the connection
	onLoop   bool   // set before the loop gets the connection, and never changed after that
	In       []byte // what the loop has read from the socket; valid for one call of looptls.Conn.Receive
	Out      []byte // what the loop has to write to the socket
}

// ErrNotYet is the error of a read that needs more bytes than have arrived. It is a temporary net.Error, because
// crypto/tls treats every other error as permanent.
var ErrNotYet net.Error = notYet{}

type notYet struct{}

func (notYet) Error() string { return "more bytes of a TLS record have to arrive" }

func (notYet) Timeout() bool { return true }

func (notYet) Temporary() bool { return true }

func (r *TLSRecords) Read(b []byte) (int, error) {
	if !r.onLoop {
		return r.Conn.Read(b)
	}
	if len(r.In) == 0 {
		return 0, ErrNotYet
	}
	n := copy(b, r.In)
	r.In = r.In[n:]
	return n, nil
}

func (r *TLSRecords) Write(b []byte) (int, error) {
	if !r.onLoop {
		return r.Conn.Write(b)
	}
	r.Out = append(r.Out, b...)
	return len(b), nil
}

// SetWriteDeadline does nothing on the loop, where a write never blocks. crypto/tls calls it when it sends close_notify.
func (r *TLSRecords) SetWriteDeadline(t time.Time) error {
	if r.onLoop {
		return nil
	}
	return r.Conn.SetWriteDeadline(t)
}

// Close sends a FIN first. The client's close_notify may be unread, and then closing alone would send only a TCP reset.
// Some proxies take that for a failure: kubectl port-forward exits.
func (r *TLSRecords) Close() error {
	if socket, is := r.Conn.(sys.Conn); is {
		_ = socket.CloseWrite() // fails only if the connection has ended
	}
	return r.Conn.Close()
}
