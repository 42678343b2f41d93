package link

import (
	"context"
	"time"
)

// On a narrow link, a fixed timeout would fail every large transfer. So the timeouts here grow with the size of a
// transfer, or restart whenever it makes progress.

// Piece is how many bytes a transfer must move within each timeout. At 4 KiB/s, they take 16 seconds.
const Piece = 64 << 10

// Allow returns how long a transfer of this size may take: one timeout for each Piece.
func Allow(bytes int, timeout time.Duration) time.Duration {
	return timeout * time.Duration(max(1, (bytes+Piece-1)/Piece))
}

// AllowRecord returns how long a record of this size may take: one timeout for each MiB.
func AllowRecord(bytes int, timeout time.Duration) time.Duration {
	const ordinary = 1 << 20
	return max(timeout, timeout*time.Duration((bytes+ordinary-1)/ordinary)) // max guards against 0 and an overflow
}

type progressKey struct{}

// WithStallTimeout returns a context that ends with cause when a request of the Go client, or a node's
// handshake, has made no progress for d.
func WithStallTimeout(ctx context.Context, d time.Duration, cause error) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stalled := time.AfterFunc(d, func() { cancel(cause) })
	return context.WithValue(ctx, progressKey{}, func() { stalled.Reset(d) }), func() {
		stalled.Stop()
		cancel(nil)
	}
}

// ProgressOf returns the function that restarts the timeout of WithStallTimeout, or nil.
func ProgressOf(ctx context.Context) func() {
	progress, _ := ctx.Value(progressKey{}).(func())
	return progress
}
