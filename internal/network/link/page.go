package link

import (
	"context"
	"time"
)

// A backup, a restore or a mirror copies records in pages. It sizes each page by the speed of the previous one, so that
// a long link stays full, and a failure on a narrow link wastes little.

// FirstPage is how many bytes a copy asks for before it knows the speed of the link.
const FirstPage = 1 << 20

const (
	// flightTime is how long the bytes of a copy should be in flight. A failure wastes about that much of the link.
	flightTime = 2 * time.Second
	// mostGrowth is the largest factor by which one fast transfer raises the next, because a narrow link may let a
	// short burst pass.
	mostGrowth = 16
)

// Flight returns how many bytes a copy should have in flight, from the size and the duration of its last transfer.
func Flight(bytes int, took time.Duration) int {
	took = max(took, flightTime/mostGrowth)
	return int(min(float64(bytes)*flightTime.Seconds()/took.Seconds(), MaxWindow))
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
