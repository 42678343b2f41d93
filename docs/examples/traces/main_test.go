package main

import (
	"testing"

	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/tidewire/tidewire/broker/brokertest"
)

// The program runs twice, as a reader of the guide may do.
func TestRun(t *testing.T) {
	address := brokertest.Start(t).Address()
	for range 2 {
		spans := tracetest.NewSpanRecorder()
		if err := run(t.Context(), address, sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans)).Tracer("test")); err != nil {
			t.Fatal(err)
		}
		got := spans.Ended()
		if len(got) != 2 || !got[1].Parent().Equal(got[0].SpanContext().WithRemote(true)) {
			t.Errorf("the second span is not the child of the first: %v", tracetest.SpanStubsFromReadOnlySpans(got))
		}
	}
}
