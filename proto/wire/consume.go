package wire

import (
	"encoding/binary"
	"time"
)

// From says where reading begins.
type From uint8

// These are the starting points of version 1. Value is 0 unless the comment says otherwise.
const (
	FromFirst  From = 0 // the log start
	FromLast   From = 1 // the last record below the high watermark, if there is one
	FromNext   From = 2 // the high watermark: only later records
	FromOffset From = 3 // Value is an offset
	FromTime   From = 4 // Value is a time, Unix ms: the first record that the node received at that time or later
)

// Start is a starting point with its value.
//
//	From u8 | Value uvarint
type Start struct {
	From  From
	Value uint64
}

func (s Start) append(dst []byte) []byte {
	return binary.AppendUvarint(append(dst, byte(s.From)), s.Value)
}

func (d *decoder) start() (s Start) {
	s.From = From(d.u8("from"))
	s.Value = d.uvarint("value")
	switch {
	case s.From > FromTime:
		d.fail("from %d is undefined", s.From)
	case s.From < FromOffset && s.Value != 0:
		d.fail("value %d, but from %d takes none", s.Value, s.From)
	}
	return s
}

// Read says how current the result of a FETCH must be.
type Read uint8

// These are the read modes of version 1.
const (
	ReadCommitted    Read = 0 // everything that this replica knows to be committed
	ReadMinOffset    Read = 1 // wait until this replica's high watermark is above MinOffset; use it to read your own writes
	ReadLinearizable Read = 2 // everything that was acknowledged before the request was sent
)

// WholeBatches as MaxBytes of a FETCH asks for batches as they are stored, also if a quota slows the client down.
const WholeBatches = 1<<32 - 1

// Fetch is the body of FETCH. One RECORDS with the same Corr answers it. If there is nothing to read below the high
// watermark, the node waits up to MaxWait, and then answers without runs.
//
//	Stream uvarint | Partition uvarint | Start | MaxBytes uvarint | MaxWait ms | Read u8 | MinOffset uvarint
//
// If Filter is set, the body has version 1 (FeatureFilteredFetch), and Filter string follows.
//
// If Latest is set, the body has version 2 (FeatureLatest). It then asks for the newest records of one key, and these
// fields follow. The answer has them in the order of their offsets, each in a run of its own, or no run if there is
// none. Start, MaxBytes and MaxWait are 0.
//
//	Latest uvarint | Key bytes | Subject string
//
// If Newest is set, the body has version 3 (FeatureNewest). It then reads only the newest record of each key, and these
// fields follow. MaxWait is 0.
//
//	Filter string | Bits u8
//
// If Below is set too with Latest, the body has version 4 (FeatureHistory). It has the fields of version 2, and then
// this one.
//
//	Below uvarint
//
// If PageBytes is set, the body has version 5 (FeaturePages), and these fields follow. Filter may be empty. Several
// RECORDS answer it, and all except the last have FlagMore. MaxBytes applies to each of them.
//
//	Filter string | PageBytes uvarint
//
// If Tombstones is set, the body has version 6 (FeatureBuckets), and these fields follow. Filter may be empty.
//
//	Filter string | Age uvarint
type Fetch struct {
	Stream    uint64
	Partition uint32
	Start     Start
	MaxBytes  uint32        // size of the batches; if there is a batch, the answer has at least one
	MaxWait   time.Duration // whole ms
	Read      Read          // how current the answer must be
	MinOffset uint64        // with ReadMinOffset, else 0
	Filter    string        // read only records whose subject matches it (version 1); empty for version 0

	Latest  uint32 // how many records of the key; 0 for versions 0 and 1
	Key     string // any bytes
	Subject string // if Key is empty: the newest records without a key on this subject
	Below   uint64 // of these records, only those below this offset (version 4); 0: all

	Newest   bool // only the newest record of each key whose subject matches Filter (version 3)
	KeysOnly bool // with Newest, bit 1: without the values
	Bucket   bool // with Newest, bit 2 (FeatureBuckets): also the other subjects that the client may read

	PageBytes uint32 // the answer ends when its frames have so many bytes, or earlier (version 5); 0: one frame

	Tombstones bool          // fail with DetailTombstonesGone if a subscription would get that error (version 6)
	Age        time.Duration // with Tombstones: as Subscribe.Age
}

