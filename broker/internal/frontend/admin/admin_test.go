package admin

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/broker/internal/base/telemetry"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/text/explain"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// withoutNode returns a server that cannot serve a call, and its log.
func withoutNode(t *testing.T) (*Server, *observer.ObservedLogs) {
	core, logs := observer.New(zapcore.DebugLevel)
	e := env.New(t.Context(), sys.OS{}, env.Config{Logger: zap.New(core)}.WithDefaults(), "")
	s := New(Parts{Env: e, Gate: calls.NewGate(e, nil), Log: logv1.UnimplementedLogServiceServer{}})
	t.Cleanup(s.grpc.Stop)
	return s, logs
}

// All contexts of a connection end with it, also those of refused calls with a deadline far away.
func TestConnEnds(t *testing.T) {
	var h stats.Handler = cancelOnClose{telemetry.ServerHandler()}
	ctx := h.TagConn(t.Context(), &stats.ConnTagInfo{})
	call, cancel := context.WithTimeout(h.TagRPC(ctx, &stats.RPCTagInfo{}), time.Hour)
	defer cancel()
	h.HandleConn(ctx, &stats.ConnBegin{})
	if call.Err() != nil {
		t.Fatal("a call's context has ended before its connection")
	}
	h.HandleConn(ctx, &stats.ConnEnd{})
	if call.Err() == nil {
		t.Error("a call's context outlives its connection")
	}
}

// Every method has an action, and every action is for an existing method.
func TestEachMethodAsksForLeave(t *testing.T) {
	s, _ := withoutNode(t)
	var there []string
	for service, info := range s.grpc.GetServiceInfo() {
		for _, m := range info.Methods {
			method := "/" + service + "/" + m.Name
			there = append(there, method)
			if actions[method] == "" {
				t.Errorf("%s needs no permission: give it an action in access.go", method)
			}
		}
	}
	for method := range actions {
		if !slices.Contains(there, method) {
			t.Errorf("%s is not served", method)
		}
	}
	if err := s.authorize(&auth.Identity{}, "/x.Y/Z", nil); !errors.Is(err, auth.ErrDenied) {
		t.Errorf("a method without an action: %v", err)
	}
}

// Internal errors are in the log only. The caller gets a reference by which the log entry is found.
func TestErrors(t *testing.T) {
	s, logs := withoutNode(t)
	err := s.status("/m", nil, errors.New("open /var/lib/secret: no such file"))
	if status.Code(err) != codes.Internal || strings.Contains(err.Error(), "secret") {
		t.Error(err)
	}
	if said := logs.FilterField(zap.String("method", "/m")).All(); len(said) != 1 || !strings.Contains(err.Error(), said[0].ContextMap()["reference"].(string)) {
		t.Errorf("%v: %v", err, logs.All())
	}
	busy := s.status("/m", nil, &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: 70 * time.Millisecond, Value: 12, Message: "full"})
	if st := status.Convert(busy); st.Code() != codes.ResourceExhausted || len(st.Details()) != 3 || st.Details()[2].(*errdetails.RetryInfo).RetryDelay.AsDuration() != 70*time.Millisecond ||
		st.Details()[0].(*errdetails.ErrorInfo).Metadata["limit"] != "12" {
		t.Error(st.Proto())
	}
	for _, id := range []explain.ID{explain.BadRequest, explain.ETagMismatch, explain.RequestIDReused, explain.NotDeleted, explain.NoSettings, explain.BadSettings} {
		if _, ok := explain.Lookup(id); !ok {
			t.Errorf("%s is not explained", id)
		}
	}
}
