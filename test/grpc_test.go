package test

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/tidewire/tidewire/test/harness"
)

// orders is what each example in docs/examples/grpcorders prints.
const orders = "orders/0 offset 0\n999 more\norders.new 999 order 999\n"

// TestGRPCExamples runs the examples of docs/guides/grpc.md. They use gRPC as it comes with Debian, and code made from log.proto.
func TestGRPCExamples(t *testing.T) {
	t.Parallel()
	root, err := harness.Root()
	if err != nil {
		t.Fatal(err)
	}
	t.Run("Python", func(t *testing.T) {
		const python = "/usr/bin/python3" // has Debian's packages, whatever else is on the PATH
		if err := exec.Command(python, "-c", "import grpc_tools").Run(); err != nil {
			t.Fatal("the example needs gRPC for Python: install the packages python3-grpcio and python3-grpc-tools")
		}
		s, dir := harness.NewServer(t, harness.Config{}), t.TempDir()
		harness.Command{Args: []string{python, "-m", "grpc_tools.protoc", "-I", filepath.Join(root, "proto/log/v1"),
			"--python_out=" + dir, "--grpc_python_out=" + dir, "log.proto"}}.Run(t)
		got := harness.Command{Args: []string{"env", "PYTHONPATH=" + dir, python, filepath.Join(root, "docs/examples/grpcorders/orders.py"), s.Address()}}.Run(t)
		if got != orders {
			t.Errorf("the example printed %q, want %q", got, orders)
		}
	})
	t.Run("Go", func(t *testing.T) {
		s := harness.NewServer(t, harness.Config{})
		if got := (harness.Command{Args: []string{"go", "run", "./docs/examples/grpcorders", s.Address()}}).Run(t); got != orders {
			t.Errorf("the example printed %q, want %q", got, orders)
		}
	})
}
