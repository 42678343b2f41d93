package consume

import (
	"context"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
)

// inheritance is how a partition that is added to a stream takes over the stream's Kafka groups. Partition.mu guards
// it.
//
// A group may have no client when the stream gets the partition. Its next client may begin with new records only, and
// would miss what was published there meanwhile. So the first leader of the partition creates all groups that partition
// 0 has, and they begin with the first record.
type inheritance struct {
	open           bool // the partition's log can be written
	inheriting     bool // the partition may lack consumers of the stream, so no member may create one
	inheritRunning bool // a goroutine runs inherit
}

// Opened is called when the partition's log can be written.
func (p *Partition) Opened() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.open = true
	p.followLocked()
	p.inheritLocked()
	p.resumeLettersLocked()
}

// inheritLocked starts inherit if this node leads a partition that may have been added to its stream, and that has
// never had a local consumer.
func (p *Partition) inheritLocked() {
	st := p.part.Stream()
	mayBeAdded := p.part.Number > 0 && st.MapVersion > 1 // the stream has changed since its creation
	mayLackGroups := mayBeAdded && !p.state.UsedLocally()
	p.inheriting = p.leads && mayLackGroups && !st.Standby()
	if p.inheriting && p.open && !p.inheritRunning {
		p.inheritRunning = p.node.Requests.Go(p.inherit)
	}
}

// Inherits reports whether the partition may lack consumers that partition 0 has.
func (p *Partition) Inherits() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.inheriting
}

// The wait before partition 0 is asked again doubles each time.
const (
	firstInheritPause = 20 * time.Millisecond
	maxInheritPause   = time.Second
)

// inherit takes over the consumers as soon as the leader of partition 0 answers.
func (p *Partition) inherit() {
	pauses := backoff.Pauses{First: firstInheritPause, Limit: maxInheritPause}
	for {
		err := p.inheritNow()
		p.mu.Lock()
		if err == nil || !p.inheriting || p.part.Gone.Load() { // another node may lead now
			p.inheriting = false
			p.inheritRunning = false
			p.mu.Unlock()
			return
		}
		p.mu.Unlock()
		p.node.Log.Debug("the consumers of a stream are not known in a new partition yet",
			zap.String("stream", p.part.Stream().Name),
			zap.Uint32("partition", p.part.Number), zap.Error(err))
		if !p.node.Pause(pauses.Next()) {
			return
		}
	}
}

// inheritNow asks the leader of partition 0 for its Kafka groups, and creates those that this partition lacks.
func (p *Partition) inheritNow() error {
	ctx, cancel := context.WithTimeout(p.node.Ctx, peer.StatusTime)
	defer cancel()
	var found []State
	st := p.part.Stream()
	err := p.node.replicas.AtLeader(ctx, st, 0, peer.AskConsumers, consumersRequest{First: st.ID}, &found)
	found = slices.DeleteFunc(found, func(s State) bool { return !s.Kafka || s.Definition != 0 || p.has(s.Name) })
	if err != nil || len(found) == 0 {
		return err
	}
	for i := range found {
		defer p.Changed(found[i].Name)
	}
	return p.Command(func(c *consumers.Commands) {
		for i := range found {
			c.Configure(found[i].Name, 0, &found[i].Config)
			c.Commit(found[i].Name, 0, "")
			if found[i].PausedUntil != 0 {
				c.Pause(found[i].Name, found[i].PausedUntil)
			}
		}
	})
}
