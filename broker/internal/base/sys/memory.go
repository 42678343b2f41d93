package sys

import "github.com/tidewire/tidewire/internal/config/cgroup"

// AvailableMemory returns how many bytes a process may use: the memory of the machine, or the limit of its smallest cgroup.
// With an error, there may be a lower limit.
func AvailableMemory(cgroups cgroup.Files) (int64, error) {
	limit, err := cgroups.Memory()
	return min(machineMemory(), limit), err
}
