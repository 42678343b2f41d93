package wire

import (
	"crypto/sha256"
	"encoding/binary"
)

const (
	// IDBytes is the size of an ID.
	IDBytes = 16
	// MaxIDs is the largest number of records in a batch with ids.
	MaxIDs = 4096
)

// ID identifies a record in its partition, whoever publishes it. The zero ID stands for none.
type ID [IDBytes]byte

// IDOf returns the ID of a record whose publisher calls it name: the first 16 bytes of the SHA-256 of name. An empty
// name gives the zero ID.
func IDOf(name string) ID {
	if name == "" {
		return ID{}
	}
	sum := sha256.Sum256([]byte(name))
	return ID(sum[:])
}

// KeyCondition is a condition on the key of the only record of a batch. If that record has no key, its subject counts
// as the key.
type KeyCondition uint8

// These are the conditions on keys.
const (
	KeyAt   KeyCondition = 2 // the newest record of the key must be at Offset
	KeyFree KeyCondition = 4 // the key must have no value: no record, or the newest one deletes it
)

// Conditions follow the batch in a PUBLISH of version 1 to 3. If they do not hold, the node does not store the batch.
//
//	Bits u8 | Skipped uvarint | Offset uvarint | IDs, to the end of the frame
//
// Without a condition on the key, the body has version 1 (FeatureConditions). With one, it has version 2 (FeatureKeys),
// and the batch has one record. With sources it has version 3 (VersionSources), and no condition on the key:
//
//	Bits u8 | Skipped uvarint | Offset uvarint | uvarint count, Source… | an Origin for each record | IDs
type Conditions struct {
	Skipped  uint64       // how many sequences directly before the batch the producer has given up
	AtOffset bool         // mask 1: the first record must get exactly Offset
	Key      KeyCondition // mask 2 or 4; 0: none; not together with AtOffset
	OnlyHere bool         // mask 8, with Key: Kafka clients must not have scattered the keys (FeatureScattered)
	Offset   uint64       // 0 without AtOffset and KeyAt
	// IDs has the ID of each record, one after the other. It is empty if no record has one. At most MaxIDs. The node
	// stores no batch with an ID that the partition remembers, and answers with DUPLICATES.
	IDs []byte
	// Sources has at most MaxSources. If it has any, Origins has an item for each record. A record with a source needs an
	// ID too.
	Sources []Source
	Origins []Origin
}

// The masks in the field Bits of the encoded Conditions. The masks 2 and 4 are a KeyCondition.
const (
	conditionAtOffset = 1
	conditionOnlyHere = 8
)

// AppendTo appends the encoded conditions to the batch dst.
func (c *Conditions) AppendTo(dst []byte) []byte {
	bits := byte(c.Key)
	if c.AtOffset {
		bits |= conditionAtOffset
	}
	if c.OnlyHere {
		bits |= conditionOnlyHere
	}
	dst = binary.AppendUvarint(append(dst, bits), c.Skipped)
	dst = binary.AppendUvarint(dst, c.Offset)
	if len(c.Sources) > 0 {
		dst = c.appendOrigins(dst)
	}
	return append(dst, c.IDs...)
}

// Version returns the version of the body of a PUBLISH with these conditions.
func (c *Conditions) Version() uint8 {
	switch {
	case len(c.Sources) > 0:
		return 3
	case c.Key != 0:
		return 2
	}
	return 1
}

// PutConditionalHeader does what PutPublishHeader does, for a batch with conditions. n is the size of the batch and its
// conditions together, and version comes from Conditions.Version.
func PutConditionalHeader(dst []byte, corr uint32, n int, version uint8) {
	appendHeader(dst[:0:HeaderBytes], OpPublish, Flags(version<<4), corr, n)
}

