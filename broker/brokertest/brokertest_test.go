package brokertest_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/broker/brokertest"
	client "github.com/tidewire/tidewire/client/go"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m, goleak.IgnoreCurrent()) }

func must[T any](v T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

func publish(t testing.TB, c *client.Client, value string) client.Ack {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	return must(c.Publish(ctx, client.Message{Subject: "orders.new", Value: []byte(value)}))(t)
}

func values(t testing.TB, c *client.Client) (all []string) {
	t.Helper()
	for {
		got := must(c.Fetch(t.Context(), "orders", 0, client.FromOffset(uint64(len(all))), client.Linearizable()))(t)
		if len(got.Records) == 0 {
			return all
		}
		for _, r := range got.Records {
			all = append(all, string(r.Value))
		}
	}
}

// Each test has a node of its own, which comes back at its address and with its records.
func TestParallelTests(t *testing.T) {
	for i := range 6 {
		t.Run(strconv.Itoa(i), func(t *testing.T) {
			t.Parallel()
			b := brokertest.Start(t)
			publish(t, b.Client(), t.Name())
			b.KillLeader(t, "orders", 0)
			if _, err := net.Dial("tcp", b.Address()); runtime.GOOS == "linux" && !errors.Is(err, syscall.ECONNREFUSED) {
				t.Errorf("dialling the killed node: %v", err)
			}
			if err := bind(b.Address()); !errors.Is(err, syscall.EADDRINUSE) {
				t.Errorf("the port of the killed node is not reserved: %v", err)
			}
			b.Restart(t)
			publish(t, b.Client(), "after")
			if got := values(t, b.Client()); !slices.Equal(got, []string{t.Name(), "after"}) {
				t.Errorf("the stream has %q", got)
			}
		})
	}
}

// bind takes a port as the kernel takes a free one: without SO_REUSEADDR.
func bind(address string) error {
	lc := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) { _ = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 0) })
	}}
	l, err := lc.Listen(context.Background(), "tcp", address)
	if err == nil {
		l.Close()
	}
	return err
}

// A publisher goes on through kills, also of the majority, and each record is stored once.
func TestKillLeaders(t *testing.T) {
	t.Parallel()
	b := brokertest.Start(t, brokertest.WithNodes(3))
	c := b.Client()
	b.CreateStream(t, client.StreamConfig{Name: "orders"})
	var want []string
	burst := func() {
		for range 500 {
			want = append(want, strconv.Itoa(len(want)))
			if err := c.PublishAsync(t.Context(), client.Message{Subject: "orders.new", Value: []byte(want[len(want)-1])}, nil); err != nil {
				t.Fatal(err)
			}
		}
	}
	killed := b.KillLeader(t, "orders", 0) // also right after the stream was created
	burst()
	if err := c.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	if p := must(c.Stream(t.Context(), "orders"))(t).Partitions[0]; p.Leader == killed || p.Leader == 0 {
		t.Errorf("node %d leads after node %d was killed", p.Leader, killed)
	}
	burst()
	b.KillLeader(t, "orders", 0)
	burst()
	failure(t, "only 1 of the partition's 3 replicas run", func(t testing.TB) { b.KillLeader(t, "orders", 0) })
	b.Restart(t)
	if err := c.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := values(t, c); !slices.Equal(got, want) {
		t.Errorf("the stream has %d records, not the %d in their order", len(got), len(want))
	}
	if ack := publish(t, c, "last"); ack.Voters != 3 {
		t.Errorf("the last record: %v", ack)
	}
}

