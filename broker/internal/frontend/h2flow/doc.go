// Package h2flow charges the memory of gRPC calls to the budgets of the node, and has their HTTP/2 flow control. gRPC
// has a hook for neither, so a Meter stands between it and the socket.
//
// The server wraps each connection with NewMeter, and calls Meter.Begin in its tap handle. The server must be
// configured with no read buffer, the stream window GRPCWindow, the codec of NewCodec, the decompressor KeepGzip and
// a StatsHandler.
package h2flow

import "github.com/tidewire/tidewire/proto/wire"

// Limits of a call.
const (
	// OrdinaryBytes is the size limit of an ordinary request. It has room for any batch that is not large, or for its
	// record with the subject and headers.
	OrdinaryBytes = wire.MaxFilteredBatch + 64<<10
	// LargestBytes is the size limit of a request that Call.CheckLarge allows: a large batch, also after other batches.
	LargestBytes = wire.MaxLargeBatch + 2*OrdinaryBytes
	// MaxReceive is the size limit that gRPC is given. It is higher, so that the node's own refusal comes first.
	MaxReceive = 64 << 20
	// streamWindow is how many bytes the client of a call may send, at first, before the handler asks for them.
	streamWindow = 256 << 10
	// GRPCWindow is the stream window that gRPC is given. It never limits; see window.
	GRPCWindow = 256 << 20
	// readBuffer is how many bytes the meter reads ahead on one connection. Calls are small.
	readBuffer = 4 << 10
)
