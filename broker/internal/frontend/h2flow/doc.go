// Package h2flow charges the memory of gRPC calls to the budgets of the node, and has their HTTP/2 flow control. gRPC
// has a hook for neither, so a Meter stands between it and the socket.
//
// The server wraps each connection with NewMeter, and calls Meter.Begin in its tap handle. It must have no read buffer,
// the stream window GRPCWindow, the codec of NewCodec, the decompressor KeepGzip and the stats handler Sizes.
package h2flow

import "github.com/tidewire/tidewire/proto/wire"

// Limits of a call.
const (
	OrdinaryBytes = wire.MaxFilteredBatch + 64<<10       // of a request: any batch that is not large, or its record with the subject and headers
	LargestBytes  = wire.MaxLargeBatch + 2*OrdinaryBytes // of a request that Call.TakesLarge allows: a large batch, also after others
	MaxReceive    = 64 << 20                             // what gRPC takes that to be, so that the refusal is ours
	streamWindow  = 256 << 10                            // bytes that the client of a call may send before the handler wants them, at first
	GRPCWindow    = 256 << 20                            // what gRPC takes that to be; see window
	readBuffer    = 4 << 10                              // bytes read ahead of one connection: calls are small
)
