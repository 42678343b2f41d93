package wire

import (
	"encoding/binary"
	"time"
)

// These ops serve consumers that the node remembers (FeatureConsumers).

// ConsumerKind says how the members of a consumer share its records.
type ConsumerKind uint8

// These are the kinds of version 1.
const (
	KindPositions ConsumerKind = 1 // each partition belongs to one member at a time, which commits a position
	KindQueue     ConsumerKind = 2 // each record goes to one member, which acknowledges it
)

// ConsumerConfig is what the node remembers of a consumer, besides its progress.
//
//	Kind u8 | filters: uvarint count, string… | AckWait ms | MaxDeliveries uvarint | backoff: uvarint count, ms… |
//	DeadLetter string | Expire ms
type ConsumerConfig struct {
	Kind    ConsumerKind
	Filters []string // the subjects that the consumer gets; 1 to MaxStreamSubjects

	// These fields are for queues, and otherwise 0. Durations are whole ms.
	AckWait       time.Duration // a record that is not acknowledged for this long is delivered again; 0: the node's default
	MaxDeliveries uint32        // after that many deliveries a record becomes a failed job or a dead letter; 0: never
	// The delay after the first, second, … delivery that failed; the last one repeats; empty: the node's default.
	Backoff    []time.Duration
	DeadLetter string // the subject under which the node publishes dead letters; empty: the queue keeps failed jobs
	// DiscardFailed makes a queue without DeadLetter drop a job that has failed for good. No frame has this field: only
	// the admin API sets it.
	DiscardFailed bool `json:",omitempty"`

	Expire time.Duration // the node forgets the consumer after this time without members; 0: never
}

func (c *ConsumerConfig) append(dst []byte) []byte {
	dst = binary.AppendUvarint(append(dst, byte(c.Kind)), uint64(len(c.Filters)))
	for _, f := range c.Filters {
		dst = appendString(dst, f)
	}
	dst = binary.AppendUvarint(appendMs(dst, c.AckWait), uint64(c.MaxDeliveries))
	dst = binary.AppendUvarint(dst, uint64(len(c.Backoff)))
	for _, wait := range c.Backoff {
		dst = appendMs(dst, wait)
	}
	return appendMs(appendString(dst, c.DeadLetter), c.Expire)
}

func (d *decoder) consumerConfig() (c ConsumerConfig) {
	c.Kind = ConsumerKind(d.u8("kind"))
	c.Filters = d.subjects()
	c.AckWait = d.ms("ack wait")
	c.MaxDeliveries = d.uvarint32("max deliveries")
	n := d.count("backoff", 1)
	c.Backoff = sized[time.Duration](n)
	for range n {
		c.Backoff = append(c.Backoff, d.ms("backoff"))
	}
	c.DeadLetter = d.text("dead letter", MaxSubject)
	c.Expire = d.ms("expire")
	switch {
	case d.err != nil:
	case c.Kind < KindPositions || c.Kind > KindQueue:
		d.fail("kind %d is undefined", c.Kind)
	case len(c.Filters) == 0:
		d.fail("no filters")
	case n > MaxBackoff:
		d.fail("backoff has %d delays, limit %d", n, MaxBackoff)
	case c.Kind == KindPositions && (c.AckWait != 0 || c.MaxDeliveries != 0 || n != 0 || c.DeadLetter != ""):
		d.fail("queue settings for a consumer group")
	}
	return c
}

// Consume is the body of CONSUME. It makes its Corr a member of a consumer in one partition. The leader of the
// partition answers with OK.
//
//	Stream uvarint | Partition uvarint | Consumer string | Member string | ConsumerConfig | Start |
//	Credit uvarint | MaxInFlight uvarint | Session ms
//
// If Keep is set, the body has version 1 (FeatureSettings). Then this field follows:
//
//	Keep u8
//
// If Join is set, the body has version 2 (FeatureRejoin). Then these fields follow instead:
//
//	Join u8 | Committed uvarint | Time uvarint | ID uvarint | Revision uvarint | Claims
//
// If Rebalance or Shared is set, the body has version 3 (FeatureRejoin). It has the fields of version 2, with any Join,
// and then:
//
//	Keep u8 | Rebalance ms | Shared u8: 0 or 1
type Consume struct {
	Stream    uint64
	Partition uint32
	Consumer  string // name of the consumer, like that of a stream
	Member    string // a name that no other program uses in this consumer, the same in all partitions; at most MaxText bytes
	Config    ConsumerConfig
	Start     Start  // where a new consumer begins; one that exists goes on
	Credit    uint64 // how many bytes of RECORDS or DELIVER frames the node may send before the next CREDIT
	// The member is replaced when nothing arrived on the connection for this long; whole ms; 0: the node's default.
	Session time.Duration
	// MaxInFlight is how many records of a queue the member may hold in this partition. At least 1 for a queue,
	// otherwise 0.
	MaxInFlight uint32
	// Keep names the settings that an existing consumer keeps. They are zero in Config.
	Keep SettingBits

	Join Join
	// Committed is the last committed offset that the member knows, with JoinAgain; otherwise 0. An expired consumer
	// continues there at the latest.
	Committed uint64
	Time      uint64 // as in Stored, or that of a later record which the member has got

	ID, Revision uint64 // of the newest Stored that the member has got; 0: none

	// Rebalance is how long the member may keep a recalled partition for which another member waits; whole ms; 0: Session.
	Rebalance time.Duration
	// Shared gives all such Corrs of this member on the connection one budget, in place of credit for each. Credit is its
	// size if it is new.
	Shared bool

	Claims Claims // of a worker, with JoinAgain
}

