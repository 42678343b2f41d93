//go:build !linux

package sys

// machineMemory assumes 4 GiB, because the size is not known on this system. Config.MemoryLimit sets the limit.
func machineMemory() int64 { return 4 << 30 }
