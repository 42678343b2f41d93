package kafka_test

import (
	"encoding/binary"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
)

// BenchmarkFetch reads 1 MiB of records with 128 bytes each. The client decodes nothing.
func BenchmarkFetch(b *testing.B) {
	c := dialRaw(b, nodetest.StartNode(b, b.TempDir(), withDoor))
	c.create("a", 1)
	for i := range int64(20) {
		c.stores("a", batchOf(valued(slices.Repeat([]string{strings.Repeat("x", 128)}, 500)...)...), 500*i)
	}
	records := len(c.fetch("a", 0))
	request, answer := encodeRequest(fetchRequest("a", 0)), make([]byte, 2<<20)
	for b.Loop() {
		_, _ = c.Write(request)
		_, _ = io.ReadFull(c, answer[:4])
		if _, err := io.ReadFull(c, answer[:binary.BigEndian.Uint32(answer)]); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(b.Elapsed())/float64(b.N*records), "ns/record")
}
