package sources

import (
	"encoding/binary"
	"slices"
)

// Marks has the origins of the records in one entry of the log.
type Marks struct {
	Sources []Ref
	Records []Mark // ascending
}

// Mark is the origin of one record.
type Mark struct {
	Record        uint32 // the number of records before it in the entry
	Source        uint32 // an index into Marks.Sources
	Sequence, Tag uint64
}

// Index returns the index of a source in m.Sources, to which it adds the source if necessary.
func (m *Marks) Index(ref *Ref) uint32 {
	i := slices.Index(m.Sources, *ref)
	if i < 0 {
		i = len(m.Sources)
		m.Sources = append(m.Sources, *ref)
	}
	return uint32(i)
}

// Append appends the encoded marks.
func (m *Marks) Append(b []byte) []byte {
	b = binary.AppendUvarint(b, uint64(len(m.Sources)))
	for _, ref := range m.Sources {
		b = binary.AppendUvarint(ref.append(b), ref.Generation)
	}
	b = binary.AppendUvarint(b, uint64(len(m.Records)))
	for _, r := range m.Records {
		b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(r.Record)), uint64(r.Source))
		b = binary.LittleEndian.AppendUint64(binary.AppendUvarint(b, r.Sequence), r.Tag)
	}
	return b
}

// DecodeMarks decodes the marks of an entry with so many records. Error: ErrFormat.
func DecodeMarks(b []byte, records uint32) (m Marks, err error) {
	d := decoder{b: b}
	m.Sources = make([]Ref, d.count(minKeyBytes))
	for i := range m.Sources {
		m.Sources[i] = Ref{Key: d.key(), Generation: d.number()}
	}
	m.Records = make([]Mark, d.count(minPinBytes))
	for i := range m.Records {
		m.Records[i] = Mark{
			Record:   uint32(d.below(uint64(records))),
			Source:   uint32(d.below(uint64(len(m.Sources)))),
			Sequence: d.sequence(0),
			Tag:      d.tag(),
		}
	}
	return m, d.done()
}
