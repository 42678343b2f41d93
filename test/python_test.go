//go:build python

package test

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
)

// TestPythonExamples runs the Python producer and consumer against a real node and the Go client. They were written from docs/protocol.md
// alone and share no code with the Go client, so the two must agree.
func TestPythonExamples(t *testing.T) {
	harness.Command{Args: []string{"python3", "-m", "unittest", "discover", "-s", "docs/examples/python", "-p", "test_*.py"}}.Run(t)
	s := harness.NewServer(t, harness.Config{})
	host, port, err := net.SplitHostPort(s.Address())
	if err != nil {
		t.Fatal(err)
	}
	at := []string{"--host", host, "--port", port}
	c := harness.Connect(t, s.Address())
	ctx := harness.Context(t)
	lines := harness.Lines(t, 20_000)

	t.Run("from Python to Go", func(t *testing.T) {
		var text strings.Builder
		for _, l := range lines {
			text.Write(append(l, '\n'))
		}
		out := harness.Python(t, "tidewire_producer.py", text.String(), append(at, "--subject", "python.text")...)
		if want := fmt.Sprintf("published %d records, last offset %d, durable on 1 of 1", len(lines), len(lines)-1); !strings.Contains(out, want) {
			t.Errorf("the producer printed %q, want %q", out, want)
		}
		fetchLines(t, c, "python", lines, 0)
		readLines(t, c, "python.*", lines)
	})

	t.Run("from Go to Python", func(t *testing.T) {
		if _, err := c.CreateStream(ctx, client.StreamConfig{Name: "golang", Partitions: 3}); err != nil {
			t.Fatal(err)
		}
		all := newAckedRecords()
		for i, l := range lines {
			// The consumer must also read mixed batches and keys.
			if err := all.publish(ctx, c, fmt.Sprintf("golang.%d", i%3), fmt.Sprint("k", i%10), string(l)); err != nil {
				t.Fatal(err)
			}
		}
		if err := c.Flush(ctx); err != nil {
			t.Fatal(err)
		}
		want, total := all.matching(t, "golang.>")
		out := harness.Python(t, "tidewire_consumer.py", "", append(at, "--filter", "golang.>", "--from", "first", "--count", fmt.Sprint(total), "--long")...)
		for line := range strings.Lines(out) {
			// partition offset subject key value
			f := strings.SplitN(strings.TrimSuffix(line, "\n"), " ", 5)
			var p partitionID
			var r storedRecord
			if _, err := fmt.Sscan(f[0], &p.partition); err != nil || len(f) != 5 {
				t.Fatalf("the consumer printed %q", line)
			}
			if _, err := fmt.Sscan(f[1], &r.offset); err != nil {
				t.Fatalf("the consumer printed %q", line)
			}
			p.stream, r.subject, r.value = "golang", f[2], f[4]
			if len(want[p]) == 0 || want[p][0] != r {
				t.Fatalf("partition %d: the consumer printed %v, want %v", p.partition, r, want[p][:min(1, len(want[p]))])
			}
			want[p] = want[p][1:]
			total--
		}
		if total != 0 {
			t.Errorf("the consumer did not print %d records", total)
		}
	})

	t.Run("with a kill", func(t *testing.T) {
		// The node is killed while the producer publishes the first half of its input.
		cmd := exec.CommandContext(ctx, "python3", append(append([]string{"../docs/examples/python/tidewire_producer.py"}, at...), "--subject", "killed.text")...)
		in, err := cmd.StdinPipe()
		if err != nil {
			t.Fatal(err)
		}
		var said strings.Builder
		cmd.Stdout, cmd.Stderr = &said, &said
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		feed := func(lines [][]byte) {
			w := bufio.NewWriter(in)
			for _, l := range lines {
				_, _ = w.Write(append(l, '\n'))
			}
			if err := w.Flush(); err != nil {
				t.Fatalf("the producer has ended: %v: %s", err, &said)
			}
		}
		sub, err := c.Subscribe(ctx, "killed.>", client.FromFirst())
		if err != nil {
			t.Fatal(err)
		}
		defer sub.Close()
		feed(lines[:len(lines)/2])
		n := 0
		for rec, err := range sub.All(ctx) {
			if err != nil {
				t.Fatal(err)
			}
			if err := sameLine(&rec, lines, n); err != nil {
				t.Fatal(err)
			}
			switch n++; n {
			case len(lines) / 4:
				s.Kill()
				s.Start()
				feed(lines[len(lines)/2:])
				if err := in.Close(); err != nil {
					t.Fatal(err)
				}
			}
			if n == len(lines) {
				break
			}
		}
		if err := cmd.Wait(); err != nil {
			t.Fatalf("the producer: %v: %s", err, &said)
		}
		fetchLines(t, c, "killed", lines, 0)
	})
}

