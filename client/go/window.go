package client

import (
	"context"

	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/proto/wire"
)

// spareCredit is the part of a connection's credit limit that growing windows leave to later readers.
const spareCredit = 16 * defaultWindow

// roomFor returns what decides whether a window grows. It returns nil if the application has set the size.
func roomFor(ctx context.Context, fixed bool) link.Room {
	if room := link.RoomOf(ctx); room != nil || fixed {
		return room
	}
	return func(int64) bool { return true }
}

// widen reserves more credit for a reader whose window grows to a size, and reports whether there was room.
func (cn *conn) widen(more, window int64, room link.Room) bool {
	cn.mu.Lock()
	defer cn.mu.Unlock()
	fits := window <= link.MaxWindow && uint64(cn.credit+more+spareCredit) <= cn.welcome.CreditLimit
	if room == nil || !fits || !room(window) {
		return false
	}
	cn.credit += more
	return true
}

// widenLocked doubles the session's share of the window, if there is room. A share that was cut has kept its reservation.
func (b *readSession) widenLocked() {
	more := max(0, 2*b.granted-b.reserved)
	if b.cn.widen(more, 2*b.granted*int64(1+len(b.s.extra)), b.s.room) {
		b.reserved += more
		b.uncredited += b.granted
		b.granted *= 2
	}
}

// held counts the frames of a reader. The zero value has no limit.
type held struct{ link.Memory }

// frameCost is about what a frame that waits needs besides its bytes.
const frameCost = 512

// take counts a frame with these runs, including its largest batch after decompression.
func (h held) take(runs []byte) (cost int64, err error) {
	if h.Memory == nil {
		return 0, nil
	}
	raw := uint32(0)
	for run, rest, err := wire.NextRun(runs); err == nil; run, rest, err = wire.NextRun(rest) {
		for b, err := wire.ParseBatch(run.Batches); err == nil; b, err = wire.ParseBatch(run.Batches) {
			raw = max(raw, b.DecompressedBytes())
			run.Batches = run.Batches[len(b.Bytes):]
		}
		if len(rest) == 0 {
			break
		}
	}
	cost = frameCost + int64(len(runs)) + int64(raw)
	return cost, h.Take(cost)
}

func (h held) release(cost int64) {
	if cost > 0 {
		h.Release(cost)
	}
}
