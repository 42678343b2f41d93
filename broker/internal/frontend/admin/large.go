package admin

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/frontend/h2flow"
	"github.com/tidewire/tidewire/internal/auth"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// checkLargeRequest accepts or refuses a request above h2flow.OrdinaryBytes before its body has arrived. Its stream is
// not known yet, so the highest limit of all streams that the caller may see applies. A refusal has the status that
// gRPC uses for a message above its own limit.
func (s *Server) checkLargeRequest(ctx context.Context, method string, size int) error {
	id, err := s.gate.Identify(ctx, s.gateCall(ctx, method, nil))
	if err != nil {
		return err
	}
	limit := s.largestRequest(id, method)
	advice := ""
	if size > limit && s.engine.ConfirmCatalog(ctx) == nil {
		limit = s.largestRequest(id, method)
	}
	if calls.AboutRecords(method) {
		advice = ": send fewer records in one request. A single one needs a higher max_record_bytes, at most 16 MiB, on a stream that you may use"
	}
	if size > limit {
		return status.Errorf(codes.ResourceExhausted,
			"the request has %d bytes, and the limit is %d%s", size, limit, advice)
	}
	return nil
}

// largestRequest returns the size in bytes of the largest request that a client may send to a method.
func (s *Server) largestRequest(id *auth.Identity, method string) int {
	largest := h2flow.OrdinaryBytes
	sees := s.guard.Sees(id)
	for _, st := range s.state().Living() {
		var size int
		switch {
		case method == adminv1.StreamService_RestoreRecords_FullMethodName, // a copy may have any size
			method == adminv1.MirrorService_MirrorConsumers_FullMethodName && st.Mirror != nil:
			size = h2flow.LargestBytes
		case calls.AboutRecords(method):
			size = st.RecordLimit.Bytes() + h2flow.OrdinaryBytes - wire.MaxBatch
		}
		if size > largest && sees(st) {
			largest = size
		}
	}
	return largest
}

// readsRecords reports whether the answer to a request may have a large record, and the request may be served twice.
func readsRecords(request any) bool {
	switch request.(type) {
	case *logv1.ConsumeRequest, *logv1.GetValueRequest:
		return true
	}
	return false
}
