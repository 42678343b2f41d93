package kafka

import (
	"github.com/twmb/franz-go/pkg/kmsg"
)

// deleteGroups deletes consumer groups.
func (c *conn) deleteGroups(req *kmsg.DeleteGroupsRequest, resp *kmsg.DeleteGroupsResponse) {
	for _, group := range distinct(req.Groups) {
		err := c.caller.Groups().Delete(c.server.open, group)
		resp.Groups = append(resp.Groups, kmsg.DeleteGroupsResponseGroup{Group: group, ErrorCode: c.offsetCode(group, err)})
	}
}