// The bits of version 3 of FETCH.
const (
	fetchKeysOnly = 1
	fetchBucket   = 2
)

// AppendTo appends a FETCH frame.
func (f *Fetch) AppendTo(dst []byte, corr uint32) []byte {
	version := uint8(0)
	switch {
	case f.Newest:
		version = 3
	case f.Latest > 0 && f.Below > 0:
		version = 4
	case f.Latest > 0:
		version = 2
	case f.Tombstones:
		version = 6
	case f.PageBytes > 0:
		version = 5
	case f.Filter != "":
		version = 1
	}
	dst, at := beginVersion(dst, OpFetch, version, 0, corr)
	dst = binary.AppendUvarint(dst, f.Stream)
	dst = binary.AppendUvarint(dst, uint64(f.Partition))
	dst = f.Start.append(dst)
	dst = binary.AppendUvarint(dst, uint64(f.MaxBytes))
	dst = appendMs(dst, f.MaxWait)
	dst = append(dst, byte(f.Read))
	dst = binary.AppendUvarint(dst, f.MinOffset)
	switch version {
	case 1:
		dst = appendString(dst, f.Filter)
	case 5:
		dst = binary.AppendUvarint(appendString(dst, f.Filter), uint64(f.PageBytes))
	case 6:
		dst = binary.AppendUvarint(appendString(dst, f.Filter), uint64(f.Age.Milliseconds()))
	case 2, 4:
		dst = binary.AppendUvarint(dst, uint64(f.Latest))
		dst = appendString(dst, f.Key)
		dst = appendString(dst, f.Subject)
		if version == 4 {
			dst = binary.AppendUvarint(dst, f.Below)
		}
	case 3:
		var bits byte
		if f.KeysOnly {
			bits |= fetchKeysOnly
		}
		if f.Bucket {
			bits |= fetchBucket
		}
		dst = append(appendString(dst, f.Filter), bits)
	}
	return end(dst, at)
}

// Decode decodes the body of a FETCH of version 0.
func (f *Fetch) Decode(body []byte) error { return f.DecodeVersion(body, 0) }

// DecodeVersion decodes the body of a FETCH of the given version, 0 to 6. Key refers to body.
func (f *Fetch) DecodeVersion(body []byte, version uint8) error {
	d := decoder{what: "FETCH", b: body}
	f.Stream = d.uvarint("stream")
	f.Partition = d.uvarint32("partition")
	f.Start = d.start()
	f.MaxBytes = d.uvarint32("max bytes")
	f.MaxWait = d.ms("max wait")
	f.Read = Read(d.u8("read"))
	f.MinOffset = d.uvarint("min offset")
	f.Filter = ""
	f.Latest = 0
	f.Key = ""
	f.Subject = ""
	f.Below = 0
	f.Newest = version == 3
	f.KeysOnly = false
	f.Bucket = false
	f.PageBytes = 0
	f.Tombstones = version == 6
	f.Age = 0
	switch version {
	case 1:
		f.Filter = d.string("filter")
	case 5:
		f.Filter = d.string("filter")
		f.PageBytes = d.uvarint32("page bytes")
		if d.err == nil && f.PageBytes == 0 {
			d.fail("a page of 0 bytes")
		}
	case 6:
		f.Filter = d.string("filter")
		f.Age = d.longMs("age")
	case 2, 4:
		f.Latest = d.uvarint32("latest")
		f.Key = string(d.bytes("key"))
		f.Subject = d.string("subject")
		if version == 4 {
			f.Below = d.uvarint("below")
			if d.err == nil && f.Below == 0 {
				d.fail("no records are below offset 0")
			}
		}
		if d.err == nil && (f.Latest == 0 || (f.Key == "") == (f.Subject == "")) {
			d.fail("latest %d of a key of %d bytes and subject %q", f.Latest, len(f.Key), f.Subject)
		}
		if d.err == nil && (f.Start != Start{} || f.MaxBytes != 0 || f.MaxWait != 0) {
			d.fail("a start, a size or a wait, with a key")
		}
	case 3:
		f.Filter = d.string("filter")
		bits := d.u8("bits")
		f.KeysOnly = bits&fetchKeysOnly != 0
		f.Bucket = bits&fetchBucket != 0
		if bits&^(fetchKeysOnly|fetchBucket) != 0 {
			d.fail("bits %#x are undefined", bits)
		}
		if d.err == nil && f.MaxWait != 0 {
			d.fail("a wait for the newest records")
		}
	}
	switch {
	case d.err != nil:
	case (version == 1 || version == 3) && f.Filter == "":
		d.fail("no filter")
	case f.Read > ReadLinearizable:
		d.fail("read %d is undefined", f.Read)
	case f.Read != ReadMinOffset && f.MinOffset != 0:
		d.fail("min offset %d, but read %d takes none", f.MinOffset, f.Read)
	}
	return d.done()
}

