package nats

import (
	"bytes"
	"errors"
	"reflect"
	"testing"
)

const goldenFrame = "\x02" + "\x03\x00\x00\x00" + "\x01\x00\x00\x00" + "\x02\x00\x00\x00" + "\x01\x00\x00\x00" + "\x00\x00\x00\x00" + "\x04\x00\x00\x00" +
	"\x05\x00\x00\x00" + "a.b" + "s" + "re" + "q" + "head" + "hello"

func TestFrameBytes(t *testing.T) {
	want := operation{verb: verbPub, subject: []byte("a.b"), shown: []byte("s"), reply: []byte("re"), queue: []byte("q"), sid: []byte{},
		head: []byte("head"), data: []byte("hello")}
	if got := appendFrame(nil, &want); string(got) != goldenFrame {
		t.Errorf("the frame is %q", got)
	}
	var got operation
	if n, err := parseFrame([]byte(goldenFrame+"next"), &got); n != len(goldenFrame) || err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v in %d bytes, %v", got, n, err)
	}
	for in, want := range map[string]error{
		"\x00" + goldenFrame[1:]:                 errUnknown,
		"\x01" + goldenFrame[1:]:                 errUnknown,
		"\x08" + goldenFrame[1:]:                 errUnknown,
		"\x02\xff\xff\xff\xff" + goldenFrame[5:]: errPayload,
		goldenFrame[:len(goldenFrame)-1]:         errShort,
	} {
		if _, err := parseFrame([]byte(in), &got); err != want {
			t.Errorf("%q gives %v, want %v", in, err, want)
		}
	}
}

func FuzzFrame(f *testing.F) {
	f.Add([]byte(goldenFrame))
	f.Add(appendFrame(nil, &operation{verb: verbPing}))
	f.Fuzz(func(t *testing.T, in []byte) {
		var o operation
		switch n, err := parseFrame(in, &o); {
		case errors.Is(err, errShort) && (n <= len(in) || n > frameHeader+maxFrame):
			t.Errorf("parseFrame wants %d bytes and has %d", n, len(in))
		case err == nil && !bytes.Equal(appendFrame(nil, &o), in[:n]):
			t.Errorf("%q is encoded as %q", in[:n], appendFrame(nil, &o))
		}
	})
}
