package memory

import (
	"sync"
)

// owners tracks how many bytes each client holds in all its accounts of one budget, so that no client takes all of it.
type owners struct {
	mu   sync.Mutex
	held map[string]int64 // by name, without zeros
}

// rounded rounds the size of an account down to 4 KiB, which is what counts for its owner. Most changes of an account
// leave that unchanged, and so need no lock.
func rounded(held int64) int64 { return held &^ (4<<10 - 1) }

func (o *owners) add(name string, bytes int64) {
	if bytes == 0 {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.held == nil {
		o.held = make(map[string]int64)
	}
	o.held[name] += bytes
	if o.held[name] == 0 {
		delete(o.held, name)
	}
}

func (o *owners) of(name string) int64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.held[name]
}

// For makes the client with this name the owner of the account, and returns the account. It must not be a Part.
//
// Beyond a 64th of the budget, an owner may hold seven times what it leaves free. So one client gets at most seven
// eighths, and a second one seven eighths of the rest. Take does not apply that to anonymous clients, which all have
// the empty name.
func (a *Account) For(name string) *Account {
	a.mu.Lock()
	defer a.mu.Unlock()
	if name != a.owner {
		a.budget.owners.add(a.owner, -rounded(a.held))
		a.budget.owners.add(name, rounded(a.held))
		a.owner = name
	}
	return a
}

// TakeShare takes bytes as Take does, for things of which a client can have thousands, such as readers. The owner, even
// an anonymous one, may hold only three times what it leaves free. So it still has room for its other requests.
func (a *Account) TakeShare(bytes int64) error { return a.change(bytes, shared) }

// HasRoom reports whether both the budget and the owner's share of it have room, whatever the size of the account.
func (a *Account) HasRoom() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.budget.Take(0) == nil && !a.exceedsShareLocked(0, needed)
}

// exceedsShareLocked reports whether more bytes would take the owner beyond its share; see For and TakeShare.
func (a *Account) exceedsShareLocked(bytes int64, n need) bool {
	b := a.budget
	times := int64(7)
	if n == shared {
		times = 3
	} else if a.owner == "" {
		return false
	}
	used := b.Limit() - b.Free() + bytes
	if used <= b.Largest() {
		return false
	}
	held := b.owners.of(a.owner) + bytes
	return held > b.Limit()/64 && held > times*(b.Limit()-used)
}
