package nats

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/tidewire/tidewire/broker/nats/internal/protocol"
)

// What readMessage accepts, it reads the same after appendMessage has written it.
func FuzzReadMessage(f *testing.F) {
	f.Add([]byte(" a 1 2"), []byte("hi\r\n"), false)
	f.Add([]byte(" a 1 reply 12 14"), []byte("NATS/1.0\r\n\r\nhi\r\n"), true)
	f.Add([]byte(" a 1 3 2"), []byte("hi\r\n"), true)
	f.Fuzz(func(t *testing.T, args, body []byte, headers bool) {
		sid, m, err := readMessage(bytes.NewReader(body), args, headers)
		if err != nil || bytes.Contains(args, []byte("\n")) { // a line has no end within it
			return
		}
		line, rest, _ := bytes.Cut(appendMessage(nil, string(sid), &m, m.head), []byte("\r\n"))
		word, args := protocol.CutWord(line)
		if sid2, m2, err := readMessage(bytes.NewReader(rest), args, string(word) == "HMSG"); err != nil || !bytes.Equal(sid, sid2) || !reflect.DeepEqual(m, m2) {
			t.Errorf("%+v comes back as %+v, %v", m, m2, err)
		}
	})
}
