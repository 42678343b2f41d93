package protocol

import (
	"bytes"
	"errors"
	"math"
	"strconv"

	"github.com/tidewire/tidewire/proto/wire"
)

// Verb is the kind of an operation. Frames have these numbers.
type Verb uint8

const (
	VerbConnect Verb = iota + 1
	VerbPub          // PUB and HPUB
	VerbSub
	VerbUnsub
	VerbPing
	VerbPong
	VerbPassed // only in frames
)

const (
	// MaxLine is how long the line of an operation may be, with its end.
	MaxLine = 4 << 10
	// MaxConnect takes its place for CONNECT, which may have a JWT of 16 KiB.
	MaxConnect = MaxLine + 16<<10
	// MaxPayload is how many bytes a message may have by default, with its headers. An ordinary batch
	// must have room for it.
	MaxPayload = 1<<20 - 1<<10
	// MaxLargePayload is the highest limit that a node can have instead.
	MaxLargePayload = wire.MaxRecord
)

// Operation is what a client asks for. Its slices are parts of the input, and are nil if the client left them out.
type Operation struct {
	Verb    Verb
	Options []byte // of CONNECT: JSON
	Subject []byte
	Shown   []byte // only in frames: the record's own subject, which the client of a consumer sees
	Reply   []byte
	Queue   []byte
	SID     []byte
	Max     int64  // of UNSUB; 0: at once
	Head    []byte // headers, from NATS/1.0 to the empty line; empty if there are none
	Data    []byte
	Awaited int // with ErrShort: the bytes that Head and Data will have
}

// Error ends the connection. Its text is what the client gets after -ERR.
type Error string

func (e Error) Error() string { return "nats: " + string(e) }

// Clients recognize these texts. After ErrUnknown they reconnect; after the others they may stop trying.
const (
	ErrUnknown = Error("Unknown Protocol Operation")
	ErrPayload = Error("Maximum Payload Violation")
	ErrLine    = Error("Maximum Control Line Exceeded")
	ErrParser  = Error("Parser Error")
)

// ErrShort means that the operation has not arrived whole.
var ErrShort = errors.New("nats: the operation is incomplete")

// Parse reads the first operation of b into o, and returns its length. It ignores empty lines before it.
//
// Errors: ErrShort, in which case n is the least length that b must have before the next call; an Error.
func Parse(b []byte, o *Operation) (n int, err error) { return ParseUpTo(b, o, MaxPayload) }

var connect = []byte("CONNECT ")

// ParseUpTo is Parse with another limit for the bytes of a message.
func ParseUpTo(b []byte, o *Operation, maxPayload int) (n int, err error) {
	*o = Operation{}
	start := 0
	for start < len(b) && (b[start] == '\r' || b[start] == '\n') {
		start++
	}
	maxLine := MaxLine
	if len(b)-start >= MaxLine && bytes.EqualFold(b[start:start+len(connect)], connect) {
		maxLine = MaxConnect
	}
	begun := b[start:min(len(b), start+maxLine)]
	end := bytes.IndexByte(begun, '\n')
	if end < 0 {
		if !mayBegin(begun) { // before the length, so that the error does not depend on how much has arrived
			return 0, ErrUnknown
		}
		if len(begun) == maxLine {
			return 0, ErrLine
		}
		return len(b) + 1, ErrShort
	}
	line := bytes.TrimSuffix(b[start:start+end], []byte("\r"))
	after := start + end + 1
	word, rest := CutWord(line)
	o.Verb = verbOf(word)
	switch o.Verb {
	case VerbConnect:
		o.Options = bytes.TrimSpace(rest)
		return after, nil
	case VerbPing, VerbPong:
		return after, nil
	case VerbSub:
		return after, o.parseSub(rest)
	case VerbUnsub:
		return after, o.parseUnsub(rest)
	case VerbPub:
		return o.parsePub(b, after, rest, len(word) == len("HPUB"), maxPayload)
	}
	return 0, ErrUnknown
}

func (o *Operation) parseSub(rest []byte) error {
	var f Fields
	switch f.Split(rest) {
	case 2:
		o.Subject = f[0]
		o.SID = f[1]
	case 3:
		o.Subject = f[0]
		o.Queue = f[1]
		o.SID = f[2]
	default:
		return ErrParser
	}
	return nil
}

