package consume

import (
	"cmp"
	"iter"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/internal/consumers"
)

// This file describes unmoved consumers (unmoved.go). There can be millions of pairs of a consumer and a partition, so
// no pass over all partitions keeps a State for each. It measures one State for all consumers that are alike, and
// expands that afterwards.

// statesWithUnmoved does what statesOf does, and adds one State for each ID of the unmoved consumers. Unless wanted is
// nil, it adds only those with a wanted name.
func (p *Partition) statesWithUnmoved(choose func() []*consumers.Consumer, wanted func(string) bool) []State {
	alike := make(map[uint64][]*definitions.Consumer)
	all := p.statesOf(func() []*consumers.Consumer {
		chosen := choose()
		for d := range p.allUnmovedLocked {
			if wanted != nil && !wanted(d.Name) {
				continue
			}
			id := unmovedID(&d.Config, p.unmovedFloorLocked(d))
			if alike[id] == nil {
				c := p.deriveLocked(d)
				c.ID = id // the log start may have moved since
				chosen = append(chosen, c)
			}
			alike[id] = append(alike[id], d)
		}
		return chosen
	})
	for i := range all {
		all[i].alike = alike[all[i].ID]
	}
	return all
}

// unmoved reports whether the state is derived.
func (s *State) unmoved() bool { return s.ID&unmovedBit != 0 }

// eachConsumer yields the states, and in place of one that stands for several unmoved consumers, one for each. A state
// is valid until the next one is yielded.
func eachConsumer(all []State) iter.Seq[*State] {
	return func(yield func(*State) bool) {
		now := nowMs()
		var one State
		for i := range all {
			s := &all[i]
			if s.alike == nil && !yield(s) {
				return
			}
			for _, d := range s.alike {
				one = *s
				one.alike = nil
				one.Name = d.Name
				one.Config = d.Config
				one.Definition = d.ID
				one.PausedUntil = 0
				if d.PausedUntil > now {
					one.PausedUntil = d.PausedUntil
				}
				if !yield(&one) {
					return
				}
			}
		}
	}
}

// changeTimes remembers when this node learned of the last change of each consumer. It lacks the changes from before
// the node started.
type changeTimes struct {
	at    sync.Map      // a time.Time by the consumer's name
	known atomic.Uint64 // at covers the changes up to this number
}

// note records that these names have changed in table.
func (c *changeTimes) note(table *definitions.Table, names []string) {
	for _, name := range names {
		if len(table.Named(name)) == 0 {
			c.at.Delete(name)
		} else {
			c.at.Store(name, time.Now())
		}
	}
	c.known.Store(table.Last)
}

// addUnmovedIdle sets the idle times of an unmoved consumer, as pace.addProgress does for others. It has processed
// nothing, so it is idle since the partition has records, or since it was created, changed or paused.
func (p *Partition) addUnmovedIdle(s *State, now time.Time) {
	since := p.pace.nonEmptySince.Load()
	d := p.node.Catalog.State().Consumers.Owner(s.Name, s.Definition)
	if s.Left == 0 || since == 0 || d == nil || d.Revision > p.node.changeTimes.known.Load() {
		return
	}
	if changed, found := p.node.changeTimes.at.Load(s.Name); found {
		since = max(since, changed.(time.Time).UnixMilli())
	}
	s.Idle = max(now.Sub(time.UnixMilli(max(since, s.Oldest, d.PausedUntil))), 0)
	s.PositionIdle = s.Idle
}

// maxUnmovedStates is how many states of unmoved consumers a node lists one by one in an answer about all consumers.
const maxUnmovedStates = 4096

// unmovedStates collects the states of unmoved consumers for an answer. Beyond maxUnmovedStates, it keeps one for each
// consumer and stream: that of its worst partition, with the totals of the others.
type unmovedStates struct {
	states []State
	index  map[api.ConsumerIn]int // into states; nil while they are listed one by one
}

func (u *unmovedStates) add(s *State) {
	if u.index == nil && len(u.states) < maxUnmovedStates {
		u.states = append(u.states, *s)
		return
	}
	if u.index == nil {
		listed := u.states
		*u = unmovedStates{index: make(map[api.ConsumerIn]int)}
		for i := range listed {
			u.add(&listed[i])
		}
	}
	key := api.ConsumerIn{Stream: s.StreamID, Name: s.Name}
	i, found := u.index[key]
	if !found {
		u.index[key] = len(u.states)
		u.states = append(u.states, *s)
		return
	}
	kept := &u.states[i]
	worse := cmp.Or(cmp.Compare(s.Lost, kept.Lost), cmp.Compare(s.Left, kept.Left), cmp.Compare(kept.Partition, s.Partition))
	others := kept.Others
	if worse > 0 {
		others.Add(&kept.ConsumerState)
		*kept = *s
	} else {
		others.Add(&s.ConsumerState)
	}
	kept.Others = others
}