// Position is where a subscription continues in one partition.
//
//	Stream uvarint | Partition uvarint | Offset uvarint
type Position struct {
	Stream    uint64
	Partition uint32
	Offset    uint64
}

// PartitionRef identifies a partition.
//
//	Stream uvarint | Partition uvarint
type PartitionRef struct {
	Stream    uint64
	Partition uint32
}

// Subscribe is the body of SUBSCRIBE. It makes its Corr a subscription to all partitions that
// the node has of every stream that captures a subject which Filter matches, including streams
// that are created later. OK answers it. After that, RECORDS arrive as long as there is credit.
//
//	Filter string | Start | Credit uvarint | Consumer string | positions: uvarint count, Position…
//
// If Partitions is set, the body has version 1 (FeatureReplicas), and the
// subscription covers exactly these partitions. Then this field follows:
//
//	partitions: uvarint count, PartitionRef…
//
// If Bucket or Age is set, the body has version 2 (FeatureBuckets). It has the fields of version 1, whose list may be
// empty, and then these:
//
//	Bucket bool | Age uvarint
type Subscribe struct {
	Filter string
	// Start: for partitions that are not in Positions; FromOffset is allowed only if the filter matches a single partition.
	Start     Start
	Credit    uint64     // how many bytes of RECORDS frames the node may send before the next CREDIT; at least 1
	Consumer  string     // always empty: CONSUME serves consumers
	Positions []Position // exact positions from which to continue

	Partitions []PartitionRef // read only these partitions (version 1); empty for version 0

	// Bucket reads the stream whose name is Filter, with all subjects that the client may read. The node also sends
	// REMOVALS, and a RECORDS without runs when it has left out the last records of a partition.
	Bucket bool
	// Age is how long ago the reader began, without any earlier record; whole ms. The node does not report tombstones that
	// were dropped before. 0: the reader may have records from any time.
	Age time.Duration
}

// AppendTo appends a SUBSCRIBE frame.
func (s *Subscribe) AppendTo(dst []byte, corr uint32) []byte {
	version := uint8(0)
	switch {
	case s.Bucket || s.Age > 0:
		version = 2
	case len(s.Partitions) > 0:
		version = 1
	}
	dst, at := beginVersion(dst, OpSub, version, 0, corr)
	dst = appendString(dst, s.Filter)
	dst = s.Start.append(dst)
	dst = binary.AppendUvarint(dst, s.Credit)
	dst = appendString(dst, s.Consumer)
	dst = binary.AppendUvarint(dst, uint64(len(s.Positions)))
	for _, p := range s.Positions {
		dst = binary.AppendUvarint(dst, p.Stream)
		dst = binary.AppendUvarint(dst, uint64(p.Partition))
		dst = binary.AppendUvarint(dst, p.Offset)
	}
	if version == 0 {
		return end(dst, at)
	}
	dst = binary.AppendUvarint(dst, uint64(len(s.Partitions)))
	for _, p := range s.Partitions {
		dst = binary.AppendUvarint(dst, p.Stream)
		dst = binary.AppendUvarint(dst, uint64(p.Partition))
	}
	if version == 2 {
		dst = binary.AppendUvarint(appendBool(dst, s.Bucket), uint64(s.Age.Milliseconds()))
	}
	return end(dst, at)
}

// Decode decodes the body of a SUBSCRIBE of version 0.
func (s *Subscribe) Decode(body []byte) error { return s.DecodeVersion(body, 0) }

