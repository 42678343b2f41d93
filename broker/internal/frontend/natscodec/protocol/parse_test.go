package protocol

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
)

// told is an operation as text.
func told(o *Operation) string {
	switch o.Verb {
	case VerbConnect:
		return "connect " + string(o.Options)
	case VerbPub:
		return fmt.Sprintf("pub %s %q reply %q head %q data", o.Subject, o.Data, o.Reply, o.Head)
	case VerbSub:
		return fmt.Sprintf("sub %s queue %q sid %s", o.Subject, o.Queue, o.SID)
	case VerbUnsub:
		return fmt.Sprintf("unsub %s max %d", o.SID, o.Max)
	case VerbPing:
		return "ping"
	case VerbPong:
		return "pong"
	}
	return "?"
}

// parseAll parses what arrives in parts of the given size, and returns the operations and the error that ended it.
func parseAll(t *testing.T, in string, part int) (all []string, err error) {
	t.Helper()
	var b []byte
	need := 1
	for len(in) > 0 || len(b) >= need {
		n := min(part, len(in))
		b, in = append(b, in[:n]...), in[n:]
		for len(b) >= need {
			var o Operation
			n, err := Parse(b, &o)
			if errors.Is(err, ErrShort) {
				if n <= len(b) {
					t.Fatalf("parse wants %d bytes and has %d: %q", n, len(b), b)
				}
				need = n
				break
			}
			if err != nil {
				return all, err
			}
			if n <= 0 || n > len(b) {
				t.Fatalf("parse has used %d of %d bytes", n, len(b))
			}
			all = append(all, told(&o))
			b, need = b[n:], 1
		}
	}
	return all, nil
}

func TestParse(t *testing.T) {
	long := strings.Repeat("a", MaxLine)
	for _, c := range []struct {
		in, want string
		err      error
	}{
		{in: "PING\r\npong\r\nPiNg\n", want: "ping|pong|ping"},
		{in: "CONNECT {\"verbose\":false}\r\n", want: `connect {"verbose":false}`},
		{in: "SUB a.* 1\r\nsub a.> workers 2\r\nSUB  a \t 3 \r\n", want: `sub a.* queue "" sid 1|sub a.> queue "workers" sid 2|sub a queue "" sid 3`},
		{in: "UNSUB 1\r\nUNSUB 1 5\r\n", want: "unsub 1 max 0|unsub 1 max 5"},
		{in: "PUB a 2\r\nhi\r\n", want: `pub a "hi" reply "" head "" data`},
		{in: "PUB a  2\r\nhi\r\n", want: `pub a "hi" reply "" head "" data`}, // nats.py leaves out the reply so
		{in: "PUB a r 0\r\n\r\n\r\nPING\r\n", want: `pub a "" reply "r" head "" data|ping`},
		{in: "HPUB a 0 2\r\nhi\r\n", want: `pub a "hi" reply "" head "" data`}, // nats.js
		{in: "HPUB a r 12 14\r\nNATS/1.0\r\n\r\nhi\r\n", want: `pub a "hi" reply "r" head "NATS/1.0\r\n\r\n" data`},
		{in: "HELLO\r\n", err: ErrUnknown},
		{in: "GET / HTTP/1.1\r\n", err: ErrUnknown},
		{in: "X", err: ErrUnknown},
		{in: "PUB a\r\n", err: ErrParser},
		{in: "PUB a b c 2\r\nhi\r\n", err: ErrParser},
		{in: "PUB a -1\r\n", err: ErrParser},
		{in: "PUB a 99999999999999999999999\r\n", err: ErrParser},
		{in: fmt.Sprintf("PUB a %d\r\n", MaxPayload+1), err: ErrPayload},
		{in: "HPUB a 3 2\r\nhi\r\n", err: ErrParser},
		{in: "PUB a 2\r\nhi!\r\n", err: ErrParser},
		{in: "SUB a\r\n", err: ErrParser},
		{in: "SUB a b c d e f g\r\n", err: ErrParser},
		{in: "UNSUB\r\n", err: ErrParser},
		{in: "PUB " + long, err: ErrLine},
		{in: "PUX " + long, err: ErrUnknown},
		{in: "PUB " + long + " 0\r\n\r\n", err: ErrLine},
	} {
		for _, part := range []int{1, 7, 1 << 20} {
			got, err := parseAll(t, c.in, part)
			if strings.Join(got, "|") != c.want || err != c.err {
				t.Errorf("%.60q in parts of %d gives %s, %v; want %s, %v", c.in, part, got, err, c.want, c.err)
			}
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, seed := range []string{
		"CONNECT {}\r\nPING\r\nPONG\r\n", "SUB a.> q 1\r\nUNSUB 1 2\r\n", "PUB a b 2\r\nhi\r\n", "HPUB a b 12 14\r\nNATS/1.0\r\n\r\nhi\r\n",
		"PUB a 1047553\r\n", "\r\n\r\nPUB", "PUB a 2\nhi\r\n", "HPUB a 0 0\r\n\r\n", "PUB \x00 0\r\n\r\n",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, in string) {
		whole, wholeErr := parseAll(t, in, len(in)+1)
		for _, part := range []int{1, 3} {
			if got, err := parseAll(t, in, part); !slices.Equal(got, whole) || err != wholeErr {
				t.Errorf("%q gives %q, %v, and in parts of %d %q, %v", in, whole, wholeErr, part, got, err)
			}
		}
	})
}
