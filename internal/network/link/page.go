package link

import (
	"context"
	"time"
)

// FirstPage is how many bytes a copy of records asks for before it knows the speed of the link.
const FirstPage = 1 << 20

const (
	// flightTime is how long the bytes of a copy should be in flight. A failure wastes about that much of the link.
	flightTime = 2 * time.Second
	// mostGrowth is the largest factor by which one fast transfer raises the next, because a narrow link may let a
	// short burst pass.
	mostGrowth = 16
)

// Flight returns how many bytes a copy should have in flight, after a transfer of so many bytes took so long.
func Flight(bytes int, took time.Duration) int {
	return int(min(float64(bytes)*flightTime.Seconds()/max(took, flightTime/mostGrowth).Seconds(), MaxWindow))
}

type pageKey struct{}

// WithPage returns a context in which FetchRuns of the Go client reads about so many bytes, and not only one frame.
func WithPage(ctx context.Context, bytes int) context.Context {
	return context.WithValue(ctx, pageKey{}, uint32(bytes))
}

// PageOf returns the argument of WithPage, or 0.
func PageOf(ctx context.Context) uint32 {
	bytes, _ := ctx.Value(pageKey{}).(uint32)
	return bytes
}
