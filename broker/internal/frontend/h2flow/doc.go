// Package h2flow charges the memory of gRPC calls to the budgets of the node, and has their HTTP/2 flow control. gRPC
// has a hook for neither, so a Meter stands between it and the socket.
//
// The server wraps each connection with NewMeter, and calls Meter.Begin in its tap handle. It must have no read buffer,
// the stream window GRPCWindow, the codec of NewCodec and the stats handler Sizes.
package h2flow

import "github.com/tidewire/tidewire/proto/wire"

// Limits of a call.
const (
	MaxReceive   = wire.MaxFilteredBatch + 64<<10 // bytes of one message to the node: the largest batch, or record with its subject and headers
	streamWindow = 256 << 10                      // bytes that the client of a call may send before the handler wants them, at first
	GRPCWindow   = 256 << 20                      // what gRPC takes that to be; see window
	readBuffer   = 4 << 10                        // bytes read ahead of one connection: calls are small
)
