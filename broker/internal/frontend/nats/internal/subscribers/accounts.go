package subscribers

import "github.com/tidewire/tidewire/broker/internal/base/memory"

// RouteAccounts has the memory of the subscriptions on one route, by the name of their client.
type RouteAccounts map[string]*memory.Account

// Take counts bytes for a client of the other node, so that it has one share for all nodes. A negative number gives
// bytes back.
func (all RouteAccounts) Take(from *memory.Budget, owner string, bytes int64) error {
	a := all[owner]
	if a == nil {
		a = from.OpenForPeer().For(owner)
		all[owner] = a
	}
	err := a.Take(bytes)
	if a.Held() == 0 {
		delete(all, owner)
	}
	return err
}