// DecodeVersion decodes the body of a SUBSCRIBE of the given version, 0 to 2.
func (s *Subscribe) DecodeVersion(body []byte, version uint8) error {
	d := decoder{what: "SUBSCRIBE", b: body}
	s.Filter = d.string("filter")
	s.Start = d.start()
	s.Credit = d.uvarint("credit")
	s.Consumer = d.string("consumer")
	n := d.count("positions", 3)
	s.Positions = sized[Position](n)
	for range n {
		s.Positions = append(s.Positions, Position{
			Stream:    d.uvarint("stream"),
			Partition: d.uvarint32("partition"),
			Offset:    d.uvarint("offset"),
		})
	}
	s.Partitions = nil
	if version > 0 {
		n = d.count("partitions", 2)
		s.Partitions = sized[PartitionRef](n)
		for range n {
			s.Partitions = append(s.Partitions, PartitionRef{
				Stream:    d.uvarint("stream"),
				Partition: d.uvarint32("partition"),
			})
		}
		if d.err == nil && n == 0 && version == 1 {
			d.fail("no partitions")
		}
	}
	s.Bucket = false
	s.Age = 0
	if version == 2 {
		s.Bucket = d.bool("bucket")
		s.Age = d.longMs("age")
		if d.err == nil && !s.Bucket && s.Age == 0 {
			d.fail("neither a bucket nor an age")
		}
	}
	if d.err == nil && s.Credit == 0 {
		d.fail("credit 0")
	}
	return d.done()
}

// Credit is the body of CREDIT. It allows the node to send that many more bytes to the subscription or member. Each
// RECORDS or DELIVER frame uses credit for its whole size. The node sends while the credit is above 0, so the last
// frame may exceed it by up to one frame.
//
//	Bytes uvarint
//
// If MaxInFlight is set, the body has version 1. Then this field follows:
//
//	MaxInFlight uvarint
//
// If OnDemand is set, the body has version 2 (FeatureDemand). Then this field follows:
//
//	Records uvarint
//
// If Budget is set, the body has version 3 (FeatureRejoin). Then this field follows:
//
//	Budget uvarint
type Credit struct {
	Bytes       uint64 // with MaxInFlight, OnDemand or Budget it may be 0
	MaxInFlight uint32 // to a queue: how many records the member may have from now on; 0: as before
	OnDemand    bool   // to a queue: from now on the member gets only records that it asks for
	Records     uint32 // with OnDemand: it asks for so many more; 0: for none, and not for what is left of earlier ones
	Budget      uint64 // to a member with Consume.Shared: the size of its budget from now on, in bytes; 0: as before
}

// AppendTo appends a CREDIT frame; corr is the subscription or member.
func (c Credit) AppendTo(dst []byte, corr uint32) []byte {
	version := uint8(0)
	switch {
	case c.Budget > 0:
		version = 3
	case c.OnDemand:
		version = 2
	case c.MaxInFlight > 0:
		version = 1
	}
	dst, at := beginVersion(dst, OpCredit, version, 0, corr)
	dst = binary.AppendUvarint(dst, c.Bytes)
	switch version {
	case 1:
		dst = binary.AppendUvarint(dst, uint64(c.MaxInFlight))
	case 2:
		dst = binary.AppendUvarint(dst, uint64(c.Records))
	case 3:
		dst = binary.AppendUvarint(dst, c.Budget)
	}
	return end(dst, at)
}

// Decode decodes the body of a CREDIT of version 0.
func (c *Credit) Decode(body []byte) error { return c.DecodeVersion(body, 0) }

// DecodeVersion decodes the body of a CREDIT of the given version, 0 to 3.
func (c *Credit) DecodeVersion(body []byte, version uint8) error {
	d := decoder{what: "CREDIT", b: body}
	*c = Credit{Bytes: d.uvarint("bytes"), OnDemand: version == 2}
	switch version {
	case 1:
		c.MaxInFlight = d.uvarint32("max in flight")
	case 2:
		c.Records = d.uvarint32("records")
	case 3:
		c.Budget = d.uvarint("budget")
	}
	switch {
	case d.err != nil:
	case version == 1 && c.MaxInFlight == 0:
		d.fail("max in flight 0")
	case version == 3 && c.Budget == 0:
		d.fail("budget 0")
	case version == 0 && c.Bytes == 0:
		d.fail("credit 0")
	}
	return d.done()
}

