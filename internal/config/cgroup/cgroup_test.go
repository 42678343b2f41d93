package cgroup

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// filesIn returns empty cgroups, and a function that writes one of their files.
func filesIn(t *testing.T) (_ Files, put func(name, text string)) {
	root := t.TempDir()
	return Files{Root: root, Membership: filepath.Join(root, "self")}, func(name, text string) {
		t.Helper()
		name = filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

func TestMemory(t *testing.T) {
	files, put := filesIn(t)
	put("memory/memory.limit_in_bytes", "9223372036854771712\n")
	put("memory/a/memory.limit_in_bytes", "1000\n")
	put("memory/a/b/memory.limit_in_bytes", "2000\n")
	put("x/memory.max", "700\n")
	put("x/y/memory.max", "max\n")
	put("unified/u/memory.max", "600\n")
	for membership, want := range map[string]int64{
		"":                      None,
		"4:memory:/a/b\n0::/\n": 1000, // the limit of the parent counts too
		"4:cpu,memory:/a/b\n":   1000,
		"4:memory:/elsewhere\n": 9223372036854771712,
		"4:cpu:/a/b\n":          None,
		"0::/x/y\n":             700,
		"0::/u\n":               600,
		"nonsense\n":            None,
		"0::/../../x\n":         700,
	} {
		put("self", membership)
		if got, err := files.Memory(); got != want || err != nil {
			t.Errorf("%q: %d, %v; want %d", membership, got, err, want)
		}
	}
}

func TestCores(t *testing.T) {
	files, put := filesIn(t)
	for dir, quota := range map[string]string{"cpu,cpuacct": "-1\n", "cpu,cpuacct/a": "250000\n"} {
		put(dir+"/cpu.cfs_quota_us", quota)
		put(dir+"/cpu.cfs_period_us", "100000\n")
	}
	put("x/cpu.max", "400000 100000\n")
	put("x/y/cpu.max", "max 100000\n")
	put("x/z/cpu.max", "500 100000\n")
	put("bad/cpu.max", "100000 0\n")
	for membership, want := range map[string]int64{
		"3:cpu,cpuacct:/a\n": 3,
		"3:cpu,cpuacct:/\n":  None,
		"3:cpuset:/a\n":      None,
		"0::/x/y\n":          4,
		"0::/x/z\n":          1,
		"0::/bad\n":          None,
	} {
		put("self", membership)
		if got, err := files.Cores(); got != want || err != nil {
			t.Errorf("%q: %d, %v; want %d", membership, got, err, want)
		}
	}
}

func TestFollow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		files, put := filesIn(t)
		put("self", "0::/\n")
		changes := make(chan int64, 10)
		go Follow(t.Context(), 100, files.Memory, func(limit int64) { changes <- limit })
		pass := func() {
			time.Sleep(Interval)
			synctest.Wait()
		}
		for _, text := range []string{"100", "300", "300", "max", "50"} {
			put("memory.max", text)
			pass()
		}
		if err := os.Remove(filepath.Join(files.Root, "memory.max")); err != nil {
			t.Fatal(err)
		}
		put("memory.max/file", "") // so that reading fails
		pass()
		var got []int64
		for len(changes) > 0 {
			got = append(got, <-changes)
		}
		if want := []int64{300, None, 50}; !slices.Equal(got, want) {
			t.Errorf("the changes are %v, want %v", got, want)
		}
	})
}
