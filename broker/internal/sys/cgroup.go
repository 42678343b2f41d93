package sys

import (
	"math"
	"os"
	"path"
	"strconv"
	"strings"
	"sync"
)

// AvailableMemory is how many bytes this process may use: the memory of the machine, or the limit of the smallest cgroup that it is in. The
// first call decides.
var AvailableMemory = sync.OnceValue(func() int64 {
	b, _ := os.ReadFile("/proc/self/cgroup") // missing on other systems than Linux
	return min(machineMemory(), cgroupLimit("/sys/fs/cgroup", string(b)))
})

// cgroupLimit is the smallest limit of the cgroups that membership (/proc/self/cgroup) names, and of their parents. A limit that cannot be
// read counts as none: the files may be elsewhere, or a container may see only its own.
func cgroupLimit(root, membership string) int64 {
	least := int64(math.MaxInt64)
	for line := range strings.Lines(membership) {
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controllers, group, ok := strings.Cut(rest, ":")
		if !ok {
			continue
		}
		var bases []string
		file := "memory.max"
		switch {
		case controllers == "": // version 2
			bases = []string{root, path.Join(root, "unified")}
		case strings.Contains(","+controllers+",", ",memory,"):
			bases, file = []string{path.Join(root, "memory")}, "memory.limit_in_bytes"
		}
		for _, base := range bases {
			for at := path.Join("/", group); ; at = path.Dir(at) {
				if b, err := os.ReadFile(path.Join(base, at, file)); err == nil {
					if n, err := strconv.ParseInt(strings.TrimSpace(string(b)), 10, 64); err == nil && n > 0 {
						least = min(least, n)
					}
				}
				if at == "/" {
					break
				}
			}
		}
	}
	return least
}