func TestPythonTypes(t *testing.T) {
	const dir = "docs/examples/python/"
	harness.Command{Args: []string{"mypy", "--config-file", dir + "mypy.ini", dir + "tidewire_producer.py"}}.Run(t)
}

// The producer is given only the leader's address, and the leader dies for good while records are in flight.
func TestPythonFailover(t *testing.T) {
	nodes, lines, ctx := harness.NewCluster(t, harness.ClusterConfig{}), harness.Lines(t, 20_000), harness.Context(t)
	nodes.Tidewire("cluster", "status", "--wait", "30s")
	nodes.Tidewire("stream", "create", "orders")
	nodes.Tidewire("cluster", "transfer", "orders", "0", "--to", "1")
	cmd := exec.CommandContext(ctx, "python3", "-B", "../docs/examples/python/tidewire_producer.py", "--subject", "orders", "--server", nodes.Nodes[0].Address())
	var said strings.Builder
	cmd.Env, cmd.Stdout, cmd.Stderr = append(cmd.Environ(), "TIDEWIRE_CERTS="+harness.Certificates(t)), &said, &said
	in, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	for i := 0; i < len(lines) && err == nil; i++ {
		if i == len(lines)/2 { // more than the pipe and the producer's queue hold
			nodes.Nodes[0].Kill()
		}
		_, err = fmt.Fprintf(in, "%s\n", lines[i])
	}
	if err = errors.Join(err, in.Close(), cmd.Wait()); err != nil {
		t.Fatalf("the producer: %v: %s", err, &said)
	}
	if got := nodes.Tidewire("sub", "orders", "--no-follow"); got != string(bytes.Join(lines, []byte("\n")))+"\n" {
		t.Errorf("the stream has %d records that differ from the %d lines", strings.Count(got, "\n"), len(lines))
	}
}

func TestPythonTLS(t *testing.T) {
	tidewire := func(args ...string) string {
		return harness.Command{Args: append([]string{harness.Binary(t, harness.Plain)}, args...)}.Run(t)
	}
	certs, other, onlyCA := filepath.Join(t.TempDir(), "certs"), filepath.Join(t.TempDir(), "certs"), t.TempDir()
	tidewire("cert", "init", "--certs", certs)
	tidewire("cert", "init", "--certs", other)
	at := "--server=" + harness.NewServer(t, harness.Config{Flags: []string{"--certs", certs}}).Address()
	tidewire("stream", "create", "orders", at, "--certs", certs)
	tidewire("acl", "allow", "shop", "publish", "orders", at, "--certs", certs)
	token := filepath.Join(onlyCA, "token")
	if err := errors.Join(os.Link(filepath.Join(certs, "ca.crt"), filepath.Join(onlyCA, "ca.crt")),
		os.WriteFile(token, []byte(tidewire("token", "create", "shop", at, "--certs", certs)), 0o600)); err != nil {
		t.Fatal(err)
	}
	producer := func(line string, args ...string) harness.Command {
		return harness.Command{Stdin: line, Args: append([]string{"python3", "-B", "docs/examples/python/tidewire_producer.py", at, "--subject", "orders"}, args...)}
	}
	for want, args := range map[string][]string{
		"AUTH":                      {"--certs", onlyCA},
		"CERTIFICATE_VERIFY_FAILED": {"--certs", other, "--token-file", token},
		"a token needs TLS":         {"--token-file", token},
		"this is not a token":       {"--certs", certs, "--token-file", os.DevNull},
		"cannot load ca.crt":        {"--certs", t.TempDir()},
	} {
		if said := producer("refused", args...).Fail(t); !strings.Contains(said, want) {
			t.Errorf("%v: got %q, want %q", args, said, want)
		}
	}
	producer("certificate", "--certs", certs).Run(t)
	producer("token", "--certs", onlyCA, "--token-file", token).Run(t)
	if got := harness.Python(t, "tidewire_consumer.py", "", at, "--certs", certs, "--filter", "orders", "--count", "2"); got != "certificate\ntoken\n" {
		t.Errorf("the consumer printed %q", got)
	}
}

// TestPythonGRPC runs the Python example of docs/guides/grpc.md. It uses gRPC as it comes with Debian, and code made from log.proto.
func TestPythonGRPC(t *testing.T) {
	t.Parallel()
	root, err := harness.Root()
	if err != nil {
		t.Fatal(err)
	}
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
}
