package link

import "context"

// Memory limits the frames that wait for one reader of a Go client inside a node. Its methods are safe for concurrent use.
type Memory interface {
	// Take counts a frame that has arrived, and does not block. After an error, the client drops the frame. A consumer
	// or queue ends with the error. A subscription pauses, calls Await when it holds nothing, and continues.
	Take(bytes int64) error
	Release(bytes int64)
	// Await waits until the next Take will succeed. An error ends the subscription.
	Await(bytes int64) error
}

type memoryKey struct{}

// WithMemory returns a context for Subscribe, Consumer and Queue of the Go client.
func WithMemory(ctx context.Context, m Memory) context.Context {
	return context.WithValue(ctx, memoryKey{}, m)
}

// MemoryOf returns the argument of WithMemory, or nil.
func MemoryOf(ctx context.Context) Memory {
	m, _ := ctx.Value(memoryKey{}).(Memory)
	return m
}

type pagesKey struct{}

// WithPages returns a context for KV.History of the Go client. take gets the bytes of the values of each page that has
// arrived. Its error ends the call.
func WithPages(ctx context.Context, take func(bytes int64) error) context.Context {
	return context.WithValue(ctx, pagesKey{}, take)
}

// TakePage calls the argument of WithPages, if there is one.
func TakePage(ctx context.Context, bytes int64) error {
	if take, ok := ctx.Value(pagesKey{}).(func(int64) error); ok {
		return take(bytes)
	}
	return nil
}