// AppendTo appends a CONSUME frame.
func (c *Consume) AppendTo(dst []byte, corr uint32) []byte {
	version := uint8(0)
	switch {
	case c.Rebalance != 0 || c.Shared:
		version = 3
	case c.Join != JoinDeclare:
		version = 2
	case c.Keep != 0:
		version = 1
	}
	dst, at := beginVersion(dst, OpConsume, version, 0, corr)
	dst = binary.AppendUvarint(dst, c.Stream)
	dst = binary.AppendUvarint(dst, uint64(c.Partition))
	dst = appendString(appendString(dst, c.Consumer), c.Member)
	dst = c.Start.append(c.Config.append(dst))
	dst = binary.AppendUvarint(dst, c.Credit)
	dst = binary.AppendUvarint(dst, uint64(c.MaxInFlight))
	dst = appendMs(dst, c.Session)
	switch version {
	case 1:
		dst = append(dst, byte(c.Keep))
	case 2, 3:
		dst = binary.AppendUvarint(binary.AppendUvarint(append(dst, byte(c.Join)), c.Committed), c.Time)
		dst = binary.AppendUvarint(binary.AppendUvarint(dst, c.ID), c.Revision)
		dst = c.Claims.append(dst)
	}
	if version == 3 {
		var shared byte
		if c.Shared {
			shared = 1
		}
		dst = append(appendMs(append(dst, byte(c.Keep)), c.Rebalance), shared)
	}
	return end(dst, at)
}

// Decode decodes the body of a CONSUME of version 0.
func (c *Consume) Decode(body []byte) error { return c.DecodeVersion(body, 0) }

// DecodeVersion decodes the body of a CONSUME of the given version, 0 to 3.
func (c *Consume) DecodeVersion(body []byte, version uint8) error {
	d := decoder{what: "CONSUME", b: body}
	c.Stream = d.uvarint("stream")
	c.Partition = d.uvarint32("partition")
	c.Consumer = d.text("consumer", MaxStreamName)
	c.Member = d.text("member", MaxText)
	c.Config = d.consumerConfig()
	c.Start = d.start()
	c.Credit = d.uvarint("credit")
	c.MaxInFlight = d.uvarint32("max in flight")
	c.Session = d.ms("session")
	c.Keep = 0
	c.Join = JoinDeclare
	c.Committed = 0
	c.Time = 0
	c.ID = 0
	c.Revision = 0
	c.Claims = Claims{}
	switch version {
	case 1:
		c.Keep = SettingBits(d.u8("keep"))
	case 2, 3:
		c.Join = Join(d.u8("join"))
		c.Committed = d.uvarint("committed")
		c.Time = d.uvarint("time")
		c.ID = d.uvarint("id")
		c.Revision = d.uvarint("revision")
		c.Claims = d.claims()
	}
	c.Rebalance = 0
	c.Shared = false
	if version == 3 {
		c.Keep = SettingBits(d.u8("keep"))
		c.Rebalance = d.ms("rebalance")
		shared := d.u8("shared")
		c.Shared = shared == 1
		if shared > 1 {
			d.fail("shared is %d, not 0 or 1", shared)
		}
	}
	switch {
	case d.err != nil:
	case version == 3 && c.Rebalance == 0 && !c.Shared:
		d.fail("version 3 with neither rebalance nor shared")
	case version == 2 && c.Join == JoinDeclare, c.Join > JoinAdded:
		d.fail("join %d is undefined", c.Join)
	case c.Join != JoinAgain && c.Committed != 0:
		d.fail("committed %d, but join %d takes none", c.Committed, c.Join)
	case c.Claims.Ticket != 0 && (c.Join != JoinAgain || c.Config.Kind != KindQueue):
		d.fail("a ticket with join %d and kind %d", c.Join, c.Config.Kind)
	case version == 1 && c.Keep == 0, c.Keep&^c.Config.Unset() != 0:
		d.fail("keep %#x: it must name settings, and only those that are zero", uint8(c.Keep))
	case c.Consumer == "" || c.Member == "":
		d.fail("consumer %q, member %q: both need a name", c.Consumer, c.Member)
	case (c.Config.Kind == KindQueue) != (c.MaxInFlight > 0):
		d.fail("max in flight %d with kind %d", c.MaxInFlight, c.Config.Kind)
	}
	return d.done()
}

