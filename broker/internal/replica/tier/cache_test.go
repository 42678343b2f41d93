package tier

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"

	"github.com/tidewire/tidewire/internal/backup/objects"
)

// hanging is a store whose reads ignore their context, as those of a file system do.
type hanging struct {
	objects.Store
	until chan struct{}
}

func (h hanging) Get(context.Context, string, int64, int64) (io.ReadCloser, error) {
	<-h.until
	return nil, io.ErrUnexpectedEOF
}

// A reader gets an error from a store that hangs, so the node can report it. The cache closes meanwhile.
func TestStoreHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := hanging{until: make(chan struct{})}
		defer close(store.until)
		ctx, stop := context.WithCancel(t.Context())
		c := NewCache(ctx, store)
		for range 2 * getsAtOnce {
			if _, err := c.Open("object", 1000); !errors.Is(err, context.DeadlineExceeded) {
				t.Fatal(err)
			}
		}
		stop()
		c.Close()
	})
}
