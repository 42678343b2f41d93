// Package link has what the Go client shares with the node and the commands, without making it public: the rules for
// network links with a long round trip or little bandwidth, and the options that they pass to the client in a context.
package link

import (
	"context"
	"time"
)

// Far is the shortest round trip for which a sender pipelines and a window grows. Below it, CPU and disk set the pace.
const Far = time.Millisecond

// MaxWindow is the size in bytes up to which a flow control window grows.
const MaxWindow = 16 << 20

// Gauge finds out whether a flow control window limits a transfer. The zero value is ready to use.
type Gauge struct {
	since time.Time
	bytes int64
}

// Begin says that the transfer begins now. Without it, the first window is not measured.
func (g *Gauge) Begin() { *g = Gauge{since: time.Now()} }

// Limits counts bytes that the receiver has processed. It reports whether the window limits the transfer, and so should
// double. That is the case if a whole window took less than three round trips. So a slow receiver or a narrow link
// keeps its window.
func (g *Gauge) Limits(bytes, window int64, roundTrip time.Duration) bool {
	if roundTrip < Far || window >= MaxWindow {
		return false
	}
	g.bytes += bytes
	if g.bytes < window {
		return false
	}
	took := time.Since(g.since)
	*g = Gauge{since: time.Now()}
	return took < 3*roundTrip
}

// Room reports whether there is memory for a window of so many bytes. It must not block.
type Room func(window int64) bool

type roomKey struct{}

// WithRoom returns a context for Subscribe, Consumer and Queue of the Go client. Their window grows as far as room allows.
func WithRoom(ctx context.Context, room Room) context.Context {
	return context.WithValue(ctx, roomKey{}, room)
}

// RoomOf returns the argument of WithRoom, or nil.
func RoomOf(ctx context.Context) Room {
	room, _ := ctx.Value(roomKey{}).(Room)
	return room
}
