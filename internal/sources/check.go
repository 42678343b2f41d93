package sources

import "github.com/tidewire/tidewire/proto/wire"

// Verdict says what a partition knows of a record with a source.
type Verdict uint8

// These are the verdicts.
const (
	New      Verdict = iota // the partition has not stored it
	Stored                  // the partition has stored it
	Finished                // its work is finished, so it is not needed
	Conflict                // its import has stored another record with this sequence
	Unknown                 // a pin with its sequence may have been released: it is new only if its input is unfinished
	Moved                   // the partition has stored it for another generation: Progress.Decide says whether that counts
)

// Check returns the verdict on a record. With Stored, Conflict and Moved, offset is that of the stored record.
func (t *Table) Check(ref *Ref, sequence, tag uint64) (v Verdict, offset uint64) {
	s := t.find(ref.Key)
	if s == nil {
		return New, 0
	}
	from := Pin{Sequence: sequence, Tag: tag}
	if ref.IsImport() {
		from.Tag = 0
	}
	s.pins.ascend(from, func(p Pin) bool {
		switch {
		case p.Sequence != sequence, p.Tag != tag && !ref.IsImport():
			return false
		case p.Tag != tag:
			v = Conflict
		case p.Generation == 0 || p.Generation == ref.Generation:
			v = Stored
		default:
			v = Moved
		}
		offset = p.Offset
		return v == Moved // the next pin may be of this generation
	})
	switch {
	case v != New:
		return v, offset
	case sequence < s.Finished && ref.IsImport():
		return Finished, 0
	case sequence < s.Finished:
		return Unknown, 0
	}
	return New, 0
}

// Decide returns the verdict on a record that is Moved. It stays Moved unless the progress is of the record's generation.
func (p *Progress) Decide(ref *Ref, sequence uint64) Verdict {
	switch {
	case p.Generation != ref.Generation:
		return Moved
	case sequence < p.Carried:
		return Stored
	}
	return Unknown
}

// Limit returns the limit of pins that a source has reached, or 0 if it may have more.
func (t *Table) Limit(k Key) int {
	if s := t.find(k); s != nil && s.pins.count >= MaxUnfinished {
		return MaxUnfinished
	}
	if !k.IsImport() && t.consumers.pins >= MaxPins {
		return MaxPins
	}
	return 0
}

// Imported returns what the partition has of an import, with the pins from a sequence on.
func (t *Table) Imported(k Key, from uint64) (answer wire.Imported) {
	s := t.find(k)
	if s == nil {
		return answer
	}
	answer.Finished = s.Finished
	answer.Digest = []byte(s.Digest)
	s.pins.ascend(Pin{Sequence: from}, func(p Pin) bool {
		n := len(answer.Records)
		if n > 0 && answer.Records[n-1].Sequence == p.Sequence {
			return true // a client has sent two records with one sequence at the same time
		}
		answer.More = n == wire.MaxImported
		if !answer.More {
			answer.Records = append(answer.Records, wire.ImportedRecord{Sequence: p.Sequence, Tag: p.Tag})
		}
		return !answer.More
	})
	return answer
}
