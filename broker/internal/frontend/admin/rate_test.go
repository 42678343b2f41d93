package admin

import (
	"math"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/tap"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/frontend/h2flow"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// pausing is a connection that has the node stand still while it admits a call.
type pausing struct{ net.Conn }

func (pausing) RemoteAddr() net.Addr { return &net.TCPAddr{} }
func (pausing) LocalAddr() net.Addr  { return &net.TCPAddr{} }

func (pausing) AdminElsewhere() string {
	<-time.After(2 * calls.MaxWait)
	return ""
}

func TestPauseIsNoOverload(t *testing.T) {
	s, _ := withoutNode(t)
	synctest.Test(t, func(t *testing.T) {
		from := &peer.Peer{Addr: &net.TCPAddr{}, AuthInfo: &caller{conn: &calls.Conn{Conn: pausing{}}, meter: h2flow.NewMeter(pausing{}, memory.New(math.MaxInt64))}}
		if _, err := s.admit(peer.NewContext(t.Context(), from), &tap.Info{FullMethodName: adminv1.NodeService_GetNode_FullMethodName}); err != nil {
			t.Errorf("the first call is refused: %v", err)
		}
	})
}
