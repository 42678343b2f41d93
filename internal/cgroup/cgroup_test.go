package sys

import (
	"math"
	"os"
	"path/filepath"
	"testing"
)

func TestCgroupLimit(t *testing.T) {
	root := t.TempDir()
	put := func(name, text string) {
		t.Helper()
		name = filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	put("memory/memory.limit_in_bytes", "9223372036854771712\n")
	put("memory/a/memory.limit_in_bytes", "1000\n")
	put("memory/a/b/memory.limit_in_bytes", "2000\n")
	put("x/memory.max", "700\n")
	put("x/y/memory.max", "max\n")
	put("unified/u/memory.max", "600\n")
	for membership, want := range map[string]int64{
		"":                      math.MaxInt64,
		"4:memory:/a/b\n0::/\n": 1000, // the limit of the parent counts too
		"4:cpu,memory:/a/b\n":   1000,
		"4:memory:/elsewhere\n": 9223372036854771712,
		"4:cpu:/a/b\n":          math.MaxInt64,
		"0::/x/y\n":             700,
		"0::/u\n":               600,
		"nonsense\n":            math.MaxInt64,
		"0::/../../x\n":         700,
	} {
		if got := cgroupLimit(root, membership); got != want {
			t.Errorf("%q: %d, want %d", membership, got, want)
		}
	}
}
