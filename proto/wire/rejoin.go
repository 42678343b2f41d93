package wire

import "encoding/binary"

// Join says whether a CONSUME may create or change its consumer. Only JoinDeclare changes an existing one.
type Join uint8

// These are the values of Join.
const (
	JoinDeclare Join = 0 // the member starts: it creates the consumer, or changes it
	JoinAgain   Join = 1 // the member was in this partition before: it creates the consumer only if that can have expired
	JoinAdded   Join = 2 // the member adds the consumer if the partition lacks it, for example to a new partition
)

// Stored is the body of STORED: the consumer's definition and progress, which a member needs to join again later. The node
// sends it after the OK of CONSUME, and after each change.
//
//	ConsumerConfig | Committed uvarint | Time uvarint | ID uvarint | Revision uvarint
//
// Version 1 (VersionSources) adds Generation uvarint, which is not 0.
type Stored struct {
	Config    ConsumerConfig
	Committed uint64 // all records below this offset are committed or acked
	Time      uint64 // these records were stored by this time, Unix ms; a later one below Committed reveals a restore

	// ID differs from that of any other consumer, and Revision rises with each change. Both are 0 if the catalog does not
	// have the consumer.
	ID, Revision uint64

	Generation uint64 // for the Source of the member's results; 0: the body has version 0
}

// AppendTo appends a STORED frame; corr is the member.
func (s *Stored) AppendTo(dst []byte, corr uint32) []byte {
	version := min(s.Generation, 1)
	dst, at := begin(dst, OpStored, Flags(version<<4), corr)
	dst = binary.AppendUvarint(binary.AppendUvarint(s.Config.append(dst), s.Committed), s.Time)
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, s.ID), s.Revision)
	if version == 1 {
		dst = binary.AppendUvarint(dst, s.Generation)
	}
	return end(dst, at)
}

// Decode decodes the body of a STORED of version 0.
func (s *Stored) Decode(body []byte) error { return s.DecodeVersion(body, 0) }

// DecodeVersion decodes the body of a STORED of version 0 or 1.
func (s *Stored) DecodeVersion(body []byte, version uint8) error {
	d := decoder{what: "STORED", b: body}
	s.Config = d.consumerConfig()
	s.Committed = d.uvarint("committed")
	s.Time = d.uvarint("time")
	s.ID = d.uvarint("id")
	s.Revision = d.uvarint("revision")
	s.Generation = 0
	if version > 0 {
		s.Generation = d.uvarint("generation")
	}
	if d.err == nil && min(s.Generation, 1) != uint64(version) {
		d.fail("generation %d in version %d", s.Generation, version)
	}
	return d.done()
}
