package client

import (
	"context"

	"github.com/tidewire/tidewire/internal/link"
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

// widen reserves the credit to double a reader's share of its window, and reports whether there was room. The reader
// has so many shares.
func (cn *conn) widen(share int64, shares int, room link.Room) bool {
	cn.mu.Lock()
	defer cn.mu.Unlock()
	window := 2 * share * int64(shares)
	if room == nil || window > link.MaxWindow || uint64(cn.credit+share+spareCredit) > cn.welcome.CreditLimit || !room(window) {
		return false
	}
	cn.credit += share
	return true
}
