package wire

import (
	"bytes"
	"testing"
)

// Each version of FETCH accepts only one encoding of a body.
func FuzzFetch(f *testing.F) {
	for _, frame := range seedFrames(f) {
		if frame.Op == OpFetch {
			f.Add(frame.Version, frame.Body)
		}
	}
	f.Fuzz(func(t *testing.T, version uint8, body []byte) {
		var q Fetch
		if version > 5 || q.DecodeVersion(body, version) != nil {
			return
		}
		again, _, err := Decode(q.AppendTo(nil, 1), MaxFrameLimit)
		if err != nil || again.Version != version || !bytes.Equal(again.Body, body) {
			t.Fatalf("version %d of %x is encoded as version %d of %x, %v", version, body, again.Version, again.Body, err)
		}
	})
}