// OwnershipChange says how the ownership of a partition changes in a consumer group.
type OwnershipChange uint8

// These are the changes of version 1.
const (
	OwnershipGranted  OwnershipChange = 1 // to client: the partition is the member's, from Offset on; RECORDS follow
	OwnershipRecalled OwnershipChange = 2 // to client: commit what is finished, and send OwnershipReturned; no RECORDS follow
	OwnershipReturned OwnershipChange = 3 // to node: the member has sent its last CONSUMED, and another one may go on
	// To client: the member does not continue where it was before this CONSUME (FeatureNotices).
	OwnershipLost OwnershipChange = 4
	// To node: send the records from Offset on again; to client: they follow (Consume.Shared).
	OwnershipRewound OwnershipChange = 5
)

// Ownership is the body of OWNERSHIP.
//
//	Change u8 | Offset uvarint
type Ownership struct {
	Change OwnershipChange
	Offset uint64 // with OwnershipGranted and OwnershipRewound; otherwise 0
}

// AppendTo appends an OWNERSHIP frame; corr is the member.
func (o Ownership) AppendTo(dst []byte, corr uint32) []byte {
	dst, at := begin(dst, OpOwner, 0, corr)
	return end(binary.AppendUvarint(append(dst, byte(o.Change)), o.Offset), at)
}

// Decode decodes the body of an OWNERSHIP.
func (o *Ownership) Decode(body []byte) error {
	d := decoder{what: "OWNERSHIP", b: body}
	o.Change = OwnershipChange(d.u8("change"))
	o.Offset = d.uvarint("offset")
	switch {
	case d.err != nil:
	case o.Change < OwnershipGranted || o.Change > OwnershipRewound:
		d.fail("change %d is undefined", o.Change)
	case o.Change != OwnershipGranted && o.Change != OwnershipRewound && o.Offset != 0:
		d.fail("offset %d, but change %d takes none", o.Offset, o.Change)
	}
	return d.done()
}

// DeliverHeader is the first part of the body of DELIVER. The body is Deliveries, followed by the body of a RECORDS.
type DeliverHeader struct {
	Deliveries uint32 // how often these records were delivered, including this time; at least 1
	Records    RecordsHeader
}

// BeginDeliver appends the header of a DELIVER frame. Append runs with Run.AppendTo, and then call EndRecords(dst, at).
func BeginDeliver(dst []byte, corr uint32, h *DeliverHeader) (out []byte, at int) {
	dst, at = begin(dst, OpDeliver, 0, corr)
	dst = binary.AppendUvarint(dst, uint64(h.Deliveries))
	return h.Records.append(dst), at
}

// Decode decodes the header of a DELIVER. It returns the bytes of the runs, for NextRun.
func (h *DeliverHeader) Decode(body []byte) (runs []byte, err error) {
	d := decoder{what: "DELIVER", b: body}
	h.Deliveries = d.uvarint32("deliveries")
	if d.err == nil && h.Deliveries == 0 {
		d.fail("deliveries 0")
	}
	runs = d.records(&h.Records)
	return runs, d.err
}

// Outcome says how a member processed records.
type Outcome uint8

// These are the outcomes of version 1. A consumer group uses only OutcomeDone and OutcomeNoted.
const (
	OutcomeDone   Outcome = 1
	OutcomeRetry  Outcome = 2 // deliver the records again after Delay; 0: as the consumer's Backoff says
	OutcomeReject Outcome = 3 // never deliver them again; they become dead letters
	OutcomeExtend Outcome = 4 // the member needs more time: Delay from now; 0: the consumer's AckWait
	// The member has not begun with the records: any member gets them at once, and this delivery does not count.
	OutcomeReturn Outcome = 5
	// OutcomeBegun says that the member begins with records. Without it, a delivery that gets no answer does not count.
	// The first delivery always counts, unless the member has FeatureSettings and the queue has MaxDeliveries.
	OutcomeBegun Outcome = 6
	// OutcomeNoted says that the program knows of the records below Offset+Count that retention has deleted
	// (FeatureNotices).
	OutcomeNoted Outcome = 7
)

