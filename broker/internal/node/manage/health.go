package manage

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/tidewire/tidewire/broker/internal/frontend/native"
	"github.com/tidewire/tidewire/broker/internal/frontend/web"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/proto/wire"
)

// liveChecks say whether the process works at all. If one fails, the process should be restarted.
func (mg *Manager) liveChecks() []web.Check {
	return []web.Check{{Name: "loops", Func: mg.server.CheckLoops}}
}

// readyChecks say whether the node can serve. They ask no other node, and fail only for a problem of this node, or if
// it reaches no majority. Package diagnose judges the health of the cluster.
func (mg *Manager) readyChecks() []web.Check {
	return []web.Check{
		{Name: "loops", Func: mg.server.CheckLoops},
		{Name: "not-draining", Func: mg.checkDraining},
		{Name: "catalog", Func: mg.CheckCatalog, Note: mg.disk.NoteOlderCatalog},
		{Name: "partitions", Func: mg.CheckPartitions, Note: mg.notePartitions},
		{Name: "disk", Func: mg.checkDisk, Note: mg.noteTiering},
		{Name: "writes", Func: mg.checkWrites},
		{Name: "started", Func: mg.checkStarted},
		{Name: "replicas", Func: mg.placer.CheckReplicas, With: "replicas"},
	}
}

// redact hides details that name streams or the object store if the node has certificates, because the checks need no
// authentication.
func (mg *Manager) redact(details string) string {
	if mg.Certs != nil {
		return "ask `tidewire why` for the details"
	}
	return details
}

func (mg *Manager) noteTiering() string {
	if why := mg.replicas.Tiering.WhyUnmoved(); why != "" {
		return "old records stay on the disks, because they cannot be moved to object storage: " + mg.redact(why)
	}
	return ""
}

func (mg *Manager) checkStarted() error {
	if !mg.Started.Load() {
		return errors.New("the node is starting, and does not serve all protocols yet")
	}
	return nil
}

func (mg *Manager) checkDraining() error {
	if mg.Draining.Load() {
		return errors.New("the node is stopping: it takes nothing new")
	}
	return nil
}

// CheckCatalog returns an error if the catalog has no leader that this node reaches, or if the node still waits for the
// cluster's other nodes.
func (mg *Manager) CheckCatalog() error {
	awaitsFirstLeader := mg.Catalog.Group().Leader() == "" && !mg.elected.Load()
	partitioned := mg.CutOff() && !mg.Stalled.Load() // a hung disk has its own check
	if awaitsFirstLeader || partitioned {
		return errors.New(
			"the catalog has no leader: streams can neither be made nor deleted; is a majority of the nodes running?")
	}
	const defaultReplicas = 0
	if we, waits := errors.AsType[*wire.Error](mg.engine.CheckGathered(defaultReplicas)); waits {
		return errors.New(we.Message)
	}
	return nil
}

// CheckPartitions returns an error that names a few of the partitions that this node should serve and does not. After
// the start, it also waits for the elections that can succeed.
func (mg *Manager) CheckPartitions() error {
	elected := mg.elected.Load()
	names := mg.namePartitions(func(p *replica.Partition) bool {
		switch {
		case p == nil:
			return true
		case p.Serves():
			return false
		case !p.Replicated():
			return true
		}
		return !elected && !p.CutOff() // the first election can still succeed
	})
	if names != "" {
		return errors.New(names + "; the log says why")
	}
	if mg.Catalog.Group().Leader() != "" {
		mg.elected.Store(true)
	}
	return nil
}

// notePartitions names what this node cannot serve although it is ready.
func (mg *Manager) notePartitions() string {
	names := mg.namePartitions(func(p *replica.Partition) bool { return p != nil && !p.Serves() })
	if names == "" {
		return mg.NoteDamage()
	}
	return strings.TrimSuffix(names+"; they have no leader, and `tidewire why` says why. "+mg.NoteDamage(), " ")
}

// namePartitions names a few of the partitions for which failing returns true; "" if there are none. failing gets nil
// for a partition that is not open.
func (mg *Manager) namePartitions(failing func(*replica.Partition) bool) string {
	const named = 5
	var first string
	total := 0
	bad := 0
	mg.replicas.EachPartition(func(stream string, number int, p *replica.Partition) {
		total++
		if !failing(p) {
			return
		}
		bad++
		if bad <= named {
			first += fmt.Sprintf(" %s/%d", stream, number)
		}
	})
	if bad == 0 {
		return ""
	}
	if bad > named {
		first += " …"
	}
	return fmt.Sprintf("%d of %d take no publishes: %s", bad, total, mg.redact(first[1:]))
}

// checkDisk uses the cached state of the disk, so that a file system that hangs does not make the check hang.
func (mg *Manager) checkDisk() error {
	if d := mg.disk.State(); d.Full {
		return errors.New(d.Why() + "; publishes are refused until then")
	}
	return nil
}

func (mg *Manager) checkWrites() error {
	if err := mg.Err(); err != nil {
		return errors.New("a write failed and the process ends: " + mg.redact(err.Error()))
	}
	if age := mg.replicas.WriteAge(); age > native.WriteStall {
		return fmt.Errorf("a write to disk has been running for %s: the disk hangs", age.Round(time.Second))
	}
	return nil
}

// NoteDamage names the damaged records of living streams; "" if none are known.
func (mg *Manager) NoteDamage() string {
	found, more := mg.replicas.Damaged()
	if len(found) == 0 {
		return ""
	}
	var notes []string
	for _, r := range found {
		notes = append(notes, fmt.Sprintf("%s/%d: offsets %d to %d", r.Stream, r.Partition, r.Start, r.End-1))
	}
	if more > 0 {
		notes = append(notes, fmt.Sprintf("%d more", more))
	}
	return "corrupt on disk and not served, though all other records are: " + mg.redact(strings.Join(notes, "; "))
}
