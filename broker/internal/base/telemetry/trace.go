package telemetry

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	octrace "go.opencensus.io/trace"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/bridge/opencensus"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
	"go.uber.org/zap"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// TraceConfig sets up a Tracer.
type TraceConfig struct {
	// Endpoint is the host:port of an OTLP collector that takes gRPC.
	Endpoint string
	// Insecure connects to it without TLS.
	Insecure bool
	// Ratio is the share of publishes, fetches and calls that is traced, 0 to 1.
	Ratio float64

	Version, Node, Cluster string
	Logger                 *zap.Logger
	Failed                 func() // called after an export has failed
}

const (
	// spanQueue is how many spans may wait to be sent. When the queue is full, new spans are dropped, and nothing waits.
	spanQueue = 4096
	// exportTimeout is how long one export may take.
	exportTimeout = 5 * time.Second
	// complainEvery is how often the log may say that the collector cannot be reached.
	complainEvery = time.Minute
)

// Tracer makes the spans of publishes and fetches, and exports them and those of the admin API. A nil Tracer traces
// nothing, and costs only a comparison.
type Tracer struct {
	ratio    float64
	provider *sdktrace.TracerProvider
	stages   trace.Tracer   // makes the child spans of a publish
	bridge   octrace.Tracer // makes all other spans, through OpenCensus
	before   octrace.Tracer // the default tracer of OpenCensus, which Stop restores
}

// The names of our own spans. Sample decides about them before they are made.
const (
	spanPublish = "tidewire.publish"
	spanFetch   = "tidewire.fetch"
)

// NewTracer begins to export spans. OpenCensus has one tracer for the process; NewTracer replaces it until Stop. It
// does not wait for the collector.
func NewTracer(cfg TraceConfig) (*Tracer, error) {
	// The exporter takes its settings from OTEL_EXPORTER_OTLP_* first. Whether it uses TLS is said here, either way. An
	// https URL is the only option that switches TLS on and keeps the certificates of the environment; the endpoint
	// then replaces its host.
	opts := []otlptracegrpc.Option{
		otlptracegrpc.WithEndpointURL("https://localhost"),
		otlptracegrpc.WithEndpoint(cfg.Endpoint),
		otlptracegrpc.WithTimeout(exportTimeout),
		otlptracegrpc.WithRetry(otlptracegrpc.RetryConfig{Enabled: false}), // the spans of an outage are not worth keeping
	}
	if cfg.Insecure {
		opts = append(opts, otlptracegrpc.WithTLSCredentials(insecure.NewCredentials()))
	}
	exporter, err := otlptracegrpc.New(context.Background(), opts...)
	if err != nil {
		return nil, fmt.Errorf("trace exporter for %s: %w", cfg.Endpoint, err)
	}
	t := &Tracer{ratio: cfg.Ratio}
	t.provider = sdktrace.NewTracerProvider(
		sdktrace.WithSampler(sampler{sdktrace.ParentBased(sdktrace.TraceIDRatioBased(cfg.Ratio))}),
		sdktrace.WithResource(resource.NewSchemaless(
			attribute.String("service.name", "tidewire"), attribute.String("service.version", cfg.Version),
			attribute.String("service.instance.id", cfg.Node), attribute.String("tidewire.cluster", cfg.Cluster))),
		sdktrace.WithBatcher(&quietExporter{SpanExporter: exporter, cfg: cfg},
			sdktrace.WithMaxQueueSize(spanQueue), sdktrace.WithBatchTimeout(time.Second),
			sdktrace.WithExportTimeout(exportTimeout)))
	t.stages = t.provider.Tracer("github.com/tidewire/tidewire/broker")
	t.before = octrace.DefaultTracer
	opencensus.InstallTraceBridge(opencensus.WithTracerProvider(t.provider))
	t.bridge = statusTracer{octrace.DefaultTracer}
	octrace.DefaultTracer = t.bridge
	return t, nil
}

// Stop sends the remaining spans, until ctx ends.
func (t *Tracer) Stop(ctx context.Context) error {
	if t == nil {
		return nil
	}
	if octrace.DefaultTracer == t.bridge {
		octrace.DefaultTracer = t.before
	}
	return t.provider.Shutdown(ctx)
}

// Sample decides whether the next publish or fetch is traced.
func (t *Tracer) Sample() bool { return t != nil && (t.ratio >= 1 || rand.Float64() < t.ratio) }

// sampler records all spans of publishes and fetches, because Sample has already chosen them. rest decides about the
// others.
type sampler struct{ rest sdktrace.Sampler }

