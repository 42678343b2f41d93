package admin

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/frontend/h2flow"
)

// abandoned is a stream whose caller has gone.
type abandoned struct {
	grpc.ServerStream
	ctx context.Context
}

func (a abandoned) Context() context.Context { return a.ctx }
func (a abandoned) RecvMsg(any) error        { return a.ctx.Err() }
func (a abandoned) SendMsg(any) error        { return a.ctx.Err() }

// A work queue counts a failed delivery only if the handler's context says that the worker has gone.
func TestContextEndsBeforeTheStreamFails(t *testing.T) {
	for name, use := range map[string]func(*meteredStream, any) error{"receive": (*meteredStream).RecvMsg, "send": (*meteredStream).SendMsg} {
		synctest.Test(t, func(t *testing.T) {
			gone, leave := context.WithCancel(t.Context())
			leave()
			c, err := h2flow.NewMeter(pausing{}, memory.New(32<<20)).Begin("", nil)
			if err != nil {
				t.Fatal(err)
			}
			late, stop := context.WithTimeout(h2flow.WithCall(t.Context(), c), time.Millisecond)
			defer stop()
			w := &meteredStream{abandoned{ctx: gone}, late}
			if err := use(w, new(emptypb.Empty)); !errors.Is(err, context.Canceled) || w.Context().Err() == nil {
				t.Errorf("%s: got %v, and the context says %v", name, err, w.Context().Err())
			}
		})
	}
}
