package wire

import (
	"bytes"
	"encoding/json"
	"testing"
)

func TestAboutNeedsItsFeature(t *testing.T) {
	plain := Error{Code: CodeDenied, Message: `ann may not see the stream "a"`}
	for _, about := range []About{{}, {Stream: "b", Partition: 4095, HasPartition: true, Detail: "LATER"}} {
		var got, hopped Error
		sent := plain
		sent.About = about
		if err := got.Decode(sent.AppendFor(nil, 1, FeatureAbout)[HeaderBytes:]); err != nil || got.About != about {
			t.Errorf("%+v arrives as %+v, %v", about, got.About, err)
		}
		if want := plain.AppendTo(nil, 1); !bytes.Equal(got.AppendFor(nil, 1, ^FeatureAbout), want) || !bytes.Equal(sent.AppendTo(nil, 1), want) {
			t.Errorf("a client without the feature gets %+v", about)
		}
		if err := got.Decode(plain.AppendTo(nil, 1)[HeaderBytes:]); err != nil || got != plain {
			t.Errorf("a frame without the fields arrives as %#v, %v", got, err)
		}
		if text, _ := json.Marshal(sent); json.Unmarshal(text, &hopped) != nil || hopped != sent {
			t.Errorf("another node gets %s as %+v", text, hopped)
		}
		buffer := make([]byte, 0, 256)
		if n := testing.AllocsPerRun(10, func() { sent.AppendFor(buffer, 1, FeatureAbout) }); n > 0 {
			t.Errorf("%v allocations", n)
		}
	}
}

func TestTransient(t *testing.T) {
	for e, want := range map[Error]bool{
		{Code: CodeOverloaded, Bits: ErrorRetriable, Detail: DetailStarting}: true,
		{Code: CodeOverloaded, Bits: ErrorRetriable, Detail: DetailDiskFull}: false,
		{Code: CodeLimit, Bits: ErrorRetriable}:                              false,
		{Code: CodeNotLeader, Bits: ErrorRetriable}:                          true,
		{Code: CodeUnknownOutcome, Bits: ErrorRetriable}:                     false,
		{Code: CodeDenied}: false,
	} {
		if e.Transient() != want {
			t.Errorf("%+v: want %t", e, want)
		}
	}
}

func FuzzErrorAbout(f *testing.F) {
	for _, about := range []About{
		{},
		{Stream: "pay", Partition: 12, HasPartition: true, Detail: DetailBeyondEnd},
		{Subject: "a.b", Consumer: "bill"},
	} {
		e := Error{Code: CodeDenied, Message: "refused", About: about}
		f.Add(e.AppendFor(nil, 1, 0)[HeaderBytes:])
		f.Add(e.AppendFor(nil, 1, FeatureAbout)[HeaderBytes:])
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		var e Error
		if e.Decode(body) != nil {
			return
		}
		if again := e.AppendTo(nil, 1)[HeaderBytes:]; !bytes.Equal(again, body) {
			t.Fatalf("%x encodes again to %x", body, again)
		}
		if err := e.Decode(e.AppendFor(nil, 1, FeatureAbout)[HeaderBytes:]); err != nil {
			t.Fatalf("%x cannot be passed on: %v", body, err)
		}
	})
}