// RecordsHeader is the first part of the body of RECORDS. Runs follow it until the end of the frame.
//
//	Stream uvarint | Partition uvarint | LogStart uvarint | HighWatermark uvarint | First uvarint | Next uvarint | Run…
type RecordsHeader struct {
	Stream        uint64
	Partition     uint32
	LogStart      uint64
	HighWatermark uint64
	// First: the reader's position; the first batch may begin earlier, and the reader must skip records below First.
	First uint64
	Next  uint64 // the position to continue from; all earlier records were sent, filtered out or, after DATA_LOSS, lost
}

// Run is a sequence of batches that follow each other. The first record
// of the first batch has the offset Base. Each batch covers Span offsets.
//
//	Base uvarint | Epoch uvarint | Time uvarint (Unix ms) | Batches bytes
type Run struct {
	Base    uint64
	Epoch   uint64 // leader epoch in which they were written
	Time    uint64 // when the node received them, Unix ms
	Batches []byte // one or more whole batches, as stored; read them with NextBatch
}

// BeginRecords appends the header of a RECORDS frame. Append runs with Run.AppendTo, and then call EndRecords(dst, at).
func BeginRecords(dst []byte, corr uint32, h *RecordsHeader) (out []byte, at int) {
	dst, at = begin(dst, OpRecords, 0, corr)
	return h.append(dst), at
}

// BeginMoreRecords does what BeginRecords does, for a frame with FlagMore.
func BeginMoreRecords(dst []byte, corr uint32, h *RecordsHeader) (out []byte, at int) {
	dst, at = begin(dst, OpRecords, FlagMore, corr)
	return h.append(dst), at
}

func (h *RecordsHeader) append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, h.Stream)
	dst = binary.AppendUvarint(dst, uint64(h.Partition))
	dst = binary.AppendUvarint(dst, h.LogStart)
	dst = binary.AppendUvarint(dst, h.HighWatermark)
	dst = binary.AppendUvarint(dst, h.First)
	return binary.AppendUvarint(dst, h.Next)
}

// EndRecords fills in the length of the RECORDS frame that begins at dst[at].
func EndRecords(dst []byte, at int) []byte { return end(dst, at) }

// AppendTo appends the run.
func (r *Run) AppendTo(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, r.Base)
	dst = binary.AppendUvarint(dst, r.Epoch)
	dst = binary.AppendUvarint(dst, r.Time)
	return appendBytes(dst, r.Batches)
}

// Decode decodes the header of a RECORDS. It returns the bytes of the runs, for NextRun.
func (h *RecordsHeader) Decode(body []byte) (runs []byte, err error) {
	d := decoder{what: "RECORDS", b: body}
	runs = d.records(h)
	return runs, d.err
}

// records reads the header of a RECORDS into h, and returns the bytes of the runs.
func (d *decoder) records(h *RecordsHeader) (runs []byte) {
	h.Stream = d.uvarint("stream")
	h.Partition = d.uvarint32("partition")
	h.LogStart = d.uvarint("log start")
	h.HighWatermark = d.uvarint("high watermark")
	h.First = d.uvarint("first")
	h.Next = d.uvarint("next")
	if d.err == nil && h.First > h.Next {
		d.fail("first %d above next %d", h.First, h.Next)
	}
	return d.rest()
}

// NextRun decodes the first run of runs, which must not be empty, and returns the rest.
func NextRun(runs []byte) (r Run, rest []byte, err error) {
	d := decoder{what: "run", b: runs}
	r.Base = d.uvarint("base offset")
	r.Epoch = d.uvarint("leader epoch")
	r.Time = d.uvarint("broker time")
	r.Batches = d.bytes("batches")
	if d.err == nil && len(r.Batches) == 0 {
		d.fail("no batches")
	}
	return r, d.b, d.err
}

// NextBatch decodes the first batch of batches, which must not be empty, and returns the rest. The first batch of a run
// begins at the run's Base. Each next batch begins b.Span offsets later.
//
// Errors: those of ParseBatch, but an incomplete batch is malformed.
func NextBatch(batches []byte) (b Batch, rest []byte, err error) {
	b, err = ParseBatch(batches)
	if err == ErrShort {
		err = malformed("run", "its last batch is cut short")
	}
	return b, batches[len(b.Bytes):], err
}
