//go:build !linux

package sys

// machineMemory is not known on this system. Config.MemoryLimit sets the limit.
func machineMemory() int64 { return 4 << 30 }