// A node that stops says so at each door. A killed one only closes the connections.
func TestKillSaysNothing(t *testing.T) {
	t.Parallel()
	var last atomic.Pointer[error]
	lost := make(chan struct{})
	b := brokertest.Start(t, brokertest.WithNATS(), brokertest.WithClient(client.WithStateFunc(func(s client.State, err error) {
		if s == client.Disconnected && last.CompareAndSwap(nil, &err) {
			close(lost)
		}
	})))
	publish(t, b.Client(), "one")

	nats := must(net.Dial("tcp", b.NATSAddress()))(t)
	defer nats.Close()
	must(io.WriteString(nats, "CONNECT {\"protocol\":1,\"verbose\":false}\r\nPING\r\n"))(t)
	lines := bufio.NewReader(nats)
	for must(lines.ReadString('\n'))(t) != "PONG\r\n" {
	}
	must(lines.ReadString('\n'))(t) // the INFO after the first PONG

	conn := must(grpc.NewClient(b.Address(), grpc.WithTransportCredentials(insecure.NewCredentials())))(t)
	defer conn.Close()
	health := must(healthv1.NewHealthClient(conn).Watch(t.Context(), &healthv1.HealthCheckRequest{}))(t)
	must(health.Recv())(t)

	b.KillLeader(t, "orders", 0)

	if rest, _ := io.ReadAll(lines); len(rest) > 0 {
		t.Errorf("the NATS client hears %q", rest)
	}
	if said, err := health.Recv(); status.Code(err) != codes.Unavailable || strings.Contains(err.Error(), "goaway") {
		t.Errorf("the gRPC client hears %v, %v", said, err)
	}
	<-lost
	if err := *last.Load(); !errors.Is(err, io.EOF) && !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the client hears %v", err)
	}
}

// A node with the default settings would keep a part of the disk free, and refuse publishes on the disk of many a developer.
func TestNoReserveOnTheDisk(t *testing.T) {
	t.Parallel()
	page := must(http.Get("http://" + brokertest.Start(t).Address() + "/metrics"))(t)
	defer page.Body.Close()
	if text := string(must(io.ReadAll(page.Body))(t)); !strings.Contains(text, "\ntidewire_disk_floor_bytes 0\n") {
		t.Error("the node has a reserve")
	}
}

func TestWithoutDev(t *testing.T) {
	t.Parallel()
	b := brokertest.Start(t, brokertest.WithConfig(func(c *broker.Config) { c.Dev = false }))
	if _, err := b.Client().Publish(t.Context(), client.Message{Subject: "orders.new"}); !errors.Is(err, client.ErrUnknownStream) {
		t.Errorf("a publish without a stream: %v", err)
	}
	b.CreateStream(t, client.StreamConfig{Name: "orders"})
	publish(t, b.Client(), "one")
	if a := b.NATSAddress(); a != "" {
		t.Errorf("NATS is at %q", a)
	}
	failure(t, `creating the stream "orders"`, func(t testing.TB) { b.CreateStream(t, client.StreamConfig{Name: "orders"}) })
	failure(t, `knows the stream "other"`, func(t testing.TB) { b.KillLeader(t, "other", 0) })
	failure(t, "no partition 1, only 0 to 0", func(t testing.TB) { b.KillLeader(t, "orders", 1) })
}

func TestBadOptions(t *testing.T) {
	t.Parallel()
	second := 0
	for complaint, options := range map[string][]brokertest.Option{
		"WithNodes(0): give 1 to 9":    {brokertest.WithNodes(0)},
		"WithNodes(1000): give 1 to 9": {brokertest.WithNodes(1000)},
		"WithMaxInFlight":              {brokertest.WithClient(client.WithMaxInFlight(-1))},
		"node 2 does not start: memory limit": {brokertest.WithNodes(3), brokertest.WithConfig(func(c *broker.Config) {
			if second++; second == 2 {
				c.MemoryLimit, c.PublishMemory = 1<<20, 4<<20
			}
		})},
	} {
		failure(t, complaint, func(t testing.TB) { brokertest.Start(t, options...) })
	}
}

func TestLogOnlyAfterFailure(t *testing.T) {
	t.Parallel()
	if said := run(t, func(t testing.TB) { brokertest.Start(t) }).said; len(said) > 0 {
		t.Errorf("a test that passes shows %q", said)
	}
	failure(t, "node1\tready", func(t testing.TB) {
		brokertest.Start(t)
		t.Errorf("the program is wrong")
	})
}

