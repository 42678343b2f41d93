package wire

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"testing"
)

// body is the common interface of all bodies. With it, the tests can loop over all ops.
type body interface {
	Decode([]byte) error
	frame(dst []byte, op Op, corr uint32) []byte
}

// The encoders of the real types have different parameters. These types give them the same method.
type (
	helloBody    struct{ Hello }
	welcomeBody  struct{ Welcome }
	authBody     struct{ Auth }
	goawayBody   struct{ Goaway }
	healthBody   struct{ Health }
	ratesBody    struct{ Rates }
	distanceBody struct{ Distance }
	announceBody struct{ Announce }
	lagBody      struct{ Lag }
	backlogBody  struct{ Backlog }
	pingBody     struct{ Ping }
	errorBody    struct{ Error }
	metadataBody struct {
		Metadata
		version uint8 // for Decode
	}
	topologyBody struct{ Topology }
	createBody   struct{ CreateStream }
	deleteBody   struct{ DeleteStream }
	openBody     struct{ Open }
	openedBody   struct{ Opened }
	ackBody      struct{ Ack }
	dupsBody     struct{ Duplicates }
	fetchBody    struct {
		version uint8
		Fetch
	}
	createLatestBody struct{ createBody }
	subBody          struct {
		Subscribe
		version uint8
	}
	creditBody struct {
		Credit
		version uint8
	}
	consumedBody struct {
		Consumed
		version uint8
	}
	consumeBody     struct{ Consume }
	consumeKeepBody struct{ consumeBody }
	consumeJoinBody struct{ consumeBody }
	consumeFullBody struct{ consumeBody }
	claimedBody     struct{ Claimed }
	importBody      struct{ Import }
	importedBody    struct{ Imported }
	pausedBody      struct{ Paused }
	removalsBody    struct{ Removals }
	pollBody        struct{ Poll }
	settingsBody    struct{ Settings }
	settledBody     struct{ Settled }
	ownershipBody   struct{ Ownership }
	raftBody        struct{ Raft }
	storedBody      struct {
		Stored
		version uint8
	}
)

