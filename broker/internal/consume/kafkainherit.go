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

// inheritance is how a partition that is added to a stream takes over the stream's Kafka groups. Partition.mu guards it.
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
func (a *Partition) Opened() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.open = true
	a.followLocked()
	a.inheritLocked()
	a.resumeLettersLocked()
}

// inheritLocked starts inherit if this node leads a partition that may have been added to its stream, and that has
// never had a local consumer.
func (a *Partition) inheritLocked() {
	st := a.part.Stream()
	mayBeAdded := a.part.Number > 0 && st.MapVersion > 1 // the stream has changed since its creation
	mayLackGroups := mayBeAdded && !a.state.UsedLocally()
	a.inheriting = a.leads && mayLackGroups && !st.Standby()
	if a.inheriting && a.open && !a.inheritRunning {
		a.inheritRunning = a.node.Requests.Go(a.inherit)
	}
}

// Inherits reports whether the partition may lack consumers that partition 0 has.
func (a *Partition) Inherits() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.inheriting
}

// The wait before partition 0 is asked again doubles each time.
const (
	firstInheritPause = 20 * time.Millisecond
	maxInheritPause   = time.Second
)

// inherit takes over the consumers as soon as the leader of partition 0 answers.
func (a *Partition) inherit() {
	pauses := backoff.Pauses{First: firstInheritPause, Limit: maxInheritPause}
	for {
		err := a.inheritNow()
		a.mu.Lock()
		if err == nil || !a.inheriting || a.part.Gone.Load() { // another node may lead now
			a.inheriting = false
			a.inheritRunning = false
			a.mu.Unlock()
			return
		}
		a.mu.Unlock()
		a.node.Log.Debug("the consumers of a stream are not known in a new partition yet",
			zap.String("stream", a.part.Stream().Name),
			zap.Uint32("partition", a.part.Number), zap.Error(err))
		if !a.node.Pause(pauses.Next()) {
			return
		}
	}
}

// inheritNow asks the leader of partition 0 for its Kafka groups, and creates those that this partition lacks.
func (a *Partition) inheritNow() error {
	ctx, cancel := context.WithTimeout(a.node.Ctx, peer.StatusTime)
	defer cancel()
	var found []State
	st := a.part.Stream()
	err := a.node.replicas.AtLeader(ctx, st, 0, peer.AskConsumers, consumersRequest{First: st.ID}, &found)
	found = slices.DeleteFunc(found, func(s State) bool { return !s.Kafka || s.Definition != 0 || a.has(s.Name) })
	if err != nil || len(found) == 0 {
		return err
	}
	for i := range found {
		defer a.Changed(found[i].Name)
	}
	return a.Command(func(c *consumers.Commands) {
		for i := range found {
			c.Configure(found[i].Name, 0, &found[i].Config)
			c.Commit(found[i].Name, 0, "")
			if found[i].PausedUntil != 0 {
				c.Pause(found[i].Name, found[i].PausedUntil)
			}
		}
	})
}
