package errorinfo

import (
	"testing"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/proto/wire"
)

func TestDecode(t *testing.T) {
	sent := wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, Value: 7, Message: "the disk is almost full"}
	decode := func(metadata map[string]string) *Status {
		st, err := status.New(codes.ResourceExhausted, sent.Message).WithDetails(
			&errdetails.ErrorInfo{Reason: "OVERLOADED", Metadata: metadata}, new(errdetails.RetryInfo))
		if err != nil {
			t.Fatal(err)
		}
		return Decode(st.Err())
	}
	for _, sent.About = range []wire.About{{}, {Stream: "a", HasPartition: true, Subject: "b", Consumer: "c", Detail: wire.DetailStarting}} {
		if got := decode(Metadata(&sent)); got.Error != sent || !got.Transient() {
			t.Errorf("%#v arrives as %#v", sent, got)
		}
	}
	if got := Decode(nil); *got != (Status{}) {
		t.Errorf("no error: %#v", got)
	}
}