func (b *helloBody) frame(dst []byte, _ Op, corr uint32) []byte     { return b.AppendTo(dst, corr) }
func (b *welcomeBody) frame(dst []byte, _ Op, corr uint32) []byte   { return b.AppendTo(dst, corr) }
func (b *authBody) frame(dst []byte, _ Op, corr uint32) []byte      { return b.AppendTo(dst, corr) }
func (b *goawayBody) frame(dst []byte, _ Op, corr uint32) []byte    { return b.AppendTo(dst, corr) }
func (b *healthBody) frame(dst []byte, _ Op, corr uint32) []byte    { return b.AppendTo(dst, corr) }
func (b *ratesBody) frame(dst []byte, _ Op, corr uint32) []byte     { return b.AppendTo(dst, corr) }
func (b *announceBody) frame(dst []byte, _ Op, corr uint32) []byte  { return b.AppendTo(dst, corr) }
func (b *distanceBody) frame(dst []byte, _ Op, corr uint32) []byte  { return b.AppendTo(dst, corr) }
func (b *lagBody) frame(dst []byte, _ Op, corr uint32) []byte       { return b.AppendTo(dst, corr) }
func (b *backlogBody) frame(dst []byte, _ Op, corr uint32) []byte   { return b.AppendTo(dst, corr) }
func (b *pingBody) frame(dst []byte, op Op, corr uint32) []byte     { return b.AppendTo(dst, op, corr) }
func (b *errorBody) frame(dst []byte, _ Op, corr uint32) []byte     { return b.AppendTo(dst, corr) }
func (b *metadataBody) frame(dst []byte, _ Op, corr uint32) []byte  { return b.AppendTo(dst, corr) }
func (b *topologyBody) frame(dst []byte, _ Op, corr uint32) []byte  { return b.AppendTo(dst, corr, 0) }
func (b *createBody) frame(dst []byte, _ Op, corr uint32) []byte    { return b.AppendTo(dst, corr) }
func (b *deleteBody) frame(dst []byte, _ Op, corr uint32) []byte    { return b.AppendTo(dst, corr) }
func (b *openBody) frame(dst []byte, _ Op, corr uint32) []byte      { return b.AppendTo(dst, corr) }
func (b *openedBody) frame(dst []byte, _ Op, corr uint32) []byte    { return b.AppendTo(dst, corr) }
func (b *ackBody) frame(dst []byte, _ Op, corr uint32) []byte       { return b.AppendTo(dst, corr) }
func (b *dupsBody) frame(dst []byte, _ Op, corr uint32) []byte      { return b.AppendTo(dst, corr) }
func (b *fetchBody) frame(dst []byte, _ Op, corr uint32) []byte     { return b.AppendTo(dst, corr) }
func (b *subBody) frame(dst []byte, _ Op, corr uint32) []byte       { return b.AppendTo(dst, corr) }
func (b *creditBody) frame(dst []byte, _ Op, corr uint32) []byte    { return b.AppendTo(dst, corr) }
func (b *creditBody) Decode(p []byte) error                         { return b.Credit.DecodeVersion(p, b.version) }
func (b *metadataBody) Decode(p []byte) error                       { return b.Metadata.DecodeVersion(p, b.version) }
func (b *fetchBody) Decode(p []byte) error                          { return b.Fetch.DecodeVersion(p, b.version) }
func (b *createLatestBody) Decode(p []byte) error                   { return b.CreateStream.DecodeVersion(p, 1) }
func (b *subBody) Decode(p []byte) error                            { return b.Subscribe.DecodeVersion(p, b.version) }
func (b *consumedBody) frame(dst []byte, _ Op, corr uint32) []byte  { return b.AppendTo(dst, corr) }
func (b *consumedBody) Decode(p []byte) error                       { return b.Consumed.DecodeVersion(p, b.version) }
func (b *consumeBody) frame(dst []byte, _ Op, corr uint32) []byte   { return b.AppendTo(dst, corr) }
func (b *consumeKeepBody) Decode(p []byte) error                    { return b.DecodeVersion(p, 1) }
func (b *consumeJoinBody) Decode(p []byte) error                    { return b.DecodeVersion(p, 2) }
func (b *consumeFullBody) Decode(p []byte) error                    { return b.DecodeVersion(p, 3) }
func (b *claimedBody) frame(dst []byte, _ Op, corr uint32) []byte   { return b.AppendTo(dst, corr) }
func (b *storedBody) frame(dst []byte, _ Op, corr uint32) []byte    { return b.AppendTo(dst, corr) }
func (b *storedBody) Decode(p []byte) error                         { return b.DecodeVersion(p, b.version) }
func (b *importBody) frame(dst []byte, _ Op, corr uint32) []byte    { return b.AppendTo(dst, corr) }
func (b *importedBody) frame(dst []byte, _ Op, corr uint32) []byte  { return b.AppendTo(dst, corr) }
func (b *pausedBody) frame(dst []byte, _ Op, corr uint32) []byte    { return b.AppendTo(dst, corr) }
func (b *removalsBody) frame(dst []byte, _ Op, corr uint32) []byte  { return b.AppendTo(dst, corr) }
func (b *pollBody) frame(dst []byte, _ Op, corr uint32) []byte      { return b.AppendTo(dst, corr) }
func (b *settingsBody) frame(dst []byte, _ Op, corr uint32) []byte  { return b.AppendTo(dst, corr) }
func (b *settledBody) frame(dst []byte, _ Op, corr uint32) []byte   { return b.AppendTo(dst, corr) }
func (b *ownershipBody) frame(dst []byte, _ Op, corr uint32) []byte { return b.AppendTo(dst, corr) }
func (b *raftBody) frame(dst []byte, _ Op, corr uint32) []byte      { return b.AppendTo(dst, corr) }

// emptyBody is the body of the ops that have none.
type emptyBody struct{}

func (*emptyBody) Decode(b []byte) error                       { return DecodeEmpty(Frame{Op: OpOK, Body: b}) }
func (*emptyBody) frame(dst []byte, op Op, corr uint32) []byte { return AppendEmpty(dst, op, corr) }
func (b *publishBody) frame(dst []byte, _ Op, corr uint32) []byte {
	return AppendPublish(dst, corr, b.encode())
}
func (b *publishBody) Decode(p []byte) (err error) {
	h, err := ParsePublish(p)
	if err != nil {
		return err
	}
	b.batch, err = readBatch(h)
	return err
}

type publishBody struct{ batch }

// conditionalBody is the body of a PUBLISH of version 1 to 3.
type conditionalBody struct {
	batch
	Conditions
	version uint8 // for Decode
}

func (b *conditionalBody) frame(dst []byte, _ Op, corr uint32) []byte {
	at := len(dst)
	dst = b.Conditions.AppendTo(append(append(dst, make([]byte, HeaderBytes)...), b.encode()...))
	PutConditionalHeader(dst[at:], corr, len(dst)-at-HeaderBytes, b.Version())
	return dst
}

func (b *conditionalBody) Decode(p []byte) error {
	h, c, err := ParseConditional(p, b.version)
	if err != nil {
		return err
	}
	b.Conditions = c
	b.batch, err = readBatch(h)
	return err
}

