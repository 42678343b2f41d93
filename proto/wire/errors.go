package wire

import (
	"encoding/binary"
	"fmt"
	"time"
)

// Code is the number of an error. Numbers are never reused. A client treats an unknown code as CodeInternal. Whether an
// error is retriable depends on the frame's Bits, never on a table of the client.
type Code uint16

// These are the codes. docs/protocol.md explains what a client must do for each.
const (
	CodeInternal        Code = 1  // the node failed; its log has the details
	CodeMalformed       Code = 2  // bytes that cannot be decoded
	CodeTooLarge        Code = 3  // a frame, batch, record or name exceeds its limit
	CodeUnsupported     Code = 4  // this node does not support an op, version, feature or compression
	CodeState           Code = 5  // a frame that is not allowed in this state of the connection
	CodeAuth            Code = 6  // authentication failed
	CodeDenied          Code = 7  // the client may not do this
	CodeIdle            Code = 8  // nothing arrived for the idle time
	CodeShutdown        Code = 9  // the node is stopping
	CodeOverloaded      Code = 10 // a queue or memory limit was reached; try again after the delay
	CodeWrongCluster    Code = 11
	CodeDisconnected    Code = 12 // an operator has ended the connection
	CodeUnknownStream   Code = 20
	CodeStreamExists    Code = 21
	CodeSubjectOverlap  Code = 22 // two streams would capture the same subject
	CodeBadName         Code = 23 // the grammar does not allow this name or subject
	CodeSubjectMismatch Code = 24 // the stream does not capture the subject of a record
	CodeUnknownPart     Code = 25 // the stream has no such partition
	CodeNotLeader       Code = 26 // another node leads the partition, or none at the moment
	CodeStaleMap        Code = 27 // the stream has more partitions now: send METADATA again
	CodeLimit           Code = 28 // a configured limit was reached, for example of streams or partitions
	CodeBadChecksum     Code = 40 // the CRC-32C of a batch is wrong
	CodeBadBatch        Code = 41 // the records of a batch cannot be decoded, or their number is not Count
	CodeBadSequence     Code = 42 // other records were published with this sequence, or the batch overlaps them in part
	CodeSequenceGap     Code = 43 // an earlier batch is missing: send again from the expected sequence
	CodeProducerExpired Code = 44 // the partition has forgotten the producer: open a new one
	CodeProducerFenced  Code = 45 // the producer has a newer epoch
	CodeInFlight        Code = 46 // more batches or bytes in flight than allowed
	CodeUnknownOutcome  Code = 47 // leadership was lost before the answer: send again with the same sequence
	CodeUndecided       Code = 48 // a check depends on records that are not durable yet: send again after the delay
	CodeWrongOffset     Code = 49 // UNEXPECTED_OFFSET: the batch would not get the offset that it must get
	CodeDuplicate       Code = 50 // records are stored already; only for metrics, because the client gets DUPLICATES
	CodeKeyChanged      Code = 51 // the newest record of a key is not the one that a condition names
	CodeSourceFinished  Code = 52 // the work from which a record comes is finished, so the record is not stored
	CodeSourceConflict  Code = 53 // an import has stored another record with this sequence
	CodeOffsetRange     Code = 60 // below the log start, or above the leader's high watermark
	CodeDataLoss        Code = 61 // the range is damaged, and there is no good copy
	CodeCredit          Code = 62 // more credit than the limit
	CodeNotHeld         Code = 63 // the member does not hold these records
	CodeFenced          Code = 64 // the member has lost its place in the consumer
	CodeConsumerExists  Code = 65 // the consumer has another kind
	CodeNoDeadLetters   Code = 66 // no stream captures the subject of the queue's dead letters
)

