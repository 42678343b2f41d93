package replica

import (
	"github.com/tidewire/tidewire/broker/internal/replica/seed"
	"github.com/tidewire/tidewire/internal/backup/objects"
)

// seeding lets new replicas take their records from backups. Both fields are nil if the node has no setting
// backup.store.
type seeding struct {
	store   objects.Store
	backups *seed.Store
}

// OpenSeeding opens the backup repository, if one is configured. It does no I/O, so a store that is down does not delay
// the start.
func (rs *Replicas) OpenSeeding() error {
	address := rs.Config().BackupStore
	if address == "" {
		return nil
	}
	store, err := objects.Open(address)
	if err != nil {
		return err
	}
	rs.seeding = seeding{store: store, backups: seed.NewStore(store, rs.Identity.ClusterHex, rs.Log)}
	return nil
}
