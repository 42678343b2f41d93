// Traces publishes an order and works on it, in one trace. It needs `tidewire dev`.
package main

import (
	"context"
	"fmt"
	"log"

	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/oteltrace"
)

func main() {
	tracer := sdktrace.NewTracerProvider().Tracer("shop") // add your exporter here
	if err := run(context.Background(), "127.0.0.1:7420", tracer); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, address string, tracer trace.Tracer) error {
	c, err := client.Connect(ctx, address, oteltrace.Propagate())
	if err != nil {
		return err
	}
	defer c.Close()

	// The publisher: the record gets the span of the context.
	ordering, span := tracer.Start(ctx, "order", trace.WithSpanKind(trace.SpanKindProducer))
	_, err = c.Publish(ordering, client.Message{Subject: "coffee.new", Value: []byte("one espresso")})
	span.End()
	if err != nil {
		return err
	}
	fmt.Println("ordered in trace", span.SpanContext().TraceID())

	// The worker, usually in another program: its span is a child of the publisher's.
	orders, err := c.Queue(ctx, "baristas", "coffee.>")
	if err != nil {
		return err
	}
	defer orders.Close()
	for order, err := range orders.All(ctx) {
		if err != nil {
			return err
		}
		_, span := tracer.Start(oteltrace.Context(ctx, order.Record), "brew", trace.WithSpanKind(trace.SpanKindConsumer))
		fmt.Println("brewed in trace ", span.SpanContext().TraceID())
		order.Ack()
		span.End()
		break // a real worker goes on
	}
	return nil
}
