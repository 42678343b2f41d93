package kafka

import (
	"path/filepath"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/auth"
)

// replicaCost is about how many bytes a replica takes in a response to DescribeLogDirs.
const replicaCost = 128

// describeLogDirs reports the sizes of this node's replicas, for the streams that the client may see. As in Kafka, they
// leave out object storage, and a refusal has no directory.
func (c *conn) describeLogDirs(req *kmsg.DescribeLogDirsRequest, resp *kmsg.DescribeLogDirsResponse) {
	total, free, err := c.caller.DiskSpace()
	if err != nil {
		resp.ErrorCode = c.refuse(kerr.ClusterAuthorizationFailed, c.server.WireError(err).Message, err)
		return
	}
	local := c.server.replicas.Partitions.All()
	dir := kmsg.DescribeLogDirsResponseDir{Dir: c.logDir(), TotalBytes: total, UsableBytes: free}
	dir.ErrorCode = c.errorCode(c.requestMemory.Take(int64(len(local)) * replicaCost))
	if dir.ErrorCode != 0 {
		resp.Dirs = append(resp.Dirs, dir)
		return
	}
	asked := make(map[string][]int32)
	for _, t := range req.Topics {
		asked[t.Topic] = append(asked[t.Topic], t.Partitions...)
	}
	sees := c.server.guard.Sees(&c.id)
	for _, st := range c.server.Catalog.State().Living() {
		result := kmsg.DescribeLogDirsResponseDirTopic{Topic: st.Name}
		for number := range int32(len(st.Partitions)) {
			p := local[replica.Key{Stream: st.ID, Number: uint32(number)}]
			if p != nil && !p.Gone.Load() && (req.Topics == nil || slices.Contains(asked[st.Name], number)) {
				result.Partitions = append(result.Partitions, kmsg.DescribeLogDirsResponseDirTopicPartition{
					Partition: number,
					Size:      int64(p.State().Bytes),
				})
			}
		}
		if result.Partitions != nil && sees(st) {
			dir.Topics = append(dir.Topics, result)
		}
	}
	resp.Dirs = append(resp.Dirs, dir)
}

// logDir returns the data directory, or a placeholder for a client that may not read the node's configuration.
func (c *conn) logDir() string {
	dir, err := filepath.Abs(c.server.Config().DataDir)
	if err != nil || !c.caller.Could(auth.DescribeConfig, "") {
		return "/tidewire"
	}
	return dir
}