// This test is not parallel, because it counts for the whole process.
func TestNothingIsLeft(t *testing.T) {
	files := func() int { return len(must(os.ReadDir("/dev/fd"))(t)) }
	must(net.Listen("tcp", "127.0.0.1:0"))(t).Close() // Go keeps the descriptors of its poller
	before, goroutines := files(), goleak.IgnoreCurrent()
	var dir string
	t.Run("test", func(t *testing.T) {
		dir = filepath.Dir(t.TempDir())
		b := brokertest.Start(t, brokertest.WithNodes(3), brokertest.WithNATS())
		publish(t, b.Client(), "one")
		b.KillLeader(t, "orders", 0)
	})
	goleak.VerifyNone(t, goroutines)
	if after := files(); after != before {
		t.Errorf("%d files are open, and %d were before", after, before)
	}
	if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the data: %v", err)
	}
}

// This test is not parallel, because it changes the limit of the process.
func TestFewFiles(t *testing.T) {
	var before syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &before); err != nil {
		t.Fatal(err)
	}
	defer syscall.Setrlimit(syscall.RLIMIT_NOFILE, &before)
	few := syscall.Rlimit{Cur: uint64(60 + 3*runtime.GOMAXPROCS(0)), Max: before.Max}
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &few); err != nil {
		t.Fatal(err)
	}
	failure(t, "raise it (ulimit -n)", func(t testing.TB) { brokertest.Start(t, brokertest.WithNodes(3)) })
	publish(t, brokertest.Start(t).Client(), "one")
}

// recorder is a test that may fail without failing the real one. It fails the real one if it is used after its end.
type recorder struct {
	testing.TB
	said     []string
	failed   bool
	cleanups []func()
	ended    atomic.Bool
}

func (r *recorder) Log(args ...any) {
	if r.ended.Load() {
		panic("the test is used after its end")
	}
	r.said = append(r.said, fmt.Sprint(args...))
}

func (r *recorder) Errorf(format string, args ...any) {
	r.Log(fmt.Sprintf(format, args...))
	r.failed = true
}

func (r *recorder) Fatalf(format string, args ...any) {
	r.Errorf(format, args...)
	runtime.Goexit()
}

func (r *recorder) Failed() bool     { return r.failed }
func (r *recorder) Cleanup(f func()) { r.cleanups = append(r.cleanups, f) }

func run(t testing.TB, test func(testing.TB)) *recorder {
	r, done := &recorder{TB: t}, make(chan struct{})
	go func() {
		defer close(done)
		test(r)
	}()
	<-done
	for _, f := range slices.Backward(r.cleanups) {
		f()
	}
	r.ended.Store(true)
	return r
}

// failure checks that a test fails, and shows the complaint.
func failure(t *testing.T, complaint string, test func(testing.TB)) {
	t.Helper()
	if r := run(t, test); !r.failed || !strings.Contains(strings.Join(r.said, "\n"), complaint) {
		t.Errorf("failed: %v, with %q; want a failure with %q", r.failed, r.said, complaint)
	}
}

// BenchmarkStart reports the medians of the time that Start takes, and of the time that the end of the test takes. Use -benchtime 20x.
func BenchmarkStart(b *testing.B) {
	for _, nodes := range []int{1, 3} {
		b.Run(fmt.Sprint("nodes=", nodes), func(b *testing.B) {
			var starts, ends []time.Duration
			for b.Loop() {
				var ready time.Time
				began := time.Now()
				r := run(b, func(t testing.TB) {
					brokertest.Start(t, brokertest.WithNodes(nodes))
					ready = time.Now()
				})
				if r.failed {
					b.Fatal(r.said)
				}
				starts, ends = append(starts, ready.Sub(began)), append(ends, time.Since(ready))
			}
			for unit, all := range map[string][]time.Duration{"start-ms": starts, "end-ms": ends} {
				slices.Sort(all)
				b.ReportMetric(all[len(all)/2].Seconds()*1000, unit)
			}
		})
	}
}
