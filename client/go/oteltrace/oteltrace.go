// Package oteltrace carries the traces of OpenTelemetry from publishers to readers, in the headers traceparent and
// tracestate of the W3C Trace Context.
//
//	c, err := client.Connect(ctx, "127.0.0.1:7420", oteltrace.Propagate())
//	ack, err := c.Publish(ctx, m) // the record names the span of ctx
//
//	ctx, span := tracer.Start(oteltrace.Context(ctx, rec), "process") // a child of that span
//
// The package starts no spans, and does not use the global propagator. Only applications that import it depend on
// OpenTelemetry.
package oteltrace

import (
	"context"
	"strings"

	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	client "github.com/tidewire/tidewire/client/go"
)

const (
	parentHeader = "traceparent"
	stateHeader  = "tracestate"
)

// Propagate makes a client write the span of the context of each publish into the record. That replaces a trace that
// the message already has. If the context has no span, the message stays as it is. Propagate is a
// client.WithContextHeaders.
func Propagate() client.Option { return client.WithContextHeaders(headers) }

func headers(ctx context.Context) []client.Header {
	if !trace.SpanContextFromContext(ctx).IsValid() {
		return nil
	}
	t := propagation.MapCarrier{}
	propagation.TraceContext{}.Inject(ctx, t)
	// An empty state removes that of another trace from the message.
	return []client.Header{
		{Name: parentHeader, Value: []byte(t[parentHeader])},
		{Name: stateHeader, Value: []byte(t[stateHeader])},
	}
}

// Context returns ctx with the span that published the record, as a remote parent. The result does not refer to the
// memory of the record.
//
// The names of the headers may be in upper or lower case. Of several headers traceparent, the first counts. If it is
// missing or malformed, Context returns ctx. A malformed tracestate is left out.
func Context(ctx context.Context, rec client.Record) context.Context {
	var parent string
	var states []string
	for name, value := range rec.Headers() {
		switch {
		case parent == "" && strings.EqualFold(name, parentHeader):
			parent = string(value)
		case strings.EqualFold(name, stateHeader):
			states = append(states, string(value))
		}
	}
	state := strings.Join(states, ",") // as in HTTP, several headers are one list
	return propagation.TraceContext{}.Extract(ctx, propagation.MapCarrier{parentHeader: parent, stateHeader: state})
}
