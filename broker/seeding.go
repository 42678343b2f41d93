package broker

import (
	"github.com/tidewire/tidewire/broker/seed"
	"github.com/tidewire/tidewire/objects"
)

// seeding lets new replicas take their records from backups. Both fields are nil if the node has no setting backup.store.
type seeding struct {
	store   objects.Store
	backups *seed.Store
}

// openSeeding does no I/O, so a store that is down does not delay the start.
func (n *Node) openSeeding() error {
	address := n.config().BackupStore
	if address == "" {
		return nil
	}
	store, err := objects.Open(address)
	if err != nil {
		return err
	}
	n.seeding = seeding{store, seed.NewStore(store, n.identity.ClusterHex, n.log)}
	return nil
}
