package outbox

import (
	"io"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/large"
)

// largeMessage is a large message that waits to be written. The box does not copy it. Its Hold counts its memory, so it
// is not part of the node's unsent bytes.
type largeMessage struct {
	at    int // its position in the box's copied bytes
	parts [][]byte
	hold  *large.Hold
	since time.Time
}

// AddLarge has put append the beginning of a message, and adds the other parts without a copy. The box uses hold until
// they are written. It returns false if the connection has ended.
func (b *Box) AddLarge(hold *large.Hold, put func([]byte) []byte, parts ...[]byte) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.addLocked(nil, put) {
		return false
	}
	b.large = append(b.large, largeMessage{at: len(b.bytes), parts: parts, hold: hold.Share(), since: time.Now()})
	for _, part := range parts {
		b.largeBytes += len(part)
	}
	return true
}

// Blocks reports whether the client keeps others from the memory for large messages: one write has taken longer than
// stall, or several messages have waited for longer than lag.
func (b *Box) Blocks(now time.Time, stall, lag time.Duration) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	writeStalls := !b.writeBegan.IsZero() && now.Sub(b.writeBegan) > stall
	queueLags := len(b.large) > 1 && now.Sub(b.large[1].since) > lag
	slow := writeStalls || queueLags
	return slow && slices.ContainsFunc(b.large, func(s largeMessage) bool { return s.hold.Blocks() })
}

// firstLarge returns the place and the size of the first large message. It stays in the box until dropLarge.
func (b *Box) firstLarge() (at, size int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, part := range b.large[0].parts {
		size += len(part)
	}
	return b.large[0].at, size
}

// sendLarge writes the first large message and frees its memory. The caller pauses for the client's quota only afterwards.
// Otherwise a client with a low quota would hold the memory for minutes.
func (b *Box) sendLarge(socket io.Writer) bool {
	b.mu.Lock()
	s := b.large[0]
	b.mu.Unlock()
	for _, part := range s.parts {
		for piece := range slices.Chunk(part, maxWriteBytes) {
			if !b.send(socket, piece) {
				return false
			}
		}
	}
	b.mu.Lock()
	b.large[0].parts = nil
	b.large[0].hold = nil
	b.mu.Unlock()
	s.hold.Release()
	return true
}

// dropLarge releases the first n large messages.
func (b *Box) dropLarge(n int) {
	b.mu.Lock()
	gone := slices.Clone(b.large[:n])
	b.large = slices.Delete(b.large, 0, n)
	b.mu.Unlock()
	for _, s := range gone {
		s.hold.Release()
	}
}
