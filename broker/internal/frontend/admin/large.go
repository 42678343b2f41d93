package admin

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/frontend/h2flow"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// takesLarge decides about a request above h2flow.OrdinaryBytes before it has arrived. Its stream is not known yet, so
// the highest limit of all streams counts. The status is the one that gRPC has for a message above its own limit.
func (s *Server) takesLarge(ctx context.Context, method string, size int) error {
	limit, advice := h2flow.OrdinaryBytes, ""
	switch {
	case method == adminv1.StreamService_RestoreRecords_FullMethodName:
		limit = h2flow.LargestBytes
	case calls.AboutRecords(method):
		if limit = s.largestRequest(); size > limit && s.node.Confirm(ctx) == nil {
			limit = s.largestRequest()
		}
		advice = ": max_record_bytes of no stream allows such a record; it can be at most 16 MiB"
	}
	if size > limit {
		return status.Errorf(codes.ResourceExhausted, "the request has %d bytes, and the limit is %d%s", size, limit, advice)
	}
	return nil
}

func (s *Server) largestRequest() int {
	largest := wire.MaxBatch
	for _, st := range s.node.State().Living() {
		largest = max(largest, st.RecordLimit.Bytes())
	}
	return largest + h2flow.OrdinaryBytes - wire.MaxBatch
}

// readsRecords reports whether the answer to a request may have a large record, and the request may be served twice.
func readsRecords(request any) bool {
	switch request.(type) {
	case *logv1.ConsumeRequest, *logv1.GetValueRequest:
		return true
	}
	return false
}
