package kafka

import (
	"github.com/twmb/franz-go/pkg/kmsg"
)

func (c *conn) deleteGroups(req *kmsg.DeleteGroupsRequest, resp *kmsg.DeleteGroupsResponse) {
	for _, group := range distinct(req.Groups) {
		resp.Groups = append(resp.Groups, kmsg.DeleteGroupsResponseGroup{Group: group, ErrorCode: c.offsetCode(group, c.caller.Groups().Delete(c.server.open, group))})
	}
}
