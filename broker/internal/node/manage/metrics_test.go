package manage_test

import (
	"context"
	"math"
	"net"
	"runtime"
	"sync"
	"testing"

	collectorpb "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/proto/wire"
)

// The metrics of a node show what clients have done to it.
func TestMetricsAreRight(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.MetricStreams = 1; c.Commit = "abc" })
	p := Connect(t, n)
	st := p.StreamOf("orders")
	other := p.StreamOf("bills")
	corr, _ := p.Open(st, wire.Open{Idempotent: true})
	var size int
	const batches, each = 20, 5
	for i := range batches {
		b := Batch(t, uint64(i*each), Values("orders", each, "v%d")...)
		size += len(b)
		p.Send(wire.AppendPublish(nil, corr, b))
	}
	p.Acks(corr, 0, batches*each)
	plain, _ := p.Open(other, wire.Open{})
	p.Send(wire.AppendPublish(nil, plain, Batch(t, 0, Message{Subject: "bills", Key: "", Value: "v"})))
	p.Acks(plain, 0, 1)

	// Refused: a bad checksum, a subject of another stream, an unknown stream.
	bad := Batch(t, batches*each, Message{Subject: "orders", Key: "", Value: "v"})
	bad[len(bad)-1] ^= 1
	p.Send(wire.AppendPublish(nil, corr, bad))
	p.RecvError(wire.CodeBadChecksum)
	p.Send(wire.AppendPublish(nil, corr, Batch(t, batches*each, Message{Subject: "bills", Key: "", Value: "v"})))
	p.RecvError(wire.CodeSubjectMismatch)
	p.Send((&wire.Metadata{Select: wire.SelectStream, Name: "nothing"}).AppendTo(nil, p.Next()))
	p.RecvError(wire.CodeUnknownStream)

	// Delivered: all of orders to a subscription, and once more to a fetch.
	sub := p.Subscribe(wire.Subscribe{Filter: "orders", Start: wire.Start{From: wire.FromFirst}, Credit: 1 << 20})
	pushed, frames := 0, 0
	for got := 0; got < batches*each; {
		f := p.Recv(wire.OpRecords)
		_, r := Records(t, f)
		got += len(r)
		pushed += len(f.Body) + wire.HeaderBytes
		frames++
	}
	fetch := p.Next()
	p.Send((&wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromFirst}, MaxBytes: 1 << 20}).AppendTo(nil, fetch))
	_, fetched := Records(t, p.Recv(wire.OpRecords))

	want := Figures{
		"tidewire_build_info{commit=abc,go=" + runtime.Version() + ",protocol=2,version=" + env.Version + "}": 1,
		"tidewire_ready": 1,

		"tidewire_publish_batches_total{code=OK}":               batches + 1,
		"tidewire_publish_records_total":                        batches*each + 1,
		"tidewire_publish_batches_total{code=BAD_CHECKSUM}":     1,
		"tidewire_publish_batches_total{code=SUBJECT_MISMATCH}": 1,
		"tidewire_refused_requests_total{code=UNKNOWN_STREAM}":  1,

		"tidewire_stream_published_batches_total{stream=orders}":  batches,
		"tidewire_stream_published_records_total{stream=orders}":  batches * each,
		"tidewire_stream_published_bytes_total{stream=orders}":    float64(size),
		"tidewire_stream_published_records_total{stream=(other)}": 1,
		"tidewire_stream_records{stream=orders}":                  batches * each,
		"tidewire_stream_records{stream=(other)}":                 1,
		"tidewire_publish_entry_batches sum":                      batches + 1,

		"tidewire_deliver_batches_total{kind=subscribe}":         batches,
		"tidewire_deliver_records_total{kind=subscribe}":         batches * each,
		"tidewire_deliver_bytes_total{kind=subscribe}":           float64(pushed),
		"tidewire_deliver_records_total{kind=fetch}":             float64(len(fetched)),
		"tidewire_stream_delivered_records_total{stream=orders}": float64(batches*each + len(fetched)),
		"tidewire_credit_bytes":                                  float64(1<<20 - pushed),
		"tidewire_connections{protocol=tidewire}":                1,
		"tidewire_connections{protocol=http1}":                   1, // this request
		"tidewire_connections{protocol=undecided}":               0,
		"tidewire_sessions":                                      1,
		"tidewire_producers":                                     2,
		"tidewire_subscriptions":                                 1,
		"tidewire_streams{state=live}":                           2,
		"tidewire_streams{state=deleted}":                        0,
		"tidewire_partitions":                                    2,
		"tidewire_partitions_not_serving":                        0,
		"tidewire_raft_groups":                                   3,
		"tidewire_raft_leaders":                                  3,
		"tidewire_raft_leadership_changes_total{change=won}":     2,
		"tidewire_raft_commit_lag_entries":                       0,
		"tidewire_log_segments":                                  2,
		"tidewire_memory_used_bytes{budget=publish}":             0,
		"tidewire_memory_limit_bytes{budget=publish}":            256 << 20,
		"tidewire_write_failed":                                  0,
		"tidewire_panics_total":                                  0,
		"tidewire_catalog_has_leader":                            1,
		"tidewire_partitions_at_risk":                            0,
		"tidewire_clock_distrusted":                              0,
		"tidewire_damaged_ranges_total{by=reader}":               0,
	}
	got := Expect(t, n, want)
	entries := got["tidewire_publish_entry_batches count"]
	for _, stage := range []string{"queue", "fsync", "commit", "total"} {
		if c := got["tidewire_publish_ack_seconds{stage="+stage+"} count"]; c != entries || entries == 0 || entries > batches+1 {
			t.Errorf("stage %s was observed %v times, for %v entries of %d batches", stage, c, entries, batches+1)
		}
	}
	parts := got["tidewire_publish_ack_seconds{stage=queue} sum"] + got["tidewire_publish_ack_seconds{stage=fsync} sum"] + got["tidewire_publish_ack_seconds{stage=commit} sum"]
	if total := got["tidewire_publish_ack_seconds{stage=total} sum"]; parts > total || parts <= 0 {
		t.Errorf("the stages take %v s together, all of it %v s", parts, total)
	}
	if written, log := got["tidewire_storage_written_bytes_total"], got["tidewire_log_bytes"]; written < float64(size) || log < float64(size) {
		t.Errorf("%v bytes written, %v in logs, for %d bytes of batches", written, log, size)
	}
	if free, all := got["tidewire_disk_free_bytes"], got["tidewire_disk_size_bytes"]; free <= 0 || free > all {
		t.Errorf("%v of %v bytes free", free, all)
	}
	if got["tidewire_memory_used_bytes{budget=hot}"] < float64(size) || got["go_goroutines"] <= 0 {
		t.Errorf("hot tail %v bytes", got["tidewire_memory_used_bytes{budget=hot}"])
	}
	_ = sub

	// What is closed goes out of the gauges, and no counter goes back.
	p.Send((&wire.DeleteStream{Name: "orders"}).AppendTo(nil, p.Next()))
	for p.MustRead().Op != wire.OpOK { // the subscription is told too
	}
	Expect(t, n, Figures{
		"tidewire_streams{state=live}": 1, "tidewire_streams{state=deleted}": 1, "tidewire_partitions": 1,
		"tidewire_raft_groups": 2, "tidewire_stream_records{stream=(other)}": 1,
		"tidewire_publish_records_total":         batches*each + 1,
		"tidewire_stream_records{stream=orders}": math.NaN(),
	})
	p.Conn.Close()
	Expect(t, n, Figures{"tidewire_connections{protocol=tidewire}": 0, "tidewire_sessions": 0, "tidewire_producers": 0,
		"tidewire_subscriptions": 0, "tidewire_credit_bytes": 0, "tidewire_memory_used_bytes{budget=outbound}": 0})

	foreign := Dial(t, n)
	foreign.Send([]byte("SSH-2.0-x\r\n"))
	foreign.RecvEnd()
	Expect(t, n, Figures{"tidewire_refused_connections_total{code=FOREIGN}": 1, "tidewire_connections{protocol=undecided}": 0})
}

