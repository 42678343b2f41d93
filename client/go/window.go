package client

import (
	"context"

	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/proto/wire"
)

// spareCredit is the part of a connection's credit limit that growing windows leave to later readers.
const spareCredit = 16 * defaultWindow

// roomFor returns the function that permits a reader's window to grow: that of ctx if it has one. Otherwise it returns nil
// (never grow) if the application has fixed the size, or else a function that always permits it.
func roomFor(ctx context.Context, fixed bool) link.Room {
	if room := link.RoomOf(ctx); room != nil || fixed {
		return room
	}
	return func(int64) bool { return true }
}

// widen reserves more bytes of credit for a reader whose window grows to the given size. It reports whether there was room.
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

// widenLocked doubles the session's share of the window, if there is room. If the share was reduced earlier for another
// session, its credit is still reserved, so it needs less new credit.
func (rs *readSession) widenLocked() {
	more := max(0, 2*rs.granted-rs.reserved)
	if rs.cn.widen(more, 2*rs.granted*int64(1+len(rs.s.extra)), rs.s.room) {
		rs.reserved += more
		// The added half of the share goes to the node with the next CREDIT.
		rs.uncredited += rs.granted
		rs.granted *= 2
	}
}

// frameMemory charges the frames that wait for a reader to a memory limit. The zero value has no limit.
type frameMemory struct{ link.Memory }

// frameCost is the approximate overhead of a waiting frame, in bytes.
const frameCost = 512

// take charges a frame with these runs, plus room to decompress its largest batch, and returns the amount.
func (m frameMemory) take(runs []byte) (cost int64, err error) {
	if m.Memory == nil {
		return 0, nil
	}
	raw := uint32(0)
	runsLeft := runs
	for { // stops at bytes that do not decode, which the iteration reports
		run, rest, err := wire.NextRun(runsLeft)
		if err != nil {
			break
		}
		for {
			b, err := wire.ParseBatch(run.Batches)
			if err != nil {
				break
			}
			raw = max(raw, b.DecompressedBytes())
			run.Batches = run.Batches[len(b.Bytes):]
		}
		if len(rest) == 0 {
			break
		}
		runsLeft = rest
	}
	cost = frameCost + int64(len(runs)) + int64(raw)
	return cost, m.Take(cost)
}

func (m frameMemory) release(cost int64) {
	if cost > 0 {
		m.Release(cost)
	}
}
