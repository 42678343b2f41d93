package consume

import "sync"

// NameLocks lets one request at a time work on a name. The zero value is ready.
type NameLocks struct {
	mu   sync.Mutex
	held map[string]chan struct{} // each is closed when its claim ends
}

// Claim locks the name until the caller calls release. It blocks while another request holds the name, so it must not
// be called on an event loop.
func (n *NameLocks) Claim(name string) (release func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for other := n.held[name]; other != nil; other = n.held[name] {
		n.mu.Unlock()
		<-other
		n.mu.Lock()
	}
	if n.held == nil {
		n.held = make(map[string]chan struct{})
	}
	released := make(chan struct{})
	n.held[name] = released
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(n.held, name)
		close(released)
	}
}