func (s sampler) ShouldSample(p sdktrace.SamplingParameters) sdktrace.SamplingResult {
	if p.Name == spanPublish || p.Name == spanFetch {
		return sdktrace.SamplingResult{
			Decision:   sdktrace.RecordAndSample,
			Tracestate: trace.SpanContextFromContext(p.ParentContext).TraceState(),
		}
	}
	return s.rest.ShouldSample(p)
}

func (s sampler) Description() string { return "tidewire{" + s.rest.Description() + "}" }

// Span is one publish or fetch that is traced. A nil Span is one that is not traced.
type Span struct {
	// Raft fills in Times for a publish (raft.Pending).
	Times raft.EntryTimes

	tracer *Tracer
	span   *octrace.Span
	began  time.Time
}

// Publish begins the span of a batch that has arrived.
func (t *Tracer) Publish(stream string, partition, records uint32, bytes int) *Span {
	s := t.begin(spanPublish, stream, partition)
	s.span.AddAttributes(octrace.Int64Attribute("tidewire.records", int64(records)),
		octrace.Int64Attribute("tidewire.bytes", int64(bytes)))
	return s
}

// Fetch begins the span of a FETCH that has arrived.
func (t *Tracer) Fetch(stream string, partition uint32) *Span {
	return t.begin(spanFetch, stream, partition)
}

func (t *Tracer) begin(name, stream string, partition uint32) *Span {
	s := &Span{tracer: t, began: time.Now()}
	_, s.span = t.bridge.StartSpan(context.Background(), name, octrace.WithSpanKind(octrace.SpanKindServer))
	s.span.AddAttributes(octrace.StringAttribute("tidewire.stream", stream),
		octrace.Int64Attribute("tidewire.partition", int64(partition)))
	return s
}

// Published ends the span of a publish that is being answered, and adds its stages: queue, fsync, commit, ack.
func (s *Span) Published(code wire.Code, offset uint64) {
	if s == nil {
		return
	}
	now := time.Now()
	if t := s.Times; !t.Committed.IsZero() {
		s.stage("tidewire.queue", s.began, t.Proposed)
		if !t.Stored.IsZero() {
			s.stage("tidewire.fsync", t.Storing, t.Stored)
			s.stage("tidewire.commit", t.Stored, t.Committed)
		}
		s.stage("tidewire.ack", t.Committed, now)
	}
	if code == 0 {
		s.span.AddAttributes(octrace.Int64Attribute("tidewire.offset", int64(offset)))
	}
	s.end(code)
}

// Fetched ends the span of a fetch that was answered.
func (s *Span) Fetched(code wire.Code, bytes int) {
	if s == nil {
		return
	}
	s.span.AddAttributes(octrace.Int64Attribute("tidewire.bytes", int64(bytes)))
	s.end(code)
}

func (s *Span) end(code wire.Code) {
	if code != 0 {
		s.span.SetStatus(octrace.Status{Code: octrace.StatusCodeUnknown, Message: code.String()})
	}
	s.span.End()
}

// stage adds a child span for a time that has passed.
func (s *Span) stage(name string, from, to time.Time) {
	parent := trace.ContextWithSpanContext(context.Background(), opencensus.OCSpanContextToOTel(s.span.SpanContext()))
	_, child := s.tracer.stages.Start(parent, name, trace.WithTimestamp(from))
	child.End(trace.WithTimestamp(to))
}

// quietExporter counts exports that fail, and logs them once in complainEvery at most.
type quietExporter struct {
	sdktrace.SpanExporter
	cfg        TraceConfig
	lastLogged atomic.Int64 // Unix nanoseconds
}

func (e *quietExporter) ExportSpans(ctx context.Context, spans []sdktrace.ReadOnlySpan) error {
	err := e.SpanExporter.ExportSpans(ctx, spans)
	if err == nil || errors.Is(err, context.Canceled) {
		return nil
	}
	e.cfg.Failed()
	now := time.Now()
	last := e.lastLogged.Load()
	if now.Sub(time.Unix(0, last)) > complainEvery && e.lastLogged.CompareAndSwap(last, now.UnixNano()) {
		e.cfg.Logger.Warn("spans could not be exported and are lost; is the collector running?",
			zap.String("endpoint", e.cfg.Endpoint), zap.Int("spans", len(spans)), zap.Error(err))
	}
	return nil // it is logged, so OpenTelemetry's own handler need not log it
}
