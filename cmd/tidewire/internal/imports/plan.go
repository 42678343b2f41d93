package imports

import (
	"cmp"
	"slices"

	client "github.com/tidewire/tidewire/client/go"
)

// plan compares the lines of one stream with what its partitions have of the import, and decides which are missing. It
// does no I/O.
type plan struct {
	finished map[uint32]uint64 // by partition: the line of its checkpoint
	layouts  layouts

	// What the input has yet to match, ascending.
	checkpoints []checkpoint
	pins        []pin

	reach uint64 // the highest line that the partitions are known to have
	first uint32 // see checkpoint
	last  mark   // of the last line
}

// pin is a stored line that no checkpoint covers.
type pin struct{ line, tag uint64 }

// action says what a line needs.
type action uint8

const (
	skip   action = iota // nothing: a checkpoint covers it
	finish               // a checkpoint: it is pinned
	send                 // it is missing
)

// step is the decision about one line.
type step struct {
	mark
	tag       uint64
	partition uint32
	action    action
}

// learn takes what the partitions have, in their order. It returns the checkpoints of lines that the plan has passed,
// which it cannot compare any more. Error: ErrUnreadable, ErrOvertaken.
func (p *plan) learn(partitions []client.Imported) (passed []checkpoint, _ error) {
	finished := make(map[uint32]uint64)
	var checkpoints []checkpoint
	var pins []pin
	for number, has := range partitions {
		for _, r := range has.Unfinished {
			pins = append(pins, pin{line: r.Sequence, tag: r.Tag})
		}
		if has.Finished == 0 {
			continue
		}
		c, ok := decodeCheckpoint(has.ImportProgress)
		if !ok {
			return nil, ErrUnreadable
		}
		finished[uint32(number)] = c.line
		checkpoints = append(checkpoints, c)
	}
	slices.SortFunc(checkpoints, func(a, b checkpoint) int { return cmp.Compare(a.line, b.line) })
	slices.SortFunc(pins, func(a, b pin) int { return cmp.Compare(a.line, b.line) })
	stored, reach, err := storedLayouts(checkpoints, pins, uint32(len(partitions)))
	if err != nil {
		return nil, err
	}
	if both := min(reach, p.last.line); both > 0 && !slices.Equal(stored.upTo(both), p.layouts.upTo(both)) {
		return nil, ErrOvertaken
	}
	if reach > p.last.line {
		p.layouts = stored
	}
	for len(checkpoints) > 0 && checkpoints[0].line <= p.last.line {
		passed = append(passed, checkpoints[0])
		checkpoints = checkpoints[1:]
	}
	p.finished = finished
	p.checkpoints = checkpoints
	p.pins = slices.DeleteFunc(pins, func(at pin) bool { return at.line <= p.last.line })
	p.reach = reach
	return passed, nil
}

// storedLayouts returns the layouts of the stored lines, and the highest of these lines. Both lists are ascending.
func storedLayouts(checkpoints []checkpoint, pins []pin, partitions uint32) (all layouts, reach uint64, _ error) {
	for _, c := range checkpoints {
		agrees := reach == 0 || slices.Equal(c.layouts.upTo(reach), all)
		if !agrees || c.layouts.at(c.line) > partitions {
			return nil, 0, ErrUnreadable
		}
		all = c.layouts
		reach = c.line
	}
	for _, at := range pins {
		if at.line > reach {
			all = all.with(reach+1, min(max(uint32(at.tag&tagPartitions), 1), partitions))
			reach = at.line
		}
	}
	return all, reach, nil
}

// next decides about the next line of the stream, which has so many partitions. Error: *ConflictError.
func (p *plan) next(line, hash uint64, m *client.Message, partitions uint32) (step, error) {
	s := step{mark: mark{line: line, hash: hash}, action: send}
	if p.last.line > 0 {
		s.before = p.last.chain()
	} else {
		p.first = uint32(s.chain())
		if slices.ContainsFunc(p.checkpoints, func(c checkpoint) bool { return c.first != p.first }) {
			return s, &ConflictError{Difference: DiffersUpTo, Line: line}
		}
	}
	if missed := p.expects(); missed > 0 && missed < line {
		return s, &ConflictError{Difference: DiffersAt, Line: missed}
	}
	for ; len(p.checkpoints) > 0 && p.checkpoints[0].line == line; p.checkpoints = p.checkpoints[1:] {
		switch c := &p.checkpoints[0]; {
		case c.before != s.before:
			return s, &ConflictError{Difference: DiffersUpTo, Line: line}
		case c.hash != hash && line == p.reach:
			return s, &ConflictError{Difference: DiffersLast, Line: line}
		case c.hash != hash:
			return s, &ConflictError{Difference: DiffersAt, Line: line}
		}
	}
	for ; len(p.pins) > 0 && p.pins[0].line == line; p.pins = p.pins[1:] {
		if tagOf(p.pins[0].tag, 0) != tagOf(hash, 0) {
			return s, &ConflictError{Difference: DiffersAt, Line: line}
		}
		s.action = finish
	}
	if line > p.reach {
		p.layouts = p.layouts.with(p.last.line+1, partitions)
	}
	p.last = s.mark
	placedIn := p.layouts.at(line)
	s.partition = m.PartitionAmong(placedIn)
	s.tag = tagOf(hash, placedIn)
	if line <= p.reach && line <= p.finished[s.partition] {
		s.action = skip
	}
	return s, nil
}

// expects returns the next line that the input has to match, or 0 if it has matched all.
func (p *plan) expects() uint64 {
	switch {
	case len(p.pins) > 0 && len(p.checkpoints) > 0:
		return min(p.pins[0].line, p.checkpoints[0].line)
	case len(p.pins) > 0:
		return p.pins[0].line
	case len(p.checkpoints) > 0:
		return p.checkpoints[0].line
	}
	return 0
}

// checkpointAt returns the checkpoint for a line that the plan has passed.
func (p *plan) checkpointAt(m mark) checkpoint {
	return checkpoint{mark: m, first: p.first, layouts: p.layouts.upTo(m.line)}
}
