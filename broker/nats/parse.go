package nats

import (
	"bytes"
	"errors"
	"math"
)

// verb is the kind of an operation. Frames have these numbers.
type verb uint8

const (
	verbConnect verb = iota + 1
	verbPub          // PUB and HPUB
	verbSub
	verbUnsub
	verbPing
	verbPong
	verbPassed // only in frames
)

const (
	// maxLine is how long the line of an operation may be, with its end.
	maxLine = 4 << 10
	// maxPayload is how many bytes a message may have, with its headers. A batch of one record must have room for it.
	maxPayload = 1<<20 - 1<<10
)

// operation is what a client asks for. Its slices are parts of the input, and are nil if the client left them out.
type operation struct {
	verb    verb
	options []byte // of CONNECT: JSON
	subject []byte
	shown   []byte // only in frames, see message
	reply   []byte
	queue   []byte
	sid     []byte
	max     int64  // of UNSUB; 0: at once
	head    []byte // headers, from NATS/1.0 to the empty line; empty if there are none
	data    []byte
}

// protocolError ends the connection. Its text is what the client gets after -ERR.
type protocolError string

func (e protocolError) Error() string { return "nats: " + string(e) }

// These texts are known to clients. After errUnknown they connect again; after others they may give up.
const (
	errUnknown = protocolError("Unknown Protocol Operation")
	errPayload = protocolError("Maximum Payload Violation")
	errLine    = protocolError("Maximum Control Line Exceeded")
	errParser  = protocolError("Parser Error")
)

// errShort means that the operation has not arrived whole.
var errShort = errors.New("nats: the operation has not arrived whole")

// parse reads the first operation of b into o, and returns its length. It ignores empty lines before it.
//
// Errors: errShort, and then n is the least length that b must have before parse is called again; a protocolError.
func parse(b []byte, o *operation) (n int, err error) {
	*o = operation{}
	start := 0
	for start < len(b) && (b[start] == '\r' || b[start] == '\n') {
		start++
	}
	end := bytes.IndexByte(b[start:min(len(b), start+maxLine)], '\n')
	if end < 0 {
		if len(b)-start >= maxLine {
			return 0, errLine
		}
		if !mayBegin(b[start:]) {
			return 0, errUnknown
		}
		return len(b) + 1, errShort
	}
	line := bytes.TrimSuffix(b[start:start+end], []byte("\r"))
	after := start + end + 1
	word, rest := cutWord(line)
	switch o.verb = verbOf(word); o.verb {
	case verbConnect:
		o.options = bytes.TrimSpace(rest)
		return after, nil
	case verbPing, verbPong:
		return after, nil
	case verbSub:
		return after, o.sub(rest)
	case verbUnsub:
		return after, o.unsub(rest)
	case verbPub:
		return o.pub(b, after, rest, len(word) == len("HPUB"))
	}
	return 0, errUnknown
}

func (o *operation) sub(rest []byte) error {
	var f fields
	switch f.split(rest) {
	case 2:
		o.subject, o.sid = f[0], f[1]
	case 3:
		o.subject, o.queue, o.sid = f[0], f[1], f[2]
	default:
		return errParser
	}
	return nil
}

func (o *operation) unsub(rest []byte) error {
	var f fields
	switch f.split(rest) {
	case 1:
		o.sid = f[0]
	case 2:
		o.sid = f[0]
		var ok bool
		if o.max, ok = number(f[1]); !ok {
			return errParser
		}
	default:
		return errParser
	}
	return nil
}

// pub reads the arguments of PUB or HPUB, and what follows the line, which ends at after.
func (o *operation) pub(b []byte, after int, rest []byte, headers bool) (n int, err error) {
	var f fields
	count, sizes := f.split(rest), 1
	if headers {
		sizes = 2
	}
	if count != 1+sizes && count != 2+sizes {
		return 0, errParser
	}
	o.subject = f[0]
	if count == 2+sizes {
		o.reply = f[1]
	}
	total, ok := number(f[count-1])
	head := int64(0)
	if headers && ok {
		head, ok = number(f[count-2])
	}
	switch {
	case !ok || head > total:
		return 0, errParser
	case total > maxPayload:
		return 0, errPayload
	}
	end := after + int(total)
	if len(b) < end+2 {
		return end + 2, errShort
	}
	if b[end] != '\r' || b[end+1] != '\n' {
		return 0, errParser
	}
	o.head, o.data = b[after:after+int(head)], b[after+int(head):end]
	return end + 2, nil
}

var verbs = [...]struct {
	word string
	verb verb
}{{"PUB", verbPub}, {"HPUB", verbPub}, {"PING", verbPing}, {"PONG", verbPong}, {"SUB", verbSub}, {"UNSUB", verbUnsub}, {"CONNECT", verbConnect}}

// verbOf returns the verb of a word in letters of any case, or 0.
func verbOf(word []byte) verb {
	for i := range verbs {
		if len(word) == len(verbs[i].word) && begins(word, verbs[i].word) {
			return verbs[i].verb
		}
	}
	return 0
}

// mayBegin reports whether a line that begins like this may be an operation.
func mayBegin(line []byte) bool {
	whole := bytes.TrimSuffix(line, []byte("\r")) // the end of the line may be arriving
	word, _ := cutWord(whole)
	if len(word) < len(line) {
		return verbOf(word) != 0
	}
	for i := range verbs {
		if begins(word, verbs[i].word) {
			return true
		}
	}
	return false
}

// begins reports whether word, in letters of any case, is the beginning of want.
func begins(word []byte, want string) bool {
	if len(word) > len(want) {
		return false
	}
	for i, c := range word {
		if c&^0x20 != want[i] {
			return false
		}
	}
	return true
}

func blank(c byte) bool { return c == ' ' || c == '\t' }

// cutWord returns what stands before the first blank, and the rest.
func cutWord(line []byte) (word, rest []byte) {
	for i, c := range line {
		if blank(c) {
			return line[:i], line[i:]
		}
	}
	return line, nil
}

// fields are the arguments of an operation.
type fields [5][]byte

// split finds the arguments in a line, and returns how many there are. Several blanks stand for one.
func (f *fields) split(line []byte) (count int) {
	for {
		for len(line) > 0 && blank(line[0]) {
			line = line[1:]
		}
		if len(line) == 0 {
			return count
		}
		if count == len(f) {
			return count + 1
		}
		f[count], line = cutWord(line)
		count++
	}
}

// number reads a decimal number.
func number(b []byte) (n int64, ok bool) {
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
