package sys

import "github.com/tidewire/tidewire/internal/config/cgroup"

// AvailableMemory returns how many bytes a process may use: the memory of the machine, or the lowest limit of its
// cgroups if that is less. After an error, the result is still valid, but there may be a lower limit.
func AvailableMemory(cgroups cgroup.Files) (int64, error) {
	limit, err := cgroups.Memory()
	return min(machineMemory(), limit), err
}