// recordsBody is the complete body of a RECORDS.
type recordsBody struct {
	Header RecordsHeader
	Runs   []run
}

type run struct {
	Base, Epoch, Time uint64
	Batches           []batch
}

func (r *recordsBody) Decode(b []byte) error {
	*r = recordsBody{}
	runs, err := r.Header.Decode(b)
	return r.decodeRuns(runs, err)
}

func (r *recordsBody) decodeRuns(runs []byte, err error) error {
	for err == nil && len(runs) > 0 {
		var next Run
		if next, runs, err = NextRun(runs); err != nil {
			break
		}
		x := run{Base: next.Base, Epoch: next.Epoch, Time: next.Time}
		for rest := next.Batches; err == nil && len(rest) > 0; {
			var h Batch
			var b batch
			if h, rest, err = NextBatch(rest); err == nil {
				b, err = readBatch(h)
			}
			x.Batches = append(x.Batches, b)
		}
		r.Runs = append(r.Runs, x)
	}
	return err
}

func (r *recordsBody) frame(dst []byte, _ Op, corr uint32) []byte {
	dst, at := BeginRecords(dst, corr, &r.Header)
	return r.appendRuns(dst, at)
}

// deliverBody is the complete body of a DELIVER.
type deliverBody struct {
	Deliveries uint32
	recordsBody
}

func (r *deliverBody) Decode(b []byte) error {
	*r = deliverBody{}
	var h DeliverHeader
	runs, err := h.Decode(b)
	r.Deliveries, r.Header = h.Deliveries, h.Records
	return r.decodeRuns(runs, err)
}

func (r *deliverBody) frame(dst []byte, _ Op, corr uint32) []byte {
	dst, at := BeginDeliver(dst, corr, &DeliverHeader{r.Deliveries, r.Header})
	return r.appendRuns(dst, at)
}

func (r *recordsBody) appendRuns(dst []byte, at int) []byte {
	for _, x := range r.Runs {
		next := Run{Base: x.Base, Epoch: x.Epoch, Time: x.Time}
		for _, b := range x.Batches {
			next.Batches = append(next.Batches, b.encode()...)
		}
		dst = next.AppendTo(dst)
	}
	return EndRecords(dst, at)
}

func newBody(op Op, version uint8) body {
	switch op {
	case OpHello:
		return new(helloBody)
	case OpWelcome:
		return new(welcomeBody)
	case OpAuth:
		return new(authBody)
	case OpPing, OpPong:
		return new(pingBody)
	case OpAnnounce:
		return new(announceBody)
	case OpDistance:
		return new(distanceBody)
	case OpLag:
		return new(lagBody)
	case OpBacklog:
		return new(backlogBody)
	case OpHealth:
		return new(healthBody)
	case OpRates:
		return new(ratesBody)
	case OpGoaway:
		return new(goawayBody)
	case OpError:
		return new(errorBody)
	case OpOK, OpContinue, OpClose, OpUnsub:
		return new(emptyBody)
	case OpMetadata:
		return &metadataBody{version: version}
	case OpTopology:
		return &topologyBody{Topology{Version: version}}
	case OpCreate:
		if version == 1 {
			return new(createLatestBody)
		}
		return new(createBody)
	case OpDelete:
		return new(deleteBody)
	case OpOpen:
		return new(openBody)
	case OpOpened:
		return new(openedBody)
	case OpPublish:
		if version > 0 {
			return &conditionalBody{version: version}
		}
		return new(publishBody)
	case OpDups:
		return new(dupsBody)
	case OpAck:
		return new(ackBody)
	case OpFetch:
		return &fetchBody{version: version}
	case OpRecords:
		return new(recordsBody)
	case OpSub:
		return &subBody{version: version}
	case OpCredit:
		return &creditBody{version: version}
	case OpConsumed:
		return &consumedBody{version: version}
	case OpConsume:
		if version == 1 {
			return new(consumeKeepBody)
		}
		if version == 2 {
			return new(consumeJoinBody)
		}
		if version == 3 {
			return new(consumeFullBody)
		}
		return new(consumeBody)
	case OpClaimed:
		return new(claimedBody)
	case OpStored:
		return &storedBody{version: version}
	case OpImport:
		return new(importBody)
	case OpImported:
		return new(importedBody)
	case OpPaused:
		return new(pausedBody)
	case OpRemovals:
		return new(removalsBody)
	case OpPoll:
		return new(pollBody)
	case OpSettings:
		return new(settingsBody)
	case OpDeliver:
		return new(deliverBody)
	case OpSettled:
		return new(settledBody)
	case OpOwner:
		return new(ownershipBody)
	case OpRaft:
		return new(raftBody)
	}
	return nil
}

