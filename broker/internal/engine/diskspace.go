package engine

import "github.com/tidewire/tidewire/internal/auth"

// DiskSpace returns the size of this node's disk and its free space, in bytes. The client must be allowed to describe
// the node and to list streams.
func (c *Caller) DiskSpace() (total, free int64, err error) {
	for _, action := range []auth.Action{auth.DescribeNode, auth.Describe} {
		if err := c.May(action, ""); err != nil {
			return 0, 0, err
		}
	}
	disk := c.engine.disk.State()
	return disk.Total, disk.Free, nil
}
