package native

import (
	"fmt"
	"sync"
	"time"
)

const (
	// probeTimeout is how long an event loop may take to answer a probe. A healthy loop never blocks.
	probeTimeout = time.Second
	// WriteStall is how long a write to a log may take before the node is not ready. During a write, Raft sends
	// heartbeats for the same time (raft.GroupConfig.DiskStall).
	WriteStall = 5 * time.Second
)

// CheckLoops probes every event loop that has had a connection, and returns an error if one does not answer in time.
func (srv *Server) CheckLoops() error {
	timeout := time.NewTimer(probeTimeout)
	defer timeout.Stop()
	var asked []*probe
	for _, l := range srv.loops {
		asked = append(asked, l.probe.ask(l))
	}
	for i, pr := range asked {
		select {
		case <-pr.answered:
			continue
		default:
		}
		select {
		case <-pr.answered:
		case <-timeout.C:
			return fmt.Errorf("event loop %d has not answered for %s", i, time.Since(pr.sent).Round(time.Millisecond))
		}
	}
	return nil
}

// loopProbe finds out whether a loop responds. Only one probe is pending at a time, so that probes do not pile up in a
// loop that hangs.
type loopProbe struct {
	mu      sync.Mutex
	pending *probe // nil: none
}

// probe is one call posted to a loop.
type probe struct {
	sent     time.Time
	answered chan struct{} // closed when the loop has answered
}

// ask posts a probe to the loop, or returns the pending one. A loop that has had no connection yet counts as alive.
func (h *loopProbe) ask(l *Loop) *probe {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.pending != nil {
		return h.pending
	}
	pr := &probe{sent: time.Now(), answered: make(chan struct{})}
	l.mu.Lock()
	hasEvents := l.events != nil
	l.mu.Unlock()
	if !hasEvents {
		close(pr.answered)
		return pr
	}
	h.pending = pr
	l.post(func() {
		h.mu.Lock()
		h.pending = nil
		h.mu.Unlock()
		close(pr.answered)
	})
	return pr
}
