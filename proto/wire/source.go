package wire

import "encoding/binary"

// VersionSources is the protocol version that adds sources: version 3 of PUBLISH, version 1 of STORED, IMPORT and
// IMPORTED. It includes everything of protocol version 1.
const VersionSources = 2

// MaxSources is the largest number of sources in one batch.
const MaxSources = 64

// Source is where repeatable work comes from: one partition that a consumer reads, or an import. A partition remembers
// the records of a source until their work is finished, however long that takes.
//
//	1 | Consumer string | Stream uvarint | Partition uvarint | Generation uvarint
//	2 | Import 16 bytes | Subject string
type Source struct {
	// A consumer. The sequence of a record is the offset of the record that it results from.
	Consumer   string
	Stream     uint64
	Partition  uint32
	Generation uint64 // from Stored.Generation; not 0

	// An import. Its sender chooses the sequences, and says with IMPORT which are finished.
	Import  ID     // not zero
	Subject string // a subject of the stream. Only a client that may publish it can name the import
}

// The first byte of an encoded Source.
const (
	sourceConsumer = 1
	sourceImport   = 2
)

// Check returns an error unless s is either a consumer or an import. Errors: *NameError, *MalformedError.
func (s *Source) Check() error {
	consumer := Source{Consumer: s.Consumer, Stream: s.Stream, Partition: s.Partition, Generation: s.Generation}
	switch {
	case s.Generation != 0 && *s == consumer:
		return ValidConsumerName(s.Consumer)
	case s.Import != ID{} && consumer == Source{}:
		return ValidSubject(s.Subject)
	}
	return malformed("source", "it is neither a consumer with a generation nor an import with an id")
}

func (s *Source) append(dst []byte) []byte {
	if s.Import != (ID{}) {
		dst = append(append(dst, sourceImport), s.Import[:]...)
		return appendString(dst, s.Subject)
	}
	dst = appendString(append(dst, sourceConsumer), s.Consumer)
	dst = binary.AppendUvarint(dst, s.Stream)
	dst = binary.AppendUvarint(dst, uint64(s.Partition))
	return binary.AppendUvarint(dst, s.Generation)
}

func (d *decoder) source() (s Source) {
	switch kind := d.u8("kind of source"); kind {
	case sourceConsumer:
		s.Consumer = d.text("consumer", MaxText)
		s.Stream = d.uvarint("stream")
		s.Partition = d.uvarint32("partition")
		s.Generation = d.uvarint("generation")
	case sourceImport:
		copy(s.Import[:], d.take(IDBytes, "import"))
		s.Subject = d.text("subject", MaxSubject)
	default:
		d.fail("a source of kind %d", kind)
	}
	if err := s.Check(); d.err == nil && err != nil {
		d.fail("%v", err)
	}
	return s
}

// Origin places one record of a batch in its source.
//
//	Source u8 | and unless that is 0: Sequence uvarint | Tag u64
type Origin struct {
	Source   uint8  // its place in Conditions.Sources, from 1; 0: the record has none
	Sequence uint64 // at most MaxSequence
	// Tag tells apart the records of one sequence. In an import a sequence has one record, and Tag is a hash of it.
	Tag uint64
}

// MaxSequence is the highest sequence of a source.
const MaxSequence = 1<<63 - 1

// appendOrigins appends the sources of a batch, and the origin of each record.
func (c *Conditions) appendOrigins(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(c.Sources)))
	for i := range c.Sources {
		dst = c.Sources[i].append(dst)
	}
	for _, o := range c.Origins {
		dst = append(dst, o.Source)
		if o.Source != 0 {
			dst = binary.LittleEndian.AppendUint64(binary.AppendUvarint(dst, o.Sequence), o.Tag)
		}
	}
	return dst
}

// origins decodes what appendOrigins has written for a batch with this number of records.
func (d *decoder) origins(c *Conditions, records uint32) {
	n := d.count("sources", 1)
	if d.err == nil && (n == 0 || n > MaxSources || records > MaxIDs || int(records) > len(d.b)) {
		d.fail("%d sources for %d records, limits %d and %d", n, records, MaxSources, MaxIDs)
	}
	if d.err != nil {
		return
	}
	c.Sources = make([]Source, n)
	for i := range c.Sources {
		c.Sources[i] = d.source()
	}
	c.Origins = make([]Origin, records)
	for i := range c.Origins {
		o := &c.Origins[i]
		o.Source = d.u8("source")
		if o.Source != 0 {
			o.Sequence = d.uvarint("sequence")
			o.Tag = d.u64("tag")
		}
		if d.err == nil && (int(o.Source) > n || o.Sequence > MaxSequence) {
			d.fail("record %d has sequence %d in source %d of %d", i, o.Sequence, o.Source, n)
		}
	}
}

// originWithoutID reports whether a record has a source, and no ID.
func (c *Conditions) originWithoutID() bool {
	for i, o := range c.Origins {
		if o.Source != 0 && (len(c.IDs) == 0 || ID(c.IDs[i*IDBytes:]) == ID{}) {
			return true
		}
	}
	return false
}
