package imports

import "sort"

// ledger follows the lines that need a checkpoint, in their order, until they and all earlier ones are stored. It does
// no I/O.
type ledger struct {
	ring       []entry // its length is a power of two
	start, end Ticket  // of the entries in the ring
}

// Ticket identifies a line that a Run has sent.
type Ticket uint64

type entry struct {
	mark
	stream    *stream
	partition uint32
	state     state
	numbered  bool   // its message has the id ID-N, and none of its own
	content   uint64 // contentOf its message, if it is numbered
	offset    uint64 // of the stored record, in the state duplicate
}

type state uint8

const (
	inFlight state = iota
	stored
	failed
	// overtaken: the partition has a checkpoint of another run beyond the line. The line is stored only if that run has
	// the same input.
	overtaken
	// covered: it was overtaken, and is stored as soon as the input has reached the horizon.
	covered
	// duplicate: the partition has a record with the id ID-N, which may be a line of another input.
	duplicate
)

func (l *ledger) at(t Ticket) *entry { return &l.ring[int(t)&(len(l.ring)-1)] }

func (l *ledger) len() int { return int(l.end - l.start) }

func (l *ledger) add(e entry) Ticket {
	if l.len() == len(l.ring) {
		old := *l
		l.ring = make([]entry, max(64, 2*len(old.ring)))
		for t := l.start; t < l.end; t++ {
			*l.at(t) = *old.at(t)
		}
	}
	*l.at(l.end) = e
	l.end++
	return l.end - 1
}

// advance removes the stored lines at the front, and makes them due for a checkpoint.
func (l *ledger) advance() {
	for ; l.start < l.end && l.at(l.start).state == stored; l.start++ {
		e := l.at(l.start)
		e.stream.due[e.partition] = e.mark
	}
}

// has reports whether the ledger has a line with this mark.
func (l *ledger) has(m mark) bool {
	i := sort.Search(l.len(), func(i int) bool { return l.at(l.start+Ticket(i)).line >= m.line })
	return i < l.len() && l.at(l.start+Ticket(i)).mark == m
}
