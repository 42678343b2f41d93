package memory

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/proto/wire"
)

// Account is what one holder, such as a connection, has taken from a budget. The more a holder has, the sooner it is
// refused:
//
//   - up to freeBytes it is never refused. The limit of connections bounds the sum.
//   - up to a 64th of the budget it is refused if the budget is used up.
//   - beyond that it is refused if three quarters are used. So a greedy client leaves room for the others.
//     If the account has an owner, these are three quarters of what the other clients leave.
//
// A client can have many accounts, so their sum is limited too; see For.
type Account struct {
	budget *Budget
	parent *Account // the account of which this one is a Part, or nil
	peer   bool     // see OpenForPeer

	mu     sync.Mutex // guards the fields below; taken before that of parent
	owner  string
	held   int64   // without what large covers
	large  *credit // nil: it has no reservation
	closed bool
}

const freeBytes = 8 << 10

// ClientBytes is about what a native client inside the node keeps for its connections.
const ClientBytes = 128 << 10

// CallBytes is about what the goroutines and contexts of a gRPC or HTTP call need.
const CallBytes = 16 << 10

// Open returns an empty account.
func (b *Budget) Open() *Account { return &Account{budget: b} }

// OpenForPeer returns an account for the memory that another node has granted to its own clients. That node cannot take
// it back, so the account is refused only at twice the budget. Nodes with the same limit never reach that, because each
// counts what the others have granted.
func (b *Budget) OpenForPeer() *Account { return &Account{budget: b, peer: true} }

// Part returns an empty sub-account. Its bytes also count in a, which decides whether there is room for them.
func (a *Account) Part() *Account { return &Account{budget: a.budget, parent: a} }

// need says how urgently a holder needs more bytes.
type need uint8

const (
	spare  need = iota // they only save time
	shared             // see TakeShare
	needed             // without them the client is refused
	forced             // they are in use already
)

// Take counts bytes if there is room for them. Error: *FullError.
func (a *Account) Take(bytes int64) error { return a.change(bytes, needed) }

// TakeSpare counts bytes that the holder can do without, such as a larger buffer. It does so only within a quarter of
// the budget.
func (a *Account) TakeSpare(bytes int64) bool { return a.change(bytes, spare) == nil }

// AwaitShare retries TakeShare until there is room, or until ctx ends. Error: *FullError.
func (a *Account) AwaitShare(ctx context.Context, bytes int64) error {
	pauses := backoff.Pauses{First: time.Millisecond, Limit: 100 * time.Millisecond}
	for {
		err := a.TakeShare(bytes)
		if err == nil {
			return nil
		}
		if !pauses.Sleep(ctx) {
			return err
		}
	}
}

// TakeForRequest takes bytes for an account that serves only one request. If the request would not fit even into an
// idle node, the error is TOO_LARGE, so that the client does not try again.
func (a *Account) TakeForRequest(bytes int64) error {
	err := a.Take(bytes)
	most := a.budget.Largest() / 16 * 15 // a node is never quite idle
	if err != nil && a.Held()+bytes > most {
		return tooLarge(most)
	}
	return err
}

func tooLarge(most int64) error {
	return &wire.Error{Code: wire.CodeTooLarge, Value: uint64(most), Message: fmt.Sprintf(
		"this request needs more than the %d bytes of memory that one request can get: split it, or raise memory.limit", most)}
}

// Add counts bytes that cannot be refused. A negative number gives bytes back.
func (a *Account) Add(bytes int64) { _ = a.change(bytes, forced) }

// Held is how many bytes the account has of its budget.
func (a *Account) Held() int64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.held
}

// Set makes the account hold exactly this many bytes, whether there is room or not.
func (a *Account) Set(bytes int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if c := a.large; c != nil && !c.ending {
		c.used = min(bytes, c.reserved.bytes)
		bytes -= c.used
	}
	_ = a.changeLocked(bytes-a.held, forced)
}

// Close gives everything back. Later calls count nothing, and succeed.
func (a *Account) Close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.large != nil {
		a.large.used = 0
		a.endLargeLocked()
	}
	_ = a.changeLocked(-a.held, forced)
	a.closed = true
}

func (a *Account) change(bytes int64, n need) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.large != nil {
		bytes = a.coverLocked(bytes)
	}
	return a.changeLocked(bytes, n)
}

// changeLocked adds bytes to the account, if the rules in the comment of Account allow that. Negative bytes always
// succeed. The cases that call takeUpTo differ only in how full the budget may get.
func (a *Account) changeLocked(bytes int64, n need) (err error) {
	if n == needed && a.owner != "" && a.held+bytes > a.budget.Limit()/64 {
		n = shared // a large account of a known client is limited by its owner's share, not by Largest
	}
	switch b := a.budget; {
	case a.closed, bytes == 0:
		return nil
	case a.parent != nil:
		err = a.parent.change(bytes, n)
	case n == forced, bytes < 0, a.held+bytes <= freeBytes:
		// These are never refused: bytes that are in use already, bytes given back, and the first freeBytes.
		b.Add(bytes)
	case n == spare:
		err = b.takeUpTo(bytes, b.Limit()/4)
	case a.peer:
		err = b.takeUpTo(bytes, 2*b.Limit())
	case a.exceedsShareLocked(bytes, n):
		// The owner's accounts together would exceed its share.
		err = b.Full()
	case a.held+bytes <= b.Limit()/64, n == shared:
		// A small account, or one that its owner's share limits, may use the budget up.
		err = b.Take(bytes)
	default:
		// A large account is refused earlier, which leaves room for the small ones.
		err = b.takeUpTo(bytes, b.Largest())
	}
	if err == nil {
		// Only the top account counts for the owner. The bytes of a part are already in its parent.
		if a.parent == nil {
			a.budget.owners.add(a.owner, rounded(a.held+bytes)-rounded(a.held))
		}
		a.held += bytes
	}
	return err
}
