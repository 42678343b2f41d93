package protocol

import (
	"bytes"
	"reflect"
	"testing"
)

// What ReadMessage accepts, it reads the same after AppendMessage has written it.
func FuzzReadMessage(f *testing.F) {
	f.Add([]byte(" a 1 2"), []byte("hi\r\n"), false)
	f.Add([]byte(" a 1 reply 12 14"), []byte("NATS/1.0\r\n\r\nhi\r\n"), true)
	f.Add([]byte(" a 1 3 2"), []byte("hi\r\n"), true)
	f.Fuzz(func(t *testing.T, args, body []byte, headers bool) {
		m, err := ReadMessage(bytes.NewReader(body), args, headers, nil)
		if err != nil || bytes.Contains(args, []byte("\n")) { // a line has no end within it
			return
		}
		line, rest, _ := bytes.Cut(AppendMessage(nil, string(m.SID), m.Subject, m.Reply, m.Head, m.Data), []byte("\r\n"))
		word, args := CutWord(line)
		if m2, err := ReadMessage(bytes.NewReader(rest), args, string(word) == "HMSG", nil); err != nil || !reflect.DeepEqual(m, m2) {
			t.Errorf("%+v comes back as %+v, %v", m, m2, err)
		}
	})
}
