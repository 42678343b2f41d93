package broker

import (
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/tidewire/tidewire/broker/web"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// loopAnswer is how long an event loop may take to answer. A loop never does anything long.
	loopAnswer = time.Second
	// writeStall is how long a write to a log may take before the node is not ready. During a write, Raft sends heartbeats for the same
	// time (raft.GroupConfig.DiskStall).
	writeStall = 5 * time.Second
)

// liveChecks say whether the process works at all. If one fails, the process should be restarted.
func (n *Node) liveChecks() []web.Check {
	return []web.Check{{Name: "loops", Func: n.checkLoops}}
}

// readyChecks say whether the node can serve.
func (n *Node) readyChecks() []web.Check {
	return []web.Check{
		{Name: "loops", Func: n.checkLoops},
		{Name: "not-draining", Func: n.checkDraining},
		{Name: "catalog", Func: n.checkCatalog, Note: n.noteOlderCatalog},
		{Name: "partitions", Func: n.checkPartitions, Note: n.noteDamage},
		{Name: "disk", Func: n.checkDisk, Note: n.noteTiering},
		{Name: "writes", Func: n.checkWrites},
		{Name: "replicas", Func: n.checkReplicas, With: "replicas"},
	}
}

func (n *Node) checkDraining() error {
	if n.draining.Load() {
		return errors.New("the node is stopping: it takes nothing new")
	}
	return nil
}

func (n *Node) checkCatalog() error {
	if n.catalog.Group().Leader() == "" || n.cutOff() {
		return errors.New("the catalog has no leader: streams can neither be made nor deleted; is a majority of the nodes running?")
	}
	if we, waits := errors.AsType[*wire.Error](n.checkGathered(0)); waits {
		return errors.New(we.Message)
	}
	return nil
}

// checkPartitions returns an error that names a few of the partitions that take no publishes.
func (n *Node) checkPartitions() error {
	const named = 5
	var first string
	total, bad := 0, 0
	n.eachPartition(func(stream string, number int, p *partition) {
		total++
		if p != nil && p.serves() {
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

// serves reports whether the partition takes publishes, here or at a leader that this replica knows.
func (p *partition) serves() bool {
	if p.raft.IsLeader() {
		return true
	}
	leader, _ := p.raft.Leader()
	return p.replicated() && leader != ""
}

// eachPartition calls f for every partition of every living stream that has a replica here. p is nil if the partition is not open. A
// partition that is just being created or undeleted is left out, until it serves or could not be started.
func (n *Node) eachPartition(f func(stream string, number int, p *partition)) {
	n.partitions.mu.Lock()
	fresh := maps.Clone(n.partitions.firstStart)
	n.partitions.mu.Unlock()
	all := n.partitions.all() // read after firstStart: streams that are missing there have started, and are in all
	for _, st := range n.catalog.State().Living() {
		for i := range st.Partitions {
			p := all[partKey{st.ID, uint32(i)}]
			if !n.reads(&st.Partitions[i], p) { // a new replica serves nobody yet
				continue
			}
			if p != nil || fresh[st.ID] == 0 {
				f(st.Name, i, p)
			}
		}
	}
}

// checkDisk uses the last look at the disk, so that a file system that hangs does not make the check hang.
func (n *Node) checkDisk() error {
	if d := n.diskState(); d.Full {
		return errors.New(d.why() + "; publishes are refused until then")
	}
	return nil
}

func (n *Node) checkWrites() error {
	if err := n.Err(); err != nil {
		return fmt.Errorf("a write failed and the process ends: %w", err)
	}
	if age := n.writeAge(); age > writeStall {
		return fmt.Errorf("a write to disk has been running for %s: the disk hangs", age.Round(time.Second))
	}
	return nil
}

// writeAge is how long the oldest write under way has been running.
func (n *Node) writeAge() time.Duration {
	oldest := n.catalogLog.WriteAge()
	for _, p := range n.partitions.all() {
		oldest = max(oldest, p.raft.Log().WriteAge())
	}
	return oldest
}

// checkLoops asks every event loop that has had a connection for an answer.
func (n *Node) checkLoops() error {
	late := time.NewTimer(loopAnswer)
	defer late.Stop()
	var asked []*probe
	for _, l := range n.loops {
		asked = append(asked, l.probe.ask(l))
	}
	for i, b := range asked {
		select {
		case <-b.answered:
			continue
		default:
		}
		select {
		case <-b.answered:
		case <-late.C:
			return fmt.Errorf("event loop %d has not answered for %s", i, time.Since(b.sent).Round(time.Millisecond))
		}
	}
	return nil
}

// loopProbe finds out whether a loop answers. Only one question is on its way at a time, so that they do not pile up in a loop that hangs.
type loopProbe struct {
	mu      sync.Mutex
	pending *probe // the question on its way; nil: none
}

// probe is a question to a loop.
type probe struct {
	sent     time.Time
	answered chan struct{} // closed when the loop has answered
}

// ask posts a question to the loop, unless one is on its way. A loop that has had no connection yet is not running, and counts as alive.
func (h *loopProbe) ask(l *loop) *probe {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.pending != nil {
		return h.pending
	}
	b := &probe{sent: time.Now(), answered: make(chan struct{})}
	l.mu.Lock()
	bound := l.events != nil
	l.mu.Unlock()
	if !bound {
		close(b.answered)
		return b
	}
	h.pending = b
	l.post(func() {
		h.mu.Lock()
		h.pending = nil
		h.mu.Unlock()
		close(b.answered)
	})
	return b
}
