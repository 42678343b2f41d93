package admin

import (
	"math"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"golang.org/x/time/rate"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/base/telemetry"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/frontend/h2flow"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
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
	s := newServer(&broken{}, zap.NewNop(), telemetry.New(telemetry.Config{}))
	defer s.grpc.Stop()
	synctest.Test(t, func(t *testing.T) {
		from := &peer.Peer{Addr: &net.TCPAddr{}, AuthInfo: &caller{conn: &calls.Conn{Conn: pausing{}}, meter: h2flow.NewMeter(pausing{}, memory.New(math.MaxInt64))}}
		if _, err := s.admit(peer.NewContext(t.Context(), from), &tap.Info{FullMethodName: adminv1.NodeService_GetNode_FullMethodName}); err != nil {
			t.Errorf("the first call is refused: %v", err)
		}
	})
}

func TestLogServiceNamesItsRate(t *testing.T) {
	conn, _ := serve(t, &broken{}, telemetry.New(telemetry.Config{}), func(s *Server) { s.gate.Records = rate.NewLimiter(0, 0) })
	_, err := logv1.NewLogServiceClient(conn).Consume(t.Context(), &logv1.ConsumeRequest{})
	if status.Code(err) != codes.ResourceExhausted || !strings.Contains(err.Error(), "more than 10000 calls a second") {
		t.Errorf("got %v, want a refusal that names 10000 calls", err)
	}
}

func TestRestoreRecordsLeavesTheRateToOperators(t *testing.T) {
	conn, _ := serve(t, &broken{}, telemetry.New(telemetry.Config{}), func(s *Server) { s.gate.Records = rate.NewLimiter(0, 0) })
	_, err := adminv1.NewStreamServiceClient(conn).RestoreRecords(t.Context(), &adminv1.RestoreRecordsRequest{})
	if !strings.Contains(err.Error(), "more than 10000 calls a second") {
		t.Errorf("got %v, want a refusal that names the rate for records", err)
	}
}