var codeNames = map[Code]string{
	CodeInternal:        "INTERNAL",
	CodeMalformed:       "MALFORMED",
	CodeTooLarge:        "TOO_LARGE",
	CodeUnsupported:     "UNSUPPORTED",
	CodeState:           "STATE",
	CodeAuth:            "AUTH",
	CodeDenied:          "DENIED",
	CodeIdle:            "IDLE",
	CodeShutdown:        "SHUTDOWN",
	CodeOverloaded:      "OVERLOADED",
	CodeWrongCluster:    "WRONG_CLUSTER",
	CodeUnknownStream:   "UNKNOWN_STREAM",
	CodeStreamExists:    "STREAM_EXISTS",
	CodeSubjectOverlap:  "SUBJECT_OVERLAP",
	CodeBadName:         "BAD_NAME",
	CodeSubjectMismatch: "SUBJECT_MISMATCH",
	CodeUnknownPart:     "UNKNOWN_PARTITION",
	CodeNotLeader:       "NOT_LEADER",
	CodeStaleMap:        "STALE_MAP",
	CodeLimit:           "LIMIT",
	CodeBadChecksum:     "BAD_CHECKSUM",
	CodeBadBatch:        "BAD_BATCH",
	CodeBadSequence:     "BAD_SEQUENCE",
	CodeSequenceGap:     "SEQUENCE_GAP",
	CodeProducerExpired: "PRODUCER_EXPIRED",
	CodeProducerFenced:  "PRODUCER_FENCED",
	CodeInFlight:        "IN_FLIGHT",
	CodeUnknownOutcome:  "UNKNOWN_OUTCOME",
	CodeUndecided:       "UNDECIDED",
	CodeWrongOffset:     "UNEXPECTED_OFFSET",
	CodeDuplicate:       "DUPLICATE",
	CodeKeyChanged:      "KEY_CHANGED",
	CodeSourceFinished:  "SOURCE_FINISHED",
	CodeSourceConflict:  "SOURCE_CONFLICT",
	CodeOffsetRange:     "OFFSET_RANGE",
	CodeDataLoss:        "DATA_LOSS",
	CodeCredit:          "CREDIT",
	CodeNotHeld:         "NOT_HELD",
	CodeFenced:          "FENCED",
	CodeConsumerExists:  "CONSUMER_EXISTS",
	CodeNoDeadLetters:   "NO_DEAD_LETTERS",
	CodeDisconnected:    "DISCONNECTED",
}

// String returns the name that docs/protocol.md uses.
func (c Code) String() string {
	if s, ok := codeNames[c]; ok {
		return s
	}
	return fmt.Sprintf("CODE(%d)", uint16(c))
}

// CodeNamed returns the code with this name. It is the inverse of Code.String.
func CodeNamed(name string) (c Code, ok bool) {
	for c, codeName := range codeNames {
		if codeName == name {
			return c, true
		}
	}
	return 0, false
}

// ErrorBits say what an ERROR means for its conversation and connection.
type ErrorBits uint8

// These are the bits of version 1. The others are zero.
const (
	ErrorRetriable      ErrorBits = 1  // the same request may succeed later
	ErrorEndsCorr       ErrorBits = 2  // the conversation has ended
	ErrorEndsConnection ErrorBits = 4  // the node closes the connection after this frame
	ErrorOneBatch       ErrorBits = 8  // the error is about the batch whose first sequence is Sequence; the producer stays open
	ErrorHasAbout       ErrorBits = 32 // the frame has the fields of About; needs FeatureAbout

	errorBitsDefined = ErrorRetriable | ErrorEndsCorr | ErrorEndsConnection | ErrorOneBatch | ErrorHasAbout

	errorHasRecords ErrorBits = 16 // only in the frame: the field Records follows
)

// Error is the body of ERROR. It is also a Go error, so that a client can return it unchanged.
//
//	Code u16 | Bits u8 | RetryAfter ms | Sequence uvarint | Value uvarint | Leader string | Message string |
//	[Records bytes] | [About]
//
// Value depends on the code:
//
//   - SEQUENCE_GAP: the expected sequence
//   - OFFSET_RANGE: the nearest offset that exists, which is the log start for an offset below it, and the high
//     watermark for one above
//   - UNEXPECTED_OFFSET: the offset that the batch would get
//   - KEY_CHANGED: the offset after the newest record of the key; 0 if it has none
//   - SOURCE_FINISHED and SOURCE_CONFLICT: the sequence of the first refused record in its source
//   - DATA_LOSS: the first offset after the lost records
//   - TOO_LARGE, LIMIT, IN_FLIGHT and CREDIT: the limit
//   - OVERLOADED: the limit that was reached, or 0; for a full disk, the bytes that must stay free
//   - NOT_HELD: the number of the CONSUMED frame that this error answers; a member's first one has number 1
//   - SUBJECT_MISMATCH: SubjectRemoved if the stream has captured the subject before, and otherwise 0
//   - UNSUPPORTED as the answer to HELLO: the highest version that the node supports
type Error struct {
	Code       Code
	Bits       ErrorBits
	RetryAfter time.Duration // sent in whole milliseconds, rounded up; 0 if there is no advice
	Sequence   uint64        // with ErrorOneBatch
	Value      uint64        // its meaning depends on Code, see above
	Leader     string        // for NOT_LEADER, the leader's address if known; at most MaxText bytes
	Message    string        // text for a person that says what happened and what to do; at most MaxMessage bytes

	// Records is a bitmap of the records that have caused the refusal of a batch. It is set only if the other records
	// can be sent again. Bit i%8 of byte i/8 stands for record i. It needs ErrorOneBatch and FeatureRefusedRecords.
	Records string

	// About is sent only with ErrorHasAbout, which AppendFor sets.
	About
}

