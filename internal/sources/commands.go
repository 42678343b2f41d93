package sources

import (
	"encoding/binary"
	"math"

	"github.com/tidewire/tidewire/internal/record/offsets"
)

// The codes of the commands; see the package comment.
const (
	opRelease = 1
	opForget  = 2
	opFinish  = 3
	opRestore = 4
)

// Progress is what the leader of an input partition says of a consumer.
type Progress struct {
	Generation uint64      // 0: the consumer does not exist there
	Ended      offsets.Set // the records that it has finished
	Carried    uint64      // below this sequence, the generation only continues the work of earlier ones
}

// outdates reports whether a pin is of another generation, and does not count for this one.
func (p *Progress) outdates(pin Pin) bool {
	return pin.Generation != 0 && pin.Generation != p.Generation && pin.Sequence >= p.Carried
}

// maxReleased is how many ranges one release has. With it, a command has less than 512 KiB.
const maxReleased = 1 << 14

// Release returns the commands that remove what a consumer's progress has made needless: the pins of finished records
// and of other generations, or the whole source. Each has less than 512 KiB.
//
// before is where the partition ended before the caller asked for the progress. Newer records may belong to work that
// began afterwards, so the commands keep their pins.
func (t *Table) Release(k Key, progress Progress, before uint64) (commands [][]byte) {
	s := t.find(k)
	switch {
	case s == nil:
		return nil
	case progress.Generation == 0:
		return [][]byte{binary.AppendUvarint(k.append([]byte{opForget}), before)}
	}
	var ended offsets.Set // those ranges of the progress that have a pin
	outdated := false
	rest := progress.Ended
	s.pins.ascend(Pin{}, func(p Pin) bool {
		for len(rest) > 0 && rest[0].End <= p.Sequence {
			rest = rest[1:]
		}
		switch {
		case p.Offset >= before:
		case len(rest) > 0 && rest[0].Start <= p.Sequence:
			ended.Append(rest[0])
		case progress.outdates(p):
			outdated = true
		}
		return true
	})
	for len(ended) > 0 || outdated {
		n := min(len(ended), maxReleased)
		b := binary.AppendUvarint(k.append([]byte{opRelease}), before)
		b = binary.AppendUvarint(b, progress.Generation)
		b = binary.AppendUvarint(b, progress.Carried)
		commands = append(commands, appendSet(b, ended[:n]))
		ended = ended[n:]
		outdated = false
	}
	return commands
}

// Finish returns the command that raises Finished of an import. end is where the partition ends: a finished record
// may have had no pin, because its id had made it a duplicate.
func Finish(k Key, finished uint64, digest []byte, end uint64) []byte {
	b := binary.AppendUvarint(k.append([]byte{opFinish}), finished)
	return binary.AppendUvarint(appendString(b, string(digest)), end)
}

// Restore returns the command that adds a source from a backup, or more pins to it. end is the offset after the last
// record that was restored, and now the time in Unix ms.
func Restore(s Saved, end uint64, now int64) []byte {
	s = s.Without(end, math.MaxUint64)
	s.End = min(s.End, end)
	s.Restored = now
	var pins []Pin
	for _, p := range s.Pins {
		p.Generation = 0
		repeated := len(pins) > 0 && !pins[len(pins)-1].before(&p)
		if !repeated {
			pins = append(pins, p)
		}
	}
	s.Pins = pins
	return s.Append([]byte{opRestore})
}

// Apply applies commands. Error: ErrFormat. The table must not be used after that.
func (t *Table) Apply(commands []byte) error {
	d := decoder{b: commands}
	for len(d.b) > 0 {
		switch op := d.number(); op {
		case opRelease:
			t.release(&d)
		case opForget:
			s := t.find(d.key())
			before := d.number()
			if d.err == nil && s != nil && s.End <= before {
				t.drop(s)
			}
		case opFinish:
			t.finish(&d)
		case opRestore:
			if saved := d.saved(); d.err == nil {
				t.restoreCopy(&saved)
			}
		default:
			d.fail("command %d", op)
		}
	}
	t.forgetImports()
	return d.err
}

func (t *Table) release(d *decoder) {
	s := t.find(d.key())
	before := d.number()
	progress := Progress{Generation: d.number(), Carried: d.number(), Ended: d.set()}
	if d.err == nil && s != nil {
		t.unpin(s, func(p Pin) bool {
			return p.Offset < before && (progress.outdates(p) || progress.Ended.Has(p.Sequence))
		})
	}
}

func (t *Table) finish(d *decoder) {
	k := d.key()
	finished := d.number()
	digest := d.digest()
	end := d.number()
	if d.err != nil || !k.IsImport() {
		return
	}
	if s := t.use(k, end); finished > s.Finished {
		t.unpin(s, func(p Pin) bool { return p.Sequence < finished })
		s.Finished = finished
		s.Digest = digest
		s.End = max(s.End, end)
	}
}

// restore adds a saved source to what the table has of it.
func (t *Table) restore(saved *Saved) {
	s := t.use(saved.Key, saved.Start)
	if saved.Finished > s.Finished {
		s.Finished = saved.Finished
		s.Digest = saved.Digest
	}
	s.End = max(s.End, saved.End)
	s.Restored = saved.Restored
	for _, p := range saved.Pins {
		t.pin(s, p)
	}
}

// restoreCopy adds a source from a backup. An earlier item of an import may have pins that a later one has finished.
func (t *Table) restoreCopy(saved *Saved) {
	t.restore(saved)
	if s := t.find(saved.Key); s.IsImport() {
		t.unpin(s, func(p Pin) bool { return p.Sequence < s.Finished })
	}
}
