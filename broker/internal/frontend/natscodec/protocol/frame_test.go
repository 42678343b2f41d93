package protocol

import (
	"bytes"
	"errors"
	"reflect"
	"testing"
)

const goldenFrame = "\x02" + "\x03\x00\x00\x00" + "\x01\x00\x00\x00" + "\x02\x00\x00\x00" + "\x01\x00\x00\x00" + "\x00\x00\x00\x00" + "\x04\x00\x00\x00" +
	"\x05\x00\x00\x00" + "a.b" + "s" + "re" + "q" + "head" + "hello"

func TestFrameBytes(t *testing.T) {
	want := Operation{Verb: VerbPub, Subject: []byte("a.b"), Shown: []byte("s"), Reply: []byte("re"), Queue: []byte("q"), SID: []byte{},
		Head: []byte("head"), Data: []byte("hello")}
	if got := AppendFrame(nil, &want); string(got) != goldenFrame {
		t.Errorf("the frame is %q", got)
	}
	var got Operation
	if n, err := ParseFrame([]byte(goldenFrame+"next"), &got); n != len(goldenFrame) || err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v in %d bytes, %v", got, n, err)
	}
	for in, want := range map[string]error{
		"\x00" + goldenFrame[1:]:                 ErrUnknown,
		"\x01" + goldenFrame[1:]:                 ErrUnknown,
		"\x08" + goldenFrame[1:]:                 ErrUnknown,
		"\x02\xff\xff\xff\xff" + goldenFrame[5:]: ErrPayload,
		goldenFrame[:len(goldenFrame)-1]:         ErrShort,
	} {
		if _, err := ParseFrame([]byte(in), &got); err != want {
			t.Errorf("%q gives %v, want %v", in, err, want)
		}
	}
}

func FuzzFrame(f *testing.F) {
	f.Add([]byte(goldenFrame))
	f.Add(AppendFrame(nil, &Operation{Verb: VerbPing}))
	f.Fuzz(func(t *testing.T, in []byte) {
		var o Operation
		switch n, err := ParseFrame(in, &o); {
		case errors.Is(err, ErrShort) && (n <= len(in) || n > frameHeader+MaxFrame):
			t.Errorf("parseFrame wants %d bytes and has %d", n, len(in))
		case err == nil && !bytes.Equal(AppendFrame(nil, &o), in[:n]):
			t.Errorf("%q is encoded as %q", in[:n], AppendFrame(nil, &o))
		}
	})
}
