package sys

import (
	"math"

	"golang.org/x/sys/unix"
)

// machineMemory returns the size of the machine's RAM in bytes, or math.MaxInt64 if the kernel does not tell.
func machineMemory() int64 {
	var info unix.Sysinfo_t
	if err := unix.Sysinfo(&info); err != nil {
		return math.MaxInt64
	}
	return int64(info.Totalram) * int64(info.Unit)
}
