package telemetry

import (
	"context"

	octrace "go.opencensus.io/trace"
)

// statusTracer wraps the tracer of the OpenCensus bridge, to correct the statuses of spans. The bridge (v1.45.0)
// mistakes the codes of OpenCensus, which are gRPC's, for the three codes of OpenTelemetry: UNKNOWN (2) becomes OK, and
// every higher code is lost.
type statusTracer struct{ octrace.Tracer }

// StartSpan implements octrace.Tracer.
func (t statusTracer) StartSpan(ctx context.Context, name string,
	o ...octrace.StartOption) (context.Context, *octrace.Span) {
	ctx, s := t.Tracer.StartSpan(ctx, name, o...)
	return ctx, withStatus(s)
}

// StartSpanWithRemoteParent implements octrace.Tracer.
func (t statusTracer) StartSpanWithRemoteParent(ctx context.Context, name string, parent octrace.SpanContext,
	o ...octrace.StartOption) (context.Context, *octrace.Span) {
	ctx, s := t.Tracer.StartSpanWithRemoteParent(ctx, name, parent, o...)
	return ctx, withStatus(s)
}

// FromContext implements octrace.Tracer.
func (t statusTracer) FromContext(ctx context.Context) *octrace.Span {
	return withStatus(t.Tracer.FromContext(ctx))
}

// NewContext implements octrace.Tracer.
func (t statusTracer) NewContext(parent context.Context, s *octrace.Span) context.Context {
	if ours, ok := s.Internal().(*statusSpan); ok {
		s = ours.bridged
	}
	return t.Tracer.NewContext(parent, s)
}

func withStatus(s *octrace.Span) *octrace.Span {
	return octrace.NewSpan(&statusSpan{SpanInterface: s.Internal(), bridged: s})
}

// statusSpan wraps a span of the bridge, and translates the status that is set on it.
type statusSpan struct {
	octrace.SpanInterface
	bridged *octrace.Span
}

// statusError is the code that the bridge turns into OpenTelemetry's Error.
const statusError = 1

// SetStatus implements octrace.SpanInterface. The code itself becomes an attribute.
func (s *statusSpan) SetStatus(status octrace.Status) {
	if status.Code == octrace.StatusCodeOK {
		return // a span without a status has no error
	}
	s.AddAttributes(octrace.Int64Attribute("rpc.grpc.status_code", int64(status.Code)))
	status.Code = statusError
	s.SpanInterface.SetStatus(status)
}
