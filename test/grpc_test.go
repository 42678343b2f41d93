package test

import (
	"testing"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

// orders is what each example in docs/examples/grpcorders prints.
const orders = "orders/0 offset 0\n999 more\norders.new 999 order 999\n"

// TestGRPCExamples runs the Go example of docs/guides/grpc.md.
func TestGRPCExamples(t *testing.T) {
	t.Parallel()
	s := harness.NewServer(t, harness.Config{})
	if got := (harness.Command{Args: []string{"go", "run", "./docs/examples/grpcorders", s.Address()}}).Run(t); got != orders {
		t.Errorf("the example printed %q, want %q", got, orders)
	}
}