// ParseConditional decodes the body of a PUBLISH of version 1 to 3: a batch as in ParsePublish, and its conditions.
// Both refer to body.
func ParseConditional(body []byte, version uint8) (b Batch, c Conditions, err error) {
	// A batch begins with the number of bytes that follow that u32. The conditions are the rest of the body.
	size := len(body)
	if size >= 4 {
		size = int(min(uint64(size), uint64(binary.LittleEndian.Uint32(body))+4))
	}
	b, err = ParsePublish(body[:size:size])
	if err != nil {
		return Batch{}, Conditions{}, err
	}
	d := decoder{what: "PUBLISH", b: body[size:]}
	bits := d.u8("bits")
	// Version 2 needs exactly one KeyCondition, and allows OnlyHere. The others allow only the mask of AtOffset.
	if version != 2 {
		c.AtOffset = bits == conditionAtOffset
		bits &^= conditionAtOffset
	} else {
		c.Key = KeyCondition(bits &^ conditionOnlyHere)
		c.OnlyHere = bits&conditionOnlyHere != 0
	}
	c.Skipped = d.uvarint("skipped")
	c.Offset = d.uvarint("offset")
	if version == 3 {
		d.origins(&c, b.Count)
	}
	c.IDs = d.rest()
	switch {
	case d.err != nil:
	case version != 2 && bits != 0, version == 2 && c.Key != KeyAt && c.Key != KeyFree:
		d.fail("undefined bits %#x in version %d", bits, version)
	case c.Key != 0 && b.Count != 1:
		d.fail("a condition on the key of %d records", b.Count)
	case c.Offset != 0 && !c.AtOffset && c.Key != KeyAt:
		d.fail("offset %d without its bit", c.Offset)
	case c.Skipped > b.Sequence:
		d.fail("%d sequences skipped before %d", c.Skipped, b.Sequence)
	case len(c.IDs) > 0 && (b.Count > MaxIDs || len(c.IDs) != IDBytes*int(b.Count)):
		d.fail("ids of %d bytes for %d records, limit %d records", len(c.IDs), b.Count, MaxIDs)
	case c.originWithoutID():
		d.fail("a record has a source, and no id")
	}
	return b, c, d.done()
}

// Duplicates is the body of DUPLICATES. The node has not stored the batch that begins at Sequence, because the
// partition has records with some of its IDs. These are on stable storage on Quorum of the partition's Voters.
//
//	Quorum u8 | Voters u8 | Sequence uvarint | uvarint count, then for each record: Index uvarint | Offset uvarint
type Duplicates struct {
	Quorum, Voters uint8 // 1 <= Quorum <= Voters
	Sequence       uint64
	Records        []Duplicate // ordered by Index; at least one
}

// Duplicate is a record that is stored already.
type Duplicate struct {
	Index  uint32 // position in the batch, from 0
	Offset uint64 // of the record that is stored
}

// AppendTo appends a DUPLICATES frame; corr is the producer.
func (p *Duplicates) AppendTo(dst []byte, corr uint32) []byte {
	dst, at := begin(dst, OpDups, 0, corr)
	dst = binary.AppendUvarint(append(dst, p.Quorum, p.Voters), p.Sequence)
	dst = binary.AppendUvarint(dst, uint64(len(p.Records)))
	for _, r := range p.Records {
		dst = binary.AppendUvarint(binary.AppendUvarint(dst, uint64(r.Index)), r.Offset)
	}
	return end(dst, at)
}

// Decode decodes the body of a DUPLICATES.
func (p *Duplicates) Decode(body []byte) error {
	d := decoder{what: "DUPLICATES", b: body}
	p.Quorum = d.u8("quorum")
	p.Voters = d.u8("voters")
	p.Sequence = d.uvarint("sequence")
	n := d.count("records", 2)
	p.Records = sized[Duplicate](n)
	for i := range n {
		r := Duplicate{Index: d.uvarint32("index"), Offset: d.uvarint("offset")}
		outOfOrder := i > 0 && r.Index <= p.Records[i-1].Index
		if d.err == nil && (r.Index >= MaxIDs || outOfOrder) {
			d.fail("index %d", r.Index)
		}
		p.Records = append(p.Records, r)
	}
	switch {
	case d.err != nil:
	case n == 0:
		d.fail("no records")
	case p.Quorum == 0 || p.Quorum > p.Voters:
		d.fail("a quorum of %d of %d voters", p.Quorum, p.Voters)
	}
	return d.done()
}
