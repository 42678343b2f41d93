package broker_test

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"strconv"
	"syscall"
	"testing"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
)

// process is what a node could change for the program that embeds it.
type process struct {
	gcPercent, memoryLimit, forcedCollections, threads uint64
	mutexFraction                                      int
	files                                              syscall.Rlimit
	priorities                                         int // how many different ones the threads have
}

func lookAtProcess(t *testing.T) process {
	t.Helper()
	s := []metrics.Sample{{Name: "/gc/gogc:percent"}, {Name: "/gc/gomemlimit:bytes"}, {Name: "/gc/cycles/forced:gc-cycles"}, {Name: "/sched/gomaxprocs:threads"}}
	metrics.Read(s)
	p := process{gcPercent: s[0].Value.Uint64(), memoryLimit: s[1].Value.Uint64(), forcedCollections: s[2].Value.Uint64(), threads: s[3].Value.Uint64(),
		mutexFraction: runtime.SetMutexProfileFraction(-1)}
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &p.files); err != nil {
		t.Fatal(err)
	}
	threads, err := os.ReadDir("/proc/self/task")
	if err != nil {
		t.Fatal(err)
	}
	priorities := make(map[int]bool)
	for _, thread := range threads {
		id, _ := strconv.Atoi(thread.Name())
		if priority, err := syscall.Getpriority(syscall.PRIO_PROCESS, id); err == nil { // otherwise the thread has ended
			priorities[priority] = true
		}
	}
	p.priorities = len(priorities)
	return p
}

func TestOnlyAnOwnerChangesTheProcess(t *testing.T) {
	t.Setenv("GOGC", "")
	t.Setenv("GOMEMLIMIT", "")
	defer debug.SetGCPercent(debug.SetGCPercent(77))
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(7 << 30))
	start := func(owns bool) {
		n, err := broker.Start(t.Context(), broker.Config{Address: "127.0.0.1:0", DataDir: t.TempDir(), MemoryLimit: 600 << 20, OwnsProcess: owns})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = n.Stop(context.Background()) })
		c, err := client.Connect(t.Context(), n.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if _, err := c.CreateStream(t.Context(), client.StreamConfig{Name: "many", Partitions: 40}); err != nil { // an owner collects after so many
			t.Fatal(err)
		}
	}

	before := lookAtProcess(t)
	start(false)
	if after := lookAtProcess(t); after != before {
		t.Errorf("an embedded node changes the process from %+v to %+v", before, after)
	}

	start(true)
	if p := lookAtProcess(t); p.gcPercent != 400 || p.memoryLimit != 500<<20 {
		t.Errorf("the process of an owner is %+v", p)
	}
	nodetest.Eventually(t, "an owner collects garbage", func() bool { return lookAtProcess(t).forcedCollections > before.forcedCollections })
	if own, _ := syscall.Getpriority(syscall.PRIO_PROCESS, os.Getppid()); own == 20 && lookAtProcess(t).priorities < 2 { // 20: not started with nice
		t.Error("an owner lowers the priority of no thread")
	}
}
