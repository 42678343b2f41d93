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

// oldMessages are messages of version 0.2, or their beginnings.
var oldMessages = map[string]About{
	`stream "pay": was deleted`:                                                                        {Stream: "pay"},
	`stream "#7": does not exist: ask METADATA again`:                                                  {},
	`stream "pay" partition 0: offset 9 is above the high watermark 5`:                                 {Stream: "pay", HasPartition: true, Detail: DetailBeyondEnd},
	`stream "pay" partition 12: the log begins at offset 5`:                                            {Stream: "pay", Partition: 12, HasPartition: true},
	`no stream captures subject "payroll.new": create one`:                                             {Subject: "payroll.new"},
	`no stream captures work.new, and nobody subscribes to it`:                                         {Subject: "work.new"},
	`Publish: ann may not publish "a.b": it needs the permission`:                                      {Subject: "a.b"},
	`ann may not use the consumer "bill": it needs the permission read on all that the consumer reads`: {Consumer: "bill"},
	`To use the group bill, a client must be allowed to read`:                                          {Consumer: "bill"},
	`Tidewire's own clients use the consumer a.b. Choose another`:                                      {Consumer: "a.b"},
	`Another member has joined the group with the same`:                                                {},
	`Stream pay keeps the newest record of each key`:                                                   {Stream: "pay"},
	`STREAM.PURGE pay: stream purge not permitted`:                                                     {Stream: "pay"},
	`Publish to stream pay: maximum bytes exceeded`:                                                    {Stream: "pay", Detail: DetailStreamFull},
	`Publish to stream pay: maximum messages per subject exceeded`:                                     {Stream: "pay"},
	`Pull from consumer c of stream S: consumer not found`:                                             {Stream: "S", Consumer: "S.c", Detail: DetailNoConsumer},
	`Pull from consumer S.c: 409 Exceeded MaxWaiting.`:                                                 {Stream: "S", Consumer: "S.c"},
	`this node has no data yet: it waits to join`:                                                      {Detail: DetailStarting},
	`the disk is almost full: 5 bytes are free`:                                                        {Detail: DetailDiskFull},
	`the disk may be almost full: 5 bytes were free`:                                                   {},
	`this record would expire before it is due: its delay is 1h`:                                       {Detail: DetailNeverDue},
	`the token ABCD expired on 2026-01-02`:                                                             {Detail: DetailTokenExpired},
	`this node has no certificates, so it has none to revoke`:                                          {Detail: DetailNoCertificates},
	`TERM`: {Detail: DetailTerminated},
}

func TestOldMessagesFillTheFields(t *testing.T) {
	var got Error
	for message, want := range oldMessages {
		frame := (&Error{Code: CodeDenied, Message: message}).AppendTo(nil, 1)
		if err := got.Decode(frame[HeaderBytes:]); err != nil || got.About != want {
			t.Errorf("%s: got %+v, %v; want %+v", message, got.About, err, want)
		}
	}
}

func FuzzErrorAbout(f *testing.F) {
	for message, about := range oldMessages {
		e := Error{Code: CodeDenied, Message: message, About: about}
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
