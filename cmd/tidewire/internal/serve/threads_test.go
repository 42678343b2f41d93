package serve

import (
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/internal/config/cgroup"
)

func TestThreadsFollowTheCPULimit(t *testing.T) {
	all := runtime.NumCPU()
	for variable, want := range map[string][]int{"": {cores + 1, min(all, 2) + 1, min(all, 3) + 1, all + 1}, "8": nil} {
		synctest.Test(t, func(t *testing.T) {
			root := t.TempDir()
			put := func(name, text string) {
				if err := os.WriteFile(filepath.Join(root, name), []byte(text), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			put("self", "0::/\n")
			var got []int
			set := func(threads int) int {
				got = append(got, threads)
				return 0
			}
			stop := keepThreads(func(string) string { return variable }, cgroup.Files{Root: root, Membership: filepath.Join(root, "self")}, set)
			for _, quota := range []string{"max", "50000", "250000", "max"} {
				put("cpu.max", quota+" 100000\n")
				time.Sleep(cgroup.Interval)
				synctest.Wait()
			}
			if stop(); !slices.Equal(got, want) {
				t.Errorf("with GOMAXPROCS=%s, the node sets %v, want %v", variable, got, want)
			}
		})
	}
}
