package consumers

import (
	"cmp"
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// Apply applies the commands of a control entry. Error: ErrFormat. The state must not be used after that.
func (s *State) Apply(data []byte) error {
	return s.ApplyWatched(data, Watcher{Placed: func(_, _ *Consumer) {}, Reopened: func(*Consumer, []Range) {}})
}

// Watcher learns of some changes while they are applied. All its fields must be set.
type Watcher struct {
	// Placed is called for each consumer that Bind creates or Seek moves. before is the consumer before the seek, which
	// has another ID, or nil.
	Placed func(c, before *Consumer)
	// Reopened is called with the records that a redrive has reopened. It must pass them to the consumer's Queue.
	Reopened func(c *Consumer, all []Range)
}

// ApplyWatched applies the commands as Apply does, and calls w.
func (s *State) ApplyWatched(data []byte, w Watcher) error {
	d := decoder{b: data}
	if v := d.byte(); v != version {
		d.fail("commands of version %d, this binary reads %d", v, version)
	}
	for len(d.b) > 0 {
		switch op := d.byte(); op {
		case opConfigure:
			name := d.string()
			offset := d.number()
			config := d.config()
			if d.err == nil {
				s.configure(name, offset, config)
			}
		case opNoted:
			name := d.string()
			offset := d.number()
			config := d.config()
			note := d.string()
			if d.err == nil {
				if c := s.Consumer(name); c != nil {
					c.Binding = Binding{} // the NATS front end takes it over
				}
				s.configure(name, offset, config)
				s.byName[name].Note = note
			}
		case opCommit:
			name := d.string()
			offset := d.number()
			metadata := d.string()
			if d.err == nil {
				s.commit(name, offset, metadata)
			}
		case opPause:
			c := s.byName[d.string()]
			until := d.number()
			if d.err == nil && c != nil && c.Definition == 0 {
				c.PausedUntil = int64(until)
			}
		case opSince:
			c := s.byName[d.string()]
			since := d.number()
			if d.err == nil && c != nil {
				c.Since = int64(since)
			}
		case opBind:
			s.bind(&d, w.Placed)
		case opStart:
			s.addStart(&d)
		case opFence:
			s.fence = d.number()
		case opMark:
			c := s.byID[d.number()]
			mark := d.string()
			if d.err == nil && c != nil {
				c.Mark = mark
			}
		case opNumbered:
			c := s.byID[d.number()]
			number := d.number()
			f := d.failure(0)
			f.Number = number
			if d.err == nil && c != nil {
				c.fail(f)
			}
		case opDone:
			c := s.byID[d.number()]
			start := d.number()
			count := d.number()
			if d.err == nil && c != nil && start+count >= start {
				c.pass(Range{start, start + count})
			}
		case opFailed:
			c := s.byID[d.number()]
			f := d.failure(0)
			if d.err == nil && c != nil {
				c.fail(f)
			}
		case opSeek:
			c := s.byID[d.number()]
			offset := d.number()
			if d.err == nil && c != nil {
				// A seek gives the consumer a new ID, so that acks from before the seek find no consumer and do
				// nothing.
				s.drop(c)
				s.add(&Consumer{
					Name:        c.Name,
					Config:      c.Config,
					Floor:       offset,
					Lost:        c.Lost,
					Note:        c.Note,
					Committed:   c.Committed,
					PausedUntil: c.PausedUntil,
					Since:       c.Since,
					Binding:     c.Binding,
					jobs:        c.jobs.below(offset),
				})
				w.Placed(s.byName[c.Name], c)
			}
		case opLost:
			c := s.byID[d.number()]
			start := d.number()
			length := d.number()
			count := d.number()
			// Ignore an empty range, and numbers that would overflow.
			possible := c != nil && start+length > start && c.Lost+count > c.Lost
			if d.err == nil && possible {
				c.Lost += count
				c.Untold = c.Untold.cover(Range{start, start + length})
			}
		case opTold:
			c := s.byID[d.number()]
			below := d.number()
			if d.err == nil && c != nil {
				c.Untold = c.Untold.from(below)
			}
		case opRemove:
			c := s.byID[d.number()]
			if d.err == nil && c != nil {
				s.drop(c)
			}
		case opKeep, opFinish, opRedrive, opReopen, opDiscard, opLoseFailed:
			s.applyToJobs(op, &d, w.Reopened)
		default:
			d.fail("command %d", op)
		}
	}
	return d.err
}

// configure creates a consumer, or changes its settings unless the catalog defines them. It replaces a dormant one.
func (s *State) configure(name string, offset uint64, config wire.ConsumerConfig) {
	if c := s.byName[name]; c != nil && c.Dormant {
		s.drop(c)
	}
	if c := s.byName[name]; c == nil {
		s.add(&Consumer{Name: name, Config: config, Floor: offset})
	} else if c.Definition == 0 {
		c.setConfig(config)
	}
}

func (c *Consumer) setConfig(config wire.ConsumerConfig) {
	c.Committed = c.Committed && slices.Equal(c.Config.Filters, config.Filters)
	c.Config = config
	if config.Kind != wire.KindQueue {
		c.jobs = failedJobs{}
	}
}

// commit sets the offset of a consumer group, which it creates if necessary.
func (s *State) commit(name string, offset uint64, metadata string) {
	if s.Consumer(name) == nil {
		s.configure(name, offset, wire.ConsumerConfig{Kind: wire.KindPositions})
	}
	if c := s.byName[name]; c.Config.Kind == wire.KindPositions {
		c.Floor = offset
		c.Committed = true
		c.Metadata = metadata
		c.done = nil
		c.failed = nil
	}
}

// add gives c the next ID, and stores it.
func (s *State) add(c *Consumer) {
	s.last++
	if c.Definition != 0 {
		s.bound++
	}
	c.ID = s.last
	s.put(c)
}

func (s *State) put(c *Consumer) {
	if s.byID == nil {
		s.byID = make(map[uint64]*Consumer)
		s.byName = make(map[string]*Consumer)
	}
	s.byID[c.ID] = c
	s.byName[c.Name] = c
}

func (s *State) drop(c *Consumer) {
	delete(s.byID, c.ID)
	delete(s.byName, c.Name)
}

// pass marks the records of r as done, except those that a redrive has reopened. A queue covers records that are done
// already with its ranges, and a redrive may have reopened one of them since.
func (c *Consumer) pass(r Range) {
	if !c.jobs.reopened.overlaps(r) {
		c.finish(r)
		return
	}
	for _, part := range c.jobs.reopened.missing(r) {
		c.finish(part)
	}
}

// finish adds r to what is done, and raises the floor if r touches it.
func (c *Consumer) finish(r Range) {
	r.Start = max(r.Start, c.Floor)
	if r.Start >= r.End {
		return
	}
	if r.Start > c.Floor {
		c.done.add(r)
	} else {
		// The floor rises to the end of r, and then past each done range that it reaches.
		c.Floor = r.End
		for len(c.done) > 0 && c.done[0].Start <= c.Floor {
			c.Floor = max(c.Floor, c.done[0].End)
			c.done = c.done[1:]
		}
	}
	if len(c.done) == 0 {
		c.done = nil // most consumers have none, and there may be thousands of them
	}
	c.forget(r)
}

// forget removes the offsets of r from the failures.
func (c *Consumer) forget(r Range) {
	if len(c.failed) == 0 {
		return
	}
	i, _ := slices.BinarySearchFunc(c.failed, r.Start, func(f Failure, at uint64) int {
		if f.end() <= at {
			return -1
		}
		return 1
	})
	// failed[i:j] overlap r. They are replaced by their parts before and after r.
	var left []Failure
	j := i
	for ; j < len(c.failed) && c.failed[j].Offset < r.End; j++ {
		f := c.failed[j]
		if f.Offset < r.Start {
			before := f
			before.Count = r.Start - f.Offset
			left = append(left, before)
		}
		if f.end() > r.End {
			f.Count = f.end() - r.End
			f.Offset = r.End
			left = append(left, f)
		}
	}
	c.failed = slices.Replace(c.failed, i, j, left...)
	if len(c.failed) == 0 {
		c.failed = nil
	}
}

// fail records f for those of its records that are not done, in place of their earlier failures. The done ranges split
// f into parts, one for each gap between them.
func (c *Consumer) fail(f Failure) {
	c.forget(Range{f.Offset, f.end()})
	end := f.end()
	for at := c.Next(f.Offset); at < end; at = c.Next(at) {
		part := f
		part.Offset = at
		until := end
		if i := c.done.after(at + 1); i < len(c.done) {
			until = min(end, c.done[i].Start)
		}
		part.Count = until - at
		i, _ := slices.BinarySearchFunc(c.failed, at, func(f Failure, at uint64) int { return cmp.Compare(f.Offset, at) })
		c.failed = slices.Insert(c.failed, i, part)
		at = until
	}
}
