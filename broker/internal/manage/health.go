package manage

import (
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/broker/internal/native"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/web"
	"github.com/tidewire/tidewire/proto/wire"
)

// liveChecks say whether the process works at all. If one fails, the process should be restarted.
func (mg *Manager) liveChecks() []web.Check {
	return []web.Check{{Name: "loops", Func: mg.server.CheckLoops}}
}

// readyChecks say whether the node can serve.
func (mg *Manager) readyChecks() []web.Check {
	return []web.Check{
		{Name: "loops", Func: mg.server.CheckLoops},
		{Name: "not-draining", Func: mg.checkDraining},
		{Name: "catalog", Func: mg.CheckCatalog, Note: mg.disk.NoteOlderCatalog},
		{Name: "partitions", Func: mg.CheckPartitions, Note: mg.NoteDamage},
		{Name: "disk", Func: mg.checkDisk, Note: mg.replicas.NoteTiering},
		{Name: "writes", Func: mg.checkWrites},
		{Name: "replicas", Func: mg.placer.CheckReplicas, With: "replicas"},
	}
}

func (mg *Manager) checkDraining() error {
	if mg.Draining.Load() {
		return errors.New("the node is stopping: it takes nothing new")
	}
	return nil
}

func (mg *Manager) CheckCatalog() error {
	if mg.Catalog.Group().Leader() == "" || mg.CutOff() {
		return errors.New("the catalog has no leader: streams can neither be made nor deleted; is a majority of the nodes running?")
	}
	if we, waits := errors.AsType[*wire.Error](mg.engine.CheckGathered(0)); waits {
		return errors.New(we.Message)
	}
	return nil
}

// CheckPartitions returns an error that names a few of the partitions that take no publishes.
func (mg *Manager) CheckPartitions() error {
	const named = 5
	var first string
	total, bad := 0, 0
	mg.replicas.EachPartition(func(stream string, number int, p *replica.Partition) {
		total++
		if p != nil && p.Serves() {
			return
		}
		if bad++; bad <= named {
			first += fmt.Sprintf(" %s/%d", stream, number)
		}
	})
	if bad == 0 {
		return nil
	}
	more := ""
	if bad > named {
		more = " …"
	}
	return fmt.Errorf("%d of %d take no publishes:%s%s; the log says why", bad, total, first, more)
}

// checkDisk uses the last look at the disk, so that a file system that hangs does not make the check hang.
func (mg *Manager) checkDisk() error {
	if d := mg.disk.State(); d.Full {
		return errors.New(d.Why() + "; publishes are refused until then")
	}
	return nil
}

func (mg *Manager) checkWrites() error {
	if err := mg.Err(); err != nil {
		return fmt.Errorf("a write failed and the process ends: %w", err)
	}
	if age := mg.replicas.WriteAge(); age > native.WriteStall {
		return fmt.Errorf("a write to disk has been running for %s: the disk hangs", age.Round(time.Second))
	}
	return nil
}