// PausedUntilResumed is the end of a pause that has no duration: the start of the year 9999, in Unix ms.
const PausedUntilResumed = 253370764800000

// NoDemandLimit is the value of Credit.Records that lets a queue send records without further demand.
const NoDemandLimit = 1 << 30

// MaxBackoff is the largest number of delays in a consumer's Backoff.
const MaxBackoff = 64

// MaxReason is the largest size of the reason in CONSUMED, in bytes.
const MaxReason = 255

// Consumed is the body of CONSUMED. A member sends it after it has processed records. SETTLED answers it when the
// outcome is on stable storage.
//
//	Stream uvarint | Partition uvarint | Offset uvarint | Count uvarint | Outcome u8 | Delay ms
//
// If Reason is set, the body has version 1. Then this field follows:
//
//	Reason string
type Consumed struct {
	Stream    uint64
	Partition uint32
	Offset    uint64
	Count     uint64
	Outcome   Outcome
	Delay     time.Duration // with OutcomeRetry and OutcomeExtend; otherwise 0; whole ms
	// Reason: why the records failed, with OutcomeRetry and OutcomeReject; dead letters have it; at most MaxReason bytes.
	Reason string
}

// AppendTo appends a CONSUMED frame; corr is the member.
func (c *Consumed) AppendTo(dst []byte, corr uint32) []byte {
	version := uint8(0)
	if c.Reason != "" {
		version = 1
	}
	dst, at := beginVersion(dst, OpConsumed, version, 0, corr)
	dst = binary.AppendUvarint(dst, c.Stream)
	dst = binary.AppendUvarint(dst, uint64(c.Partition))
	dst = binary.AppendUvarint(dst, c.Offset)
	dst = binary.AppendUvarint(dst, c.Count)
	dst = append(dst, byte(c.Outcome))
	dst = appendMs(dst, c.Delay)
	if version > 0 {
		dst = appendText(dst, c.Reason, MaxReason)
	}
	return end(dst, at)
}

// Decode decodes the body of a CONSUMED of version 0.
func (c *Consumed) Decode(body []byte) error { return c.DecodeVersion(body, 0) }

// DecodeVersion decodes the body of a CONSUMED of the given version, 0 or 1.
func (c *Consumed) DecodeVersion(body []byte, version uint8) error {
	d := decoder{what: "CONSUMED", b: body}
	c.Stream = d.uvarint("stream")
	c.Partition = d.uvarint32("partition")
	c.Offset = d.uvarint("offset")
	c.Count = d.uvarint("count")
	c.Outcome = Outcome(d.u8("outcome"))
	c.Delay = d.ms("delay")
	c.Reason = ""
	if version > 0 {
		c.Reason = d.text("reason", MaxReason)
	}
	failed := c.Outcome == OutcomeRetry || c.Outcome == OutcomeReject
	switch {
	case d.err != nil:
	case c.Outcome < OutcomeDone || c.Outcome > OutcomeNoted:
		d.fail("outcome %d is undefined", c.Outcome)
	case c.Delay != 0 && c.Outcome != OutcomeRetry && c.Outcome != OutcomeExtend:
		d.fail("a delay with outcome %d", c.Outcome)
	case version > 0 && (c.Reason == "" || !failed):
		d.fail("reason %q with outcome %d", c.Reason, c.Outcome)
	case c.Count == 0 || c.Offset+c.Count < c.Offset:
		d.fail("%d records from offset %d", c.Count, c.Offset)
	}
	return d.done()
}

// Settled is the body of SETTLED: the first Count CONSUMED frames of the member have been answered. Each is on stable
// storage, unless an ERROR with its number has refused it.
//
//	Count uvarint
type Settled struct{ Count uint64 }

// AppendTo appends a SETTLED frame; corr is the member.
func (s Settled) AppendTo(dst []byte, corr uint32) []byte {
	dst, at := begin(dst, OpSettled, 0, corr)
	return end(binary.AppendUvarint(dst, s.Count), at)
}

// Decode decodes the body of a SETTLED.
func (s *Settled) Decode(body []byte) error {
	d := decoder{what: "SETTLED", b: body}
	s.Count = d.uvarint("count")
	if d.err == nil && s.Count == 0 {
		d.fail("count 0")
	}
	return d.done()
}
