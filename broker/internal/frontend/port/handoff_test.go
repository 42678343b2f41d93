package port

import (
	"net"
	"sync"
	"sync/atomic"
	"testing"
)

type countedConn struct {
	net.Conn
	closed *atomic.Int64
}

func (c *countedConn) Close() error { c.closed.Add(1); return nil }

// However offer, Accept and Close meet, each connection is closed once, by whichever has it in the end.
func TestHandoffClosesWhatItTook(t *testing.T) {
	const offerers, each = 4, 8
	for range 2000 {
		h := newHandoff(nil)
		var closed atomic.Int64
		var wg sync.WaitGroup
		begin := make(chan struct{})
		for range offerers {
			wg.Go(func() {
				<-begin
				for range each {
					if c := (&countedConn{closed: &closed}); !h.Offer(c) {
						c.Close()
					}
				}
			})
		}
		wg.Go(func() {
			for {
				c, err := h.Accept()
				if err != nil {
					return
				}
				c.Close()
			}
		})
		wg.Go(func() { <-begin; h.Close() })
		close(begin)
		wg.Wait()
		if got := closed.Load(); got != offerers*each {
			t.Fatalf("%d of %d connections were closed", got, offerers*each)
		}
	}
}