func TestEveryOpHasABodyUnderTest(t *testing.T) {
	for op := range 256 {
		if known := Op(op).Known(); known != (newBody(Op(op), 0) != nil) {
			t.Errorf("%s: known %t, tested %t", Op(op), known, !known)
		}
	}
}

// batch is a complete description of a batch. Its encode method is a second, simple encoder
// that follows the document literally. The tests compare the real encoders with it.
type batch struct {
	Attributes Attributes
	Sequence   uint64
	BaseTime   int64
	Subject    string
	Span       uint32 // with AttrFiltered
	Records    []record
	Zstd       []byte // with AttrZstd: the compressed form of Records, which depends on the compressor
}

type record struct {
	Offset  uint32 // delta
	Time    int64
	Subject string // with AttrMixed
	Key     string
	Headers [][2]string
	Value   string
}

func (b *batch) encode() []byte {
	out := make([]byte, 8)
	out = append(out, 1, byte(b.Attributes))
	out = binary.LittleEndian.AppendUint16(out, uint16(len(b.Records)))
	out = binary.LittleEndian.AppendUint64(out, b.Sequence)
	out = binary.LittleEndian.AppendUint64(out, uint64(b.BaseTime))
	out = append(out, byte(len(b.Subject)))
	out = append(out, b.Subject...)
	if b.Attributes&AttrFiltered != 0 {
		out = binary.LittleEndian.AppendUint16(out, uint16(b.Span))
	}
	raw := b.raw()
	if b.Attributes&AttrZstd != 0 {
		out = binary.LittleEndian.AppendUint32(out, uint32(len(raw)))
		raw = b.Zstd
	}
	out = append(out, raw...)
	binary.LittleEndian.PutUint32(out, uint32(len(out)-4))
	binary.LittleEndian.PutUint32(out[4:], crc32.Checksum(out[8:], crc32.MakeTable(crc32.Castagnoli)))
	return out
}

func (b *batch) raw() (raw []byte) {
	str := func(dst []byte, s string) []byte { return append(binary.AppendUvarint(dst, uint64(len(s))), s...) }
	for _, r := range b.Records {
		rec := binary.AppendVarint(nil, r.Time-b.BaseTime)
		if b.Attributes&AttrMixed != 0 {
			rec = str(rec, r.Subject)
		}
		rec = str(rec, r.Key)
		rec = binary.AppendUvarint(rec, uint64(len(r.Headers)))
		for _, h := range r.Headers {
			rec = str(str(rec, h[0]), h[1])
		}
		rec = append(rec, r.Value...)
		if b.Attributes&AttrFiltered != 0 {
			raw = binary.AppendUvarint(raw, uint64(r.Offset))
		}
		raw = str(raw, string(rec))
	}
	return raw
}

// readBatch reads and checks everything in a batch whose header was parsed.
func readBatch(h Batch) (batch, error) {
	b := batch{Attributes: h.Attributes, Sequence: h.Sequence, BaseTime: h.BaseTime, Subject: string(h.Subject)}
	if err := h.Verify(); err != nil {
		return b, err
	}
	raw, err := h.Raw(nil)
	if err != nil {
		return b, err
	}
	if err := h.Check(raw); err != nil {
		return b, err
	}
	if h.Filtered() {
		b.Span = h.Span
	} else if h.Span != h.Count {
		return b, fmt.Errorf("span %d, but there are %d records and none was filtered", h.Span, h.Count)
	}
	if h.Compressed() {
		b.Zstd = h.records[4:]
	}
	it := h.Iterate(raw)
	for rec := (Record{}); it.Next(&rec); {
		r := record{Time: rec.Time, Key: string(rec.Key), Value: string(rec.Value)}
		if h.Filtered() {
			r.Offset = rec.OffsetDelta
		} else if int(rec.OffsetDelta) != len(b.Records) {
			return b, fmt.Errorf("record %d has offset delta %d", len(b.Records), rec.OffsetDelta)
		}
		if h.Mixed() {
			r.Subject = string(rec.Subject)
		} else if !bytes.Equal(rec.Subject, h.Subject) {
			return b, fmt.Errorf("record %d has subject %q, but the batch has %q", len(b.Records), rec.Subject, h.Subject)
		}
		for h := range rec.Headers {
			r.Headers = append(r.Headers, [2]string{string(h.Name), string(h.Value)})
		}
		if len(r.Headers) != rec.HeaderCount() {
			return b, fmt.Errorf("record %d yields %d of %d headers", len(b.Records), len(r.Headers), rec.HeaderCount())
		}
		b.Records = append(b.Records, r)
	}
	return b, it.Err()
}
