// Package cgroup reads the memory and CPU limits of a process from the files of cgroup version 1 or 2, and follows their
// changes. Kubernetes changes them when it resizes a pod in place.
package cgroup

import (
	"context"
	"errors"
	"io/fs"
	"math"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"
)

// None is the value of a limit that is not set.
const None = math.MaxInt64

// Files says where the cgroups of a process are.
type Files struct {
	Root       string // where the hierarchies are mounted
	Membership string // the file that names the cgroups of the process
}

// Own has the cgroups of this process. Other systems than Linux lack the files, and have no limits.
var Own = Files{Root: "/sys/fs/cgroup", Membership: "/proc/self/cgroup"}

// Memory returns the memory limit in bytes, or None.
func (f Files) Memory() (int64, error) {
	return f.least("memory", func(dir string, v2 bool) (int64, error) {
		file := "memory.limit_in_bytes"
		if v2 {
			file = "memory.max"
		}
		text, err := read(path.Join(dir, file))
		return parseLimit(text), err
	})
}

// Cores returns how many processors the CPU limit keeps busy, rounded up, or None.
func (f Files) Cores() (int64, error) {
	return f.least("cpu", func(dir string, v2 bool) (int64, error) {
		if v2 {
			text, err := read(path.Join(dir, "cpu.max"))
			quota, period, _ := strings.Cut(text, " ")
			return cores(quota, period), err
		}
		quota, quotaErr := read(path.Join(dir, "cpu.cfs_quota_us"))
		period, periodErr := read(path.Join(dir, "cpu.cfs_period_us"))
		return cores(quota, period), errors.Join(quotaErr, periodErr)
	})
}

func cores(quotaText, periodText string) int64 {
	quota := parseLimit(quotaText)
	period := parseLimit(periodText)
	if quota == None || period == None {
		return None
	}
	return (quota-1)/period + 1
}

// least returns the smallest limit of a controller in the cgroups of the process and in their parents. With an error, it
// is the smallest of those that it could read.
func (f Files) least(controller string, limitIn func(dir string, v2 bool) (int64, error)) (int64, error) {
	membership, failure := read(f.Membership)
	least := int64(None)
	for line := range strings.Lines(membership) {
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controllers, group, ok := strings.Cut(rest, ":")
		var mounts []string
		switch {
		case !ok:
		case controllers == "":
			mounts = []string{"", "unified"}
		case slices.Contains(strings.Split(controllers, ","), controller):
			mounts = slices.Compact([]string{controller, controllers})
		}
		for _, mount := range mounts {
			for at := path.Join("/", group); ; at = path.Dir(at) {
				limit, err := limitIn(path.Join(f.Root, mount, at), controllers == "")
				least = min(least, limit)
				failure = errors.Join(failure, err)
				if at == "/" {
					break
				}
			}
		}
	}
	return least, failure
}

// read returns the text of a file. A missing or forbidden one is empty: the files may be elsewhere, or a container may
// see only its own.
func read(file string) (string, error) {
	b, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
		return "", nil
	}
	return strings.TrimSpace(string(b)), err
}

// parseLimit parses a limit, and returns None if there is none. The kernel then writes "max" or -1.
func parseLimit(text string) int64 {
	if n, err := strconv.ParseInt(text, 10, 64); err == nil && n > 0 {
		return n
	}
	return None
}

// Interval is how often Follow reads a limit.
const Interval = 2 * time.Second

// Follow calls changed whenever a limit differs from its last value, until ctx ends. After an error the last value holds:
// a process that is out of file descriptors has not lost its limit.
func Follow(ctx context.Context, last int64, limit func() (int64, error), changed func(int64)) {
	tick := time.Tick(Interval)
	for {
		select {
		case <-tick:
		case <-ctx.Done():
			return
		}
		if now, err := limit(); err == nil && now != last {
			last = now
			changed(now)
		}
	}
}
