package consumers

import (
	"bytes"

	"github.com/tidewire/tidewire/proto/wire"
)

// Changes reports whether applying a control entry may change the state. If not, the entry need not be stored.
func (s *State) Changes(data []byte) bool {
	d := decoder{b: data}
	same := d.byte() == version
	for same && len(d.b) > 0 {
		same = s.hasResult(&d)
	}
	return !same || d.err != nil
}

// hasResult reads a command, and reports whether the state has its result already. It checks only the commands that
// clients repeat, and returns false for all others.
func (s *State) hasResult(d *decoder) bool {
	switch op := d.byte(); op {
	case opConfigure, opNoted:
		c := s.Consumer(d.string())
		_ = d.number() // the offset matters only for a new consumer
		config := d.config()
		if c == nil || !bytes.Equal(appendConfig(nil, &config), appendConfig(nil, &c.Config)) {
			return false
		}
		return op == opConfigure || d.string() == c.Note
	case opCommit:
		c := s.Consumer(d.string())
		offset := d.number()
		metadata := d.string()
		if c == nil || c.Config.Kind != wire.KindPositions {
			return false
		}
		sameCommit := c.Committed && c.Floor == offset && c.Metadata == metadata
		return sameCommit && len(c.done)+len(c.failed) == 0
	case opMark:
		c := s.byID[d.number()]
		mark := d.string()
		return c != nil && c.Mark == mark
	case opDone:
		c := s.byID[d.number()]
		start := d.number()
		count := d.number()
		return c != nil && c.Next(start) >= start+count
	case opFailed:
		c := s.byID[d.number()]
		f := d.failure(0)
		if c == nil || f.end() <= c.Floor {
			return false
		}
		// The state keeps no failure below the floor, so compare only the part above it.
		from := max(f.Offset, c.Floor)
		f.Count = f.end() - from
		f.Offset = from
		stored := c.failure(from)
		return stored != nil && *stored == f
	}
	return false
}
