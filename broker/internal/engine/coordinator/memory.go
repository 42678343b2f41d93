package coordinator

import "github.com/tidewire/tidewire/broker/internal/base/memory"

// ledger counts the memory that the groups use. Members outlive connections, so the accounts are by identity.
type ledger struct {
	budget   *memory.Budget
	accounts map[string]*memory.Account // only those that hold bytes
}

// charge is the memory that one member, invitation or set of assignments has taken from a ledger. The zero value has
// none.
type charge struct {
	of    *ledger
	owner string
	bytes int64
}

// set replaces the charge with this many bytes for this owner. After an error, the charge is unchanged.
func (c *charge) set(of *ledger, owner string, bytes int64) error {
	if bytes == 0 {
		c.release()
		return nil
	}
	account := of.accounts[owner]
	if account == nil {
		account = of.budget.Open().For(owner)
	}
	more := bytes
	if owner == c.owner { // a member that joins again needs no room for both
		more -= c.bytes
	}
	if err := account.Take(more); err != nil {
		return err
	}
	of.accounts[owner] = account
	if owner != c.owner {
		c.release()
	}
	*c = charge{of: of, owner: owner, bytes: bytes}
	return nil
}

func (c *charge) release() {
	if c.bytes == 0 {
		return
	}
	account := c.of.accounts[c.owner]
	account.Add(-c.bytes)
	if account.Held() == 0 {
		delete(c.of.accounts, c.owner)
	}
	*c = charge{}
}

// account charges the memory and the quotas of a member to the owner of the request r. After an error, both are
// unchanged.
func (c *Coordinator) account(m *member, r *JoinRequest, restored bool) error {
	if m.uncount != nil && m.request.Owner.Name == r.Owner.Name {
		return m.charge.set(&c.memory, r.Owner.Name, r.bytes())
	}
	uncount, err := c.Count(r.Owner.Principal(), restored)
	if err != nil {
		return err
	}
	if err := m.charge.set(&c.memory, r.Owner.Name, r.bytes()); err != nil {
		uncount()
		return err
	}
	if m.uncount != nil {
		m.uncount()
	}
	m.uncount = uncount
	return nil
}

// Estimates of memory: for a member, including a group of its own, and for each protocol or topic that it lists.
const (
	memberBytes = 2 << 10
	itemBytes   = 64
)

// bytes estimates the memory of a member with this request.
func (r *JoinRequest) bytes() int64 {
	size := memberBytes + len(r.Instance) + len(r.ClientID) + len(r.ProtocolType)
	for _, p := range r.Protocols {
		size += itemBytes + len(p.Name) + len(p.Metadata)
	}
	for _, t := range r.Topics {
		size += 2*itemBytes + len(t) // also in Streams
	}
	return int64(size)
}
