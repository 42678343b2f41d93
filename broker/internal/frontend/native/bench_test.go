package native_test

import (
	"fmt"
	"testing"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/proto/wire"
)

// BenchmarkPublish measures a node and a bare connection in one process. PUBLISH frames with records of 128 bytes go through TCP to the
// disk (fdatasync before every ACK, one voter), and the ACK comes back. One operation is one batch.
func BenchmarkPublish(b *testing.B) {
	for _, shape := range []struct{ records, window int }{{1, 1}, {1, 64}, {500, 1}, {500, 40}} {
		b.Run(fmt.Sprintf("size=128B/batch=%d/window=%d", shape.records, shape.window), func(b *testing.B) {
			n := StartNode(b, b.TempDir())
			p := Connect(b, n)
			st := p.StreamOf("bench")
			corr, _ := p.Open(st, wire.Open{})
			value := string(make([]byte, 128))
			var messages []Message
			for range shape.records {
				messages = append(messages, Message{Subject: "bench", Key: "", Value: value})
			}
			frame := wire.AppendPublish(nil, corr, Batch(b, 0, messages...))
			b.SetBytes(int64(shape.records * 128))
			b.ReportAllocs()
			sent, acked := 0, 0
			for b.Loop() {
				for ; sent < acked+shape.window; sent++ {
					p.Send(frame)
				}
				for was := acked; acked == was; {
					f, err := p.Read()
					if err != nil || f.Op != wire.OpAck {
						b.Fatal(f.Op, err)
					}
					var a wire.Ack
					if err := a.Decode(f.Body); err != nil {
						b.Fatal(err)
					}
					acked += int(a.Count) / shape.records
				}
			}
			b.ReportMetric(float64(acked*shape.records)/b.Elapsed().Seconds(), "records/s")
		})
	}
}
