package sniff

import (
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

func TestSniff(t *testing.T) {
	for in, want := range map[string]Protocol{
		"": Undecided, "\xd7": Undecided, wire.Magic: Wire, wire.Magic + "x": Wire, "\xd7x": Foreign,
		"P": Undecided, "PR": Undecided, "PRI * H": Undecided, Http2Preface: HTTP2, "PRI * HTTP/1": Foreign,
		"GET": Undecided, "GET ": HTTP1, "PO": Undecided, "POST /": HTTP1, "PATCH ": HTTP1, "get /": Foreign,
		"\x16\x03\x01": Foreign, "\x00\x00\x00\x00": Kafka, "\x01": Undecided, "\x01\x00\x00\x90\x00\x00": Kafka, "\x01\x00\x00\x90\x00\x03": Foreign, "\x07": Foreign, "SSH-2.0-x": Foreign,
	} {
		if got := Of([]byte(in)); got != want {
			t.Errorf("%q: %d, want %d", in, got, want)
		}
	}
}

// FuzzSniff checks that more bytes never change a decision, and that one is made within the length of the longest opening.
func FuzzSniff(f *testing.F) {
	for _, s := range []string{wire.Magic, Http2Preface, "GET / HTTP/1.1\r\n", "\x16\x03\x01\x02\x00"} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		decided := Undecided
		for n := range len(b) + 1 {
			got := Of(b[:n])
			if decided != Undecided && got != decided {
				t.Fatalf("%q was %d, with %d bytes it is %d", b, decided, n, got)
			}
			decided = got
		}
		if decided == Undecided && len(b) >= len(Http2Preface) {
			t.Fatalf("%q is undecided", b)
		}
	})
}
