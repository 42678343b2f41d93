// Package telemetry defines all that a node measures: metrics, which Prometheus collects, and traces,
// which are sent as OTLP.
//
// # Metrics
//
// The catalogue (catalogue.go) has every metric of Tidewire, and docs/reference/metrics.md is made from
// it. Names begin with tidewire_, and units are base units. Every label has a bounded number of values:
// a stream has a label of its own only while there is room (Config.Streams), and no label is ever a
// subject, a producer or the address of a client.
//
// For each batch, the event loop adds to its own counters (Loop) with atomic additions. No other loop
// writes to them. They are summed when metrics are collected. Latencies are observed once for each Raft
// entry, however many batches it holds, after the batches have been answered.
//
// # Traces
//
// Spans are made with go.opencensus.io: one for each call of the admin API (ServerHandler), and one for
// each publish and fetch of a sample (Tracer), but never for a record. The OpenTelemetry bridge carries
// them to OTLP. The stages of a publish are known only when it is answered, and OpenCensus cannot make a
// span for a time that has passed. So these child spans are made with OpenTelemetry's own API.
package telemetry
