package wire

import "encoding/binary"

const (
	// MaxDigest is the size of the largest Digest of an import, in bytes.
	MaxDigest = 64
	// MaxImported is the largest number of records in one IMPORTED.
	MaxImported = 1 << 15
)

// Import is the body of IMPORT, which asks the leader of a partition what it has of an import. If Finished is above the
// value that the partition has, it first stores Finished and Digest. IMPORTED answers. It needs VersionSources.
//
//	Stream uvarint | Partition uvarint | Source | Finished uvarint | Digest bytes | From uvarint
type Import struct {
	Stream    uint64
	Partition uint32
	Source    Source // an import
	Finished  uint64 // all sequences below it that belong to this partition have their ack
	Digest    []byte // describes the finished input; the node does not interpret it
	From      uint64 // the answer lists the stored records from this sequence on
}

// AppendTo appends an IMPORT frame.
func (m *Import) AppendTo(dst []byte, corr uint32) []byte {
	dst, at := begin(dst, OpImport, 0, corr)
	dst = binary.AppendUvarint(dst, m.Stream)
	dst = binary.AppendUvarint(dst, uint64(m.Partition))
	dst = binary.AppendUvarint(m.Source.append(dst), m.Finished)
	return end(binary.AppendUvarint(appendBytes(dst, m.Digest), m.From), at)
}

// Decode decodes the body of an IMPORT.
func (m *Import) Decode(body []byte) error {
	d := decoder{what: "IMPORT", b: body}
	m.Stream = d.uvarint("stream")
	m.Partition = d.uvarint32("partition")
	m.Source = d.source()
	m.Finished = d.uvarint("finished")
	m.Digest = d.digest()
	m.From = d.uvarint("from")
	if d.err == nil && m.Source.Import == (ID{}) {
		d.fail("the source is no import")
	}
	return d.done()
}

func (d *decoder) digest() []byte {
	digest := d.bytes("digest")
	if len(digest) > MaxDigest {
		d.fail("a digest of %d bytes, limit %d", len(digest), MaxDigest)
	}
	return digest
}

// Imported is the body of IMPORTED. It is all zero if the partition does not know the import.
//
//	Finished uvarint | Digest bytes | More bool | uvarint count, then for each record: Sequence uvarint | Tag u64
type Imported struct {
	Finished uint64
	Digest   []byte
	More     bool             // the partition has records with higher sequences too
	Records  []ImportedRecord // stored, and not finished; ascending
}

// ImportedRecord is a stored record of an import; see Origin.
type ImportedRecord struct{ Sequence, Tag uint64 }

// AppendTo appends an IMPORTED frame.
func (m *Imported) AppendTo(dst []byte, corr uint32) []byte {
	dst, at := begin(dst, OpImported, 0, corr)
	dst = appendBytes(binary.AppendUvarint(dst, m.Finished), m.Digest)
	dst = binary.AppendUvarint(appendBool(dst, m.More), uint64(len(m.Records)))
	for _, r := range m.Records {
		dst = binary.LittleEndian.AppendUint64(binary.AppendUvarint(dst, r.Sequence), r.Tag)
	}
	return end(dst, at)
}

// Decode decodes the body of an IMPORTED.
func (m *Imported) Decode(body []byte) error {
	d := decoder{what: "IMPORTED", b: body}
	m.Finished = d.uvarint("finished")
	m.Digest = d.digest()
	m.More = d.bool("more")
	n := d.count("records", 9)
	if n > MaxImported {
		d.fail("%d records, limit %d", n, MaxImported)
		return d.done()
	}
	m.Records = sized[ImportedRecord](n)
	for i := range n {
		r := ImportedRecord{Sequence: d.uvarint("sequence"), Tag: d.u64("tag")}
		if d.err == nil && i > 0 && r.Sequence <= m.Records[i-1].Sequence {
			d.fail("sequence %d is out of order", r.Sequence)
		}
		m.Records = append(m.Records, r)
	}
	if d.err == nil && m.More && n == 0 {
		d.fail("more records after none")
	}
	return d.done()
}
