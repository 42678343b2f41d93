package h2flow

import (
	"google.golang.org/grpc/encoding"
	_ "google.golang.org/grpc/encoding/proto" // registers the codec
	"google.golang.org/grpc/mem"
)

// A request that does not decode is the caller's mistake. gRPC would answer it as INTERNAL, as if the node had failed,
// and no interceptor would get the chance to change that code. So codec takes the requests of our services as bytes,
// and Call.Receive decodes them.

// Body is a request that is not decoded.
type Body []byte

// codec is gRPC's protobuf codec, except that it unmarshals into a Body without decoding.
type codec struct{ encoding.CodecV2 }

// NewCodec returns the codec for the server.
func NewCodec() encoding.CodecV2 { return codec{encoding.GetCodecV2("proto")} }

// Unmarshal implements encoding.CodecV2.
func (c codec) Unmarshal(data mem.BufferSlice, v any) error {
	if b, ok := v.(*Body); ok {
		*b = data.Materialize()
		return nil
	}
	return c.CodecV2.Unmarshal(data, v)
}