// spanSink is an OTLP collector.
type spanSink struct {
	collectorpb.UnimplementedTraceServiceServer
	mu    sync.Mutex
	spans map[string]int
}

func (s *spanSink) Export(_ context.Context, q *collectorpb.ExportTraceServiceRequest) (*collectorpb.ExportTraceServiceResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range q.ResourceSpans {
		for _, scope := range r.ScopeSpans {
			for _, span := range scope.Spans {
				if span.EndTimeUnixNano < span.StartTimeUnixNano || span.Status.GetCode() == tracepb.Status_STATUS_CODE_ERROR {
					s.spans["bad "+span.Name]++
				}
				s.spans[span.Name]++
			}
		}
	}
	return &collectorpb.ExportTraceServiceResponse{}, nil
}

// A node traces all publishes and fetches. Their spans, with every stage, reach a collector when the node stops at the latest.
func TestTracesOfANode(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	sink := &spanSink{spans: make(map[string]int)}
	srv := grpc.NewServer()
	collectorpb.RegisterTraceServiceServer(srv, sink)
	go func() { _ = srv.Serve(l) }()
	t.Cleanup(srv.Stop)

	n := StartNode(t, t.TempDir(), func(c *env.Config) {
		c.OTLPEndpoint, c.OTLPInsecure, c.TraceSampleRatio = l.Addr().String(), true, 1
	})
	p := Connect(t, n)
	st := p.StreamOf("orders")
	corr, _ := p.Open(st, wire.Open{Idempotent: true})
	const batches = 7
	for i := range batches {
		p.Send(wire.AppendPublish(nil, corr, Batch(t, uint64(i), Message{Subject: "orders", Key: "", Value: "v"})))
	}
	p.Acks(corr, 0, batches)
	p.Send((&wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromFirst}, MaxBytes: 1 << 20}).AppendTo(nil, p.Next()))
	p.Recv(wire.OpRecords)
	p.Conn.Close()
	StopNode(t, n)
	want := map[string]int{"tidewire.publish": batches, "tidewire.queue": batches, "tidewire.fsync": batches,
		"tidewire.commit": batches, "tidewire.ack": batches, "tidewire.fetch": 1}
	sink.mu.Lock()
	defer sink.mu.Unlock()
	for name, count := range want {
		if sink.spans[name] != count {
			t.Errorf("%d spans %s, want %d", sink.spans[name], name, count)
		}
	}
	if len(sink.spans) != len(want) {
		t.Errorf("spans %v", sink.spans)
	}
}
