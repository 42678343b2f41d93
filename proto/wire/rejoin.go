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
type Stored struct {
	Config    ConsumerConfig
	Committed uint64 // all records below this offset are committed or acked
	Time      uint64 // these records were stored by this time, Unix ms; a later one below Committed reveals a restore

	// ID differs from that of any other consumer, and Revision rises with each change. Both are 0 if the catalog does not
	// have the consumer.
	ID, Revision uint64
}

// AppendTo appends a STORED frame; corr is the member.
func (s *Stored) AppendTo(dst []byte, corr uint32) []byte {
	dst, at := begin(dst, OpStored, 0, corr)
	dst = binary.AppendUvarint(binary.AppendUvarint(s.Config.append(dst), s.Committed), s.Time)
	return end(binary.AppendUvarint(binary.AppendUvarint(dst, s.ID), s.Revision), at)
}

// Decode decodes the body of a STORED.
func (s *Stored) Decode(body []byte) error {
	d := decoder{what: "STORED", b: body}
	s.Config = d.consumerConfig()
	s.Committed = d.uvarint("committed")
	s.Time = d.uvarint("time")
	s.ID = d.uvarint("id")
	s.Revision = d.uvarint("revision")
	return d.done()
}
