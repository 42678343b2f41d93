package records

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

var (
	someInputs = inputCodecOf([16]byte{1})
	someInput  = client.Input{
		Source: wire.Source{Consumer: "workers", Stream: 5, Partition: 2, Generation: 300},
		Offset: 41,
		Stored: 1767225600000,
	}
)

// Workers hold inputs while their nodes are upgraded, so the bytes must stay.
func TestInputBytes(t *testing.T) {
	const want = "01" + "05" + "02" + "ac02" + "29" + "80d0eab6b733" + "776f726b657273" + "d1a591e1"
	b := someInputs.encode(someInput)
	if got, ok := someInputs.decode(b); hex.EncodeToString(b) != want || !ok || got != someInput {
		t.Errorf("%x decodes to %+v, %t", b, got, ok)
	}
}

// A changed input would name another record, whose result the partition would then take for a duplicate.
func TestChangedInputIsRefused(t *testing.T) {
	good := someInputs.encode(someInput)
	for bit := range 8 * len(good) {
		bad := bytes.Clone(good)
		bad[bit/8] ^= 1 << (bit % 8)
		_, flipped := someInputs.decode(bad)
		_, cut := someInputs.decode(good[:bit/8])
		if flipped || cut {
			t.Errorf("bit %d: accepted flipped %t, and cut there %t", bit, flipped, cut)
		}
	}
	if _, ok := inputCodecOf([16]byte{2}).decode(good); ok {
		t.Error("another cluster accepts the input")
	}
}

// Callers share a connection, which a malformed PUBLISH would end. So any accepted input must give a valid source.
func FuzzInput(f *testing.F) {
	good := someInputs.encode(someInput)
	f.Add(good[:len(good)-inputCRCBytes])
	f.Add([]byte("\x01\x05\x02\x01\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\x00a")) // an offset of 64 bits
	f.Add([]byte("\x01\x05\x02\x01\x00\x00a b"))
	f.Add([]byte("\x01\x05\x80"))
	f.Fuzz(func(t *testing.T, b []byte) {
		in, ok := someInputs.decode(binary.LittleEndian.AppendUint32(bytes.Clone(b), someInputs.sum(b)))
		if !ok {
			return
		}
		if again, _ := someInputs.decode(someInputs.encode(in)); again != in {
			t.Fatalf("%+v comes back as %+v", in, again)
		}
		if o := in.Result(0, client.Message{}).Origin; o != nil && (o.Source.Check() != nil || o.Sequence > wire.MaxSequence) {
			t.Fatalf("%x gives the origin %+v", b, o)
		}
	})
}
