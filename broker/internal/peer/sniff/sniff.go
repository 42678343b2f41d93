package sniff

import (
	"net"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/proto/wire"
)

// Protocol is the protocol of a connection.
type Protocol uint8

const (
	Undecided Protocol = iota // more bytes are needed
	Foreign                   // none that this port serves
	Wire                      // Tidewire's own
	HTTP1                     // the HTTP front end, the console, metrics and health
	HTTP2                     // with prior knowledge: gRPC
	Kafka                     // its first request begins with a length below 16 MiB, or is a larger Produce
)

// Http2Preface opens every HTTP/2 connection that was not negotiated (RFC 9113, 3.4).
const Http2Preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

var http1Methods = []string{"GET ", "HEAD ", "POST ", "PUT ", "DELETE ", "OPTIONS ", "PATCH ", "TRACE ", "CONNECT "}

// Of recognises the protocol by the first bytes of a connection. More bytes never change a decision.
func Of(b []byte) Protocol {
	// hasPrefix reports whether b begins with opening, and whether it still can with more bytes.
	hasPrefix := func(opening string) (matches, possible bool) {
		n := min(len(b), len(opening))
		possible = string(b[:n]) == opening[:n]
		return possible && n == len(opening), possible
	}
	undecided := false
	type signature struct {
		opening string
		Protocol
	}
	for _, known := range []signature{{wire.Magic, Wire}, {"\x00", Kafka}, {Http2Preface, HTTP2}} {
		matches, possible := hasPrefix(known.opening)
		if matches {
			return known.Protocol
		}
		undecided = undecided || possible
	}
	if len(b) > 0 && b[0] <= 6 { // a large Kafka request: a length of up to 112 MiB, and then the API key of Produce
		if key := b[min(len(b), 4):min(len(b), 6)]; string(key) == "\x00\x00" {
			return Kafka
		} else if strings.HasPrefix("\x00\x00", string(key)) {
			return Undecided
		}
	}
	for _, method := range http1Methods {
		matches, possible := hasPrefix(method)
		if matches {
			return HTTP1
		}
		undecided = undecided || possible
	}
	if undecided {
		return Undecided
	}
	return Foreign
}

// Printable is the beginning of the first line that a foreign client sent, for the log.
func Printable(b []byte) string {
	line, _, _ := strings.Cut(string(b[:min(len(b), 32)]), "\n")
	return string(slices.DeleteFunc([]rune(line), func(r rune) bool { return r < ' ' || r > '~' }))
}

// Read reads the first bytes of a connection, until they decide about its protocol.
func Read(c net.Conn) (protocol Protocol, first []byte, err error) {
	b := make([]byte, len(Http2Preface)) // enough for any decision
	have := 0
	for {
		n, err := c.Read(b[have:])
		have += n
		if protocol := Of(b[:have]); have > 0 && protocol != Undecided {
			return protocol, b[:have], nil
		}
		if err != nil {
			return Foreign, b[:have], err
		}
	}
}
