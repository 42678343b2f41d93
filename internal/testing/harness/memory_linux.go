package harness

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// MemoryGroup is a cgroup with a memory limit, of cgroup version 1 or 2.
type MemoryGroup struct {
	dir string
	v2  bool
}

// NewMemoryGroup makes a cgroup with a limit in bytes. It is removed after the test, when its processes have ended. The
// test fails if there is no memory controller.
func NewMemoryGroup(t testing.TB, bytes int64) *MemoryGroup {
	t.Helper()
	b, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		t.Fatal(err)
	}
	g := &MemoryGroup{}
	for line := range strings.Lines(string(b)) {
		f := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(f) != 3 || g.dir != "" {
			continue
		}
		switch {
		case strings.Contains(","+f[1]+",", ",memory,"):
			for _, dir := range []string{filepath.Join("/sys/fs/cgroup/memory", f[2]), "/sys/fs/cgroup/memory"} {
				if _, err := os.Stat(filepath.Join(dir, "memory.limit_in_bytes")); err == nil && g.dir == "" {
					g.dir = dir
				}
			}
		case f[1] == "": // version 2: only the root can have both processes and controllers for its children
			c, err := os.ReadFile("/sys/fs/cgroup/cgroup.subtree_control")
			if err == nil && strings.Contains(string(c), "memory") {
				g.dir = "/sys/fs/cgroup"
				g.v2 = true
			}
		}
	}
	if g.dir == "" {
		t.Fatal("the test needs a cgroup memory controller: mount version 1 at /sys/fs/cgroup/memory, or with version 2, " +
			"write +memory to /sys/fs/cgroup/cgroup.subtree_control")
	}
	const prefix = "tidewire-test-"
	if old, err := filepath.Glob(filepath.Join(g.dir, prefix+"*")); err == nil {
		for _, dir := range old { // a run that was killed may have left it
			if ownerEnded(strings.TrimPrefix(filepath.Base(dir), prefix)) {
				_ = os.Remove(dir)
			}
		}
	}
	g.dir = filepath.Join(g.dir, prefix+strconv.Itoa(os.Getpid())+"-"+strconv.FormatInt(time.Now().UnixNano(), 36))
	if err := os.Mkdir(g.dir, 0o755); err != nil {
		t.Fatalf("the test needs the right to make cgroups: %v", err)
	}
	t.Cleanup(func() { // the kernel returns EBUSY until it has removed the last process
		again := time.NewTicker(10 * time.Millisecond)
		defer again.Stop()
		for deadline := time.Now().Add(exitTimeout); ; <-again.C {
			err := os.Remove(g.dir)
			if err == nil {
				return
			}
			if !errors.Is(err, unix.EBUSY) || time.Now().After(deadline) {
				t.Errorf("cgroup: %v", err)
				return
			}
		}
	})
	file := "memory.limit_in_bytes"
	if g.v2 {
		file = "memory.max"
	}
	if err := os.WriteFile(filepath.Join(g.dir, file), []byte(strconv.FormatInt(bytes, 10)), 0); err != nil {
		t.Fatal(err)
	}
	return g
}

// Wrapper returns a command for Config.Wrapper that runs a node in the group.
func (g *MemoryGroup) Wrapper() []string {
	return []string{"sh", "-c", `echo $$ > "$0/cgroup.procs" && exec "$@"`, g.dir}
}

// Resident returns the anonymous memory of the group's processes, in bytes.
func (g *MemoryGroup) Resident(t testing.TB) (bytes int64) {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(g.dir, "memory.stat"))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(b)) {
		f := strings.Fields(line)
		if len(f) == 2 && (f[0] == "rss" && !g.v2 || f[0] == "anon" && g.v2) {
			bytes, _ = strconv.ParseInt(f[1], 10, 64)
		}
	}
	return bytes
}