func (o *Operation) parseUnsub(rest []byte) error {
	var f Fields
	switch f.Split(rest) {
	case 1:
		o.SID = f[0]
	case 2:
		o.SID = f[0]
		var ok bool
		o.Max, ok = Number(f[1])
		if !ok {
			return ErrParser
		}
	default:
		return ErrParser
	}
	return nil
}

// parsePub reads the arguments of PUB or HPUB, and what follows the line, which ends at after.
func (o *Operation) parsePub(b []byte, after int, rest []byte, headers bool, maxPayload int) (n int, err error) {
	var f Fields
	count := f.Split(rest)
	sizes := 1 // how many of the arguments are sizes
	if headers {
		sizes = 2
	}
	if count != 1+sizes && count != 2+sizes {
		return 0, ErrParser
	}
	o.Subject = f[0]
	if count == 2+sizes {
		o.Reply = f[1]
	}
	total, ok := Number(f[count-1])
	head := int64(0)
	if headers && ok {
		head, ok = Number(f[count-2])
	}
	switch {
	case !ok || head > total:
		return 0, ErrParser
	case total > int64(maxPayload):
		return 0, ErrPayload
	}
	end := after + int(total)
	if len(b) < end+2 {
		o.Awaited = int(total)
		return end + 2, ErrShort
	}
	if b[end] != '\r' || b[end+1] != '\n' {
		return 0, ErrParser
	}
	o.Head = b[after : after+int(head)]
	o.Data = b[after+int(head) : end]
	return end + 2, nil
}

var verbs = [...]struct {
	word string
	verb Verb
}{
	{"PUB", VerbPub},
	{"HPUB", VerbPub},
	{"PING", VerbPing},
	{"PONG", VerbPong},
	{"SUB", VerbSub},
	{"UNSUB", VerbUnsub},
	{"CONNECT", VerbConnect},
}

// verbOf returns the verb of a word in letters of any case, or 0.
func verbOf(word []byte) Verb {
	for i := range verbs {
		if len(word) == len(verbs[i].word) && isPrefixFold(word, verbs[i].word) {
			return verbs[i].verb
		}
	}
	return 0
}

// mayBegin reports whether a line that begins like this may be an operation.
func mayBegin(line []byte) bool {
	whole := bytes.TrimSuffix(line, []byte("\r")) // the end of the line may be arriving
	word, _ := CutWord(whole)
	if len(word) < len(line) {
		return verbOf(word) != 0
	}
	for i := range verbs {
		if isPrefixFold(word, verbs[i].word) {
			return true
		}
	}
	return false
}

// isPrefixFold reports whether word, in letters of any case, is the beginning of want.
func isPrefixFold(word []byte, want string) bool {
	if len(word) > len(want) {
		return false
	}
	for i, c := range word {
		if c&^0x20 != want[i] { // clearing this bit makes an ASCII letter upper case
			return false
		}
	}
	return true
}

func isBlank(c byte) bool { return c == ' ' || c == '\t' }

// CutWord returns what stands before the first blank, and the rest.
func CutWord(line []byte) (word, rest []byte) {
	for i, c := range line {
		if isBlank(c) {
			return line[:i], line[i:]
		}
	}
	return line, nil
}

// Fields are the arguments of an operation.
type Fields [5][]byte

// Split finds the arguments in a line, and returns how many there are. Several blanks stand for one.
func (f *Fields) Split(line []byte) (count int) {
	for {
		for len(line) > 0 && isBlank(line[0]) {
			line = line[1:]
		}
		if len(line) == 0 {
			return count
		}
		if count == len(f) {
			return count + 1
		}
		f[count], line = CutWord(line)
		count++
	}
}

// Number reads a decimal number.
func Number(b []byte) (n int64, ok bool) {
	if len(b) == 0 {
		return 0, false
	}
	for _, c := range b {
		if c < '0' || c > '9' || n > (math.MaxInt64-9)/10 {
			return 0, false
		}
		n = n*10 + int64(c-'0')
	}
	return n, true
}

// AppendCount appends a size in decimal.
func AppendCount(b []byte, n int) []byte { return strconv.AppendInt(b, int64(n), 10) }