func (e *Error) Error() string { return e.Code.String() + ": " + e.Message }

// Retriable reports whether the same request may succeed later.
func (e *Error) Retriable() bool { return e.Bits&ErrorRetriable != 0 }

// Transient reports whether to wait and repeat the request: the cause passes by itself, as the start of a node does.
// A full disk and a quota are retriable too, but need an operator. After an unknown outcome, a repetition may act
// twice.
func (e *Error) Transient() bool {
	return e.Retriable() && e.Detail != DetailDiskFull && e.Code != CodeLimit && e.Code != CodeUnknownOutcome
}

// Is returns true for another *Error with the same code. So errors.Is(err, &wire.Error{Code: c}) tests for the code c.
func (e *Error) Is(target error) bool {
	t, ok := target.(*Error)
	return ok && t.Code == e.Code
}

// AppendFor appends an ERROR frame with the fields that a client with these features can decode.
func (e *Error) AppendFor(dst []byte, corr uint32, features Features) []byte {
	sent := *e
	sent.Bits &^= ErrorHasAbout
	if features&FeatureAbout != 0 {
		sent.Bits |= ErrorHasAbout
	}
	if features&FeatureRefusedRecords == 0 {
		sent.Records = ""
	}
	return sent.AppendTo(dst, corr)
}

// AppendTo appends an ERROR frame.
func (e *Error) AppendTo(dst []byte, corr uint32) []byte {
	dst, at := begin(dst, OpError, 0, corr)
	dst = binary.LittleEndian.AppendUint16(dst, uint16(e.Code))
	bits := e.Bits
	hasRecords := e.Records != "" && e.Bits&ErrorOneBatch != 0
	if hasRecords {
		bits |= errorHasRecords
	}
	dst = append(dst, byte(bits))
	dst = appendMs(dst, e.RetryAfter)
	dst = binary.AppendUvarint(dst, e.Sequence)
	dst = binary.AppendUvarint(dst, e.Value)
	dst = appendText(dst, e.Leader, MaxText)
	dst = appendText(dst, e.Message, MaxMessage)
	if hasRecords {
		dst = append(binary.AppendUvarint(dst, uint64(len(e.Records))), e.Records...)
	}
	if bits&ErrorHasAbout != 0 {
		dst = appendAbout(dst, &e.About)
	}
	return end(dst, at)
}

// Decode decodes the body of an ERROR.
func (e *Error) Decode(body []byte) error {
	d := decoder{what: "ERROR", b: body}
	e.Code = Code(d.u16("code"))
	e.Bits = ErrorBits(d.u8("bits"))
	e.RetryAfter = d.ms("retry after")
	e.Sequence = d.uvarint("sequence")
	e.Value = d.uvarint("value")
	e.Leader = d.text("leader", MaxText)
	e.Message = d.text("message", MaxMessage)
	e.Records = ""
	if e.Bits&errorHasRecords != 0 && e.Bits&ErrorOneBatch != 0 {
		e.Bits = e.Bits &^ errorHasRecords
		e.Records = string(d.bytes("records"))
		if d.err == nil && e.Records == "" {
			d.fail("records is empty")
		}
	}
	e.About = About{}
	if e.Bits&ErrorHasAbout != 0 {
		e.About = d.about()
	}
	switch {
	case d.err != nil:
	case e.Code == 0:
		d.fail("code 0")
	case e.Bits&^errorBitsDefined != 0:
		d.fail("undefined bits %#x", uint8(e.Bits))
	}
	return d.done()
}

// Bitmap returns Error.Records for the records at these ascending positions of a batch.
func Bitmap(records []uint32) string {
	if len(records) == 0 {
		return ""
	}
	bits := make([]byte, records[len(records)-1]/8+1)
	for _, i := range records {
		bits[i/8] |= 1 << (i % 8)
	}
	return string(bits)
}

// SubjectRemoved is the Value of SUBJECT_MISMATCH if the stream has captured the subject before.
const SubjectRemoved = 1
