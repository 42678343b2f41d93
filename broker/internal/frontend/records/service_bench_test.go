package records_test

import (
	"context"
	"fmt"
	"testing"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// BenchmarkLogService publishes and reads records of 128 bytes over gRPC.
func BenchmarkLogService(b *testing.B) {
	n := StartNode(b, b.TempDir())
	c := LogClient(b, n)
	value := make([]byte, 128)
	for _, batch := range []int{1, 100} {
		b.Run(fmt.Sprintf("ProduceStream/batch=%d", batch), func(b *testing.B) {
			s, err := c.ProduceStream(b.Context())
			if err != nil {
				b.Fatal(err)
			}
			go func() {
				var r logv1.ProduceStreamRequest
				for i := range b.N {
					r.Messages = append(r.Messages, &logv1.Message{Subject: "orders.new", Value: value})
					if len(r.Messages) == batch || i == b.N-1 {
						if s.Send(&r) != nil {
							return
						}
						r.Messages = nil
					}
				}
			}()
			for acked := 0; acked < b.N; {
				r, err := s.Recv()
				if err != nil {
					b.Fatal(err)
				}
				acked += len(r.Acks)
			}
		})
	}
	b.Run("ConsumeStream", func(b *testing.B) {
		for read := 0; read < b.N; {
			ctx, cancel := context.WithCancel(b.Context())
			s, err := c.ConsumeStream(ctx)
			if err == nil {
				err = s.Send(&logv1.ConsumeStreamRequest{Filter: "orders.>", Start: FromFirst()})
			}
			if err != nil {
				b.Fatal(err)
			}
			for in := 0; in < 100_000 && read < b.N; {
				r, err := s.Recv()
				if err != nil {
					b.Fatal(err)
				}
				in += len(r.Records)
				read += len(r.Records)
			}
			cancel()
		}
	})
	native, err := client.Connect(b.Context(), n.Addr().String())
	if err != nil {
		b.Fatal(err)
	}
	defer native.Close()
	b.Run("native", func(b *testing.B) {
		b.SetParallelism(16)
		b.RunParallel(func(pb *testing.PB) {
			for pb.Next() {
				if _, err := native.Publish(b.Context(), client.Message{Subject: "orders.new", Value: value}); err != nil {
					b.Error(err)
					return
				}
			}
		})
	})
	b.Run("Produce", func(b *testing.B) {
		b.SetParallelism(16)
		b.RunParallel(func(pb *testing.PB) {
			for pb.Next() {
				if _, err := c.Produce(b.Context(), &logv1.ProduceRequest{Message: &logv1.Message{Subject: "orders.new", Value: value}}); err != nil {
					b.Error(err)
					return
				}
			}
		})
	})
}
