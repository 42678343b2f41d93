//go:build linux && long

package test

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// TestConsumersAtScale checks that the first join, consumer ls and export are linear. It bounds the node's allocations
// for each stream and consumer, and only reports CPU time.
func TestConsumersAtScale(t *testing.T) {
	const mostAllocations, mostMemory = 400, 768 << 20
	for _, size := range []struct{ streams, consumers int }{{2000, 0}, {4, 10_000}} {
		t.Run(fmt.Sprintf("streams=%d,consumers=%d", size.streams, size.consumers), func(t *testing.T) {
			// The limit is the default in a container of mostMemory.
			s := harness.NewServer(t, harness.Config{Flags: []string{"--telemetry-pprof", "--memory-limit", "576MiB"}})
			fillWithConsumers(t, s, size.streams, size.consumers)
			for _, line := range []string{fmt.Sprint("sub s.* --as all --count ", size.streams), "consumer ls", "export"} {
				command := harness.Command{Args: append([]string{harness.Binary(t, harness.Plain)}, strings.Fields(line+" --server "+s.Address())...)}
				allocated, cpu := allocationsOf(t, s), cpuWithCommands(t, s)
				out := command.Run(t)
				cpu, allocated = cpuWithCommands(t, s)-cpu, allocationsOf(t, s)-allocated
				each, peak := allocated/(size.streams+size.consumers), s.Usage(t).Peak
				t.Logf("%s: %v of CPU, %d allocations each, peak %d MiB", line, cpu.Round(10*time.Millisecond), each, peak>>20)
				if each > mostAllocations || peak > mostMemory {
					t.Errorf("%s exceeds %d allocations each or %d MiB", line, mostAllocations, mostMemory>>20)
				}
				if listed := strings.Count(out, "team-"); !strings.HasPrefix(line, "sub") && listed != size.consumers {
					t.Errorf("%s has %d of %d consumers", line, listed, size.consumers)
				}
			}
		})
	}
}

// fillWithConsumers creates streams with one record each, and groups that each read one stream.
func fillWithConsumers(t *testing.T, s *harness.Server, streams, consumers int) {
	create := func(count int, one func(i int) error) {
		const workers = 16
		var running sync.WaitGroup
		for w := range workers {
			running.Go(func() {
				for i := w; i < count && !t.Failed(); i += workers {
					if err := one(i); err != nil {
						t.Error(err)
					}
				}
			})
		}
		if running.Wait(); t.Failed() {
			t.FailNow()
		}
	}
	c := harness.Connect(t, s.Address())
	create(streams, func(i int) error {
		subject := fmt.Sprint("s.", i)
		_, err := c.CreateStream(harness.Context(t), client.StreamConfig{Name: fmt.Sprint("s", i), Subjects: []string{subject}})
		if err == nil {
			_, err = c.Publish(harness.Context(t), client.Message{Subject: subject, Value: []byte("v")})
		}
		return err
	})
	conn, err := grpc.NewClient(s.Address(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	create(consumers, func(i int) error {
		_, err := adminv1.NewConsumerAdminServiceClient(conn).CreateConsumer(harness.Context(t), &adminv1.CreateConsumerRequest{
			Consumer: fmt.Sprint("team-", i), Kind: "positions", Settings: &adminv1.ConsumerSettings{Filters: []string{fmt.Sprint("s.", i%streams)}}})
		return err
	})
	t.Logf("setup: %v of the node's CPU", s.Usage(t).CPU)
}

// cpuWithCommands returns the CPU time of the node and of all commands that have ended.
func cpuWithCommands(t *testing.T, s *harness.Server) time.Duration {
	var used syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_CHILDREN, &used); err != nil {
		t.Fatal(err)
	}
	return s.Usage(t).CPU + time.Duration(used.Utime.Nano()+used.Stime.Nano())
}

// allocationsOf returns how many objects the node has allocated.
func allocationsOf(t *testing.T, s *harness.Server) (count int) {
	got, err := http.Get("http://" + s.Address() + "/debug/pprof/heap?debug=1")
	if err != nil {
		t.Fatal(err)
	}
	defer got.Body.Close()
	profile, err := io.ReadAll(got.Body)
	if _, figures, _ := strings.Cut(string(profile), "# Mallocs = "); err == nil {
		_, err = fmt.Sscan(figures, &count)
	}
	if err != nil {
		t.Fatal(err)
	}
	return count
}
