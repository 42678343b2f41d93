package kafka

import (
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/frontend/kafka/coordinator"
)

// listGroups lists the groups with members, and the consumers with positions. Clients ask all nodes, so only the coordinator names any.
func (c *conn) listGroups(req *kmsg.ListGroupsRequest, resp *kmsg.ListGroupsResponse) {
	if !c.door.Catalog.Leads() {
		if leader := c.door.Catalog.Group().Leader(); leader == "" || leader == c.door.Self {
			resp.ErrorCode = kerr.CoordinatorNotAvailable.Code
		}
		return
	}
	stored, err := c.storedGroups()
	if resp.ErrorCode = c.offsetCode(err); err != nil {
		return
	}
	groups := c.door.describeAll(func(all *coordinator.Coordinator) []string {
		return slices.DeleteFunc(all.Groups(), func(group string) bool { return !c.seesGroup(all, group) })
	})
	for _, name := range stored {
		if _, has := groups[name]; !has {
			groups[name] = withoutMembers
		}
	}
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		state := string(groups[name].State)
		if len(req.StatesFilter) == 0 || slices.ContainsFunc(req.StatesFilter, func(s string) bool { return strings.EqualFold(s, state) }) {
			resp.Groups = append(resp.Groups, kmsg.ListGroupsResponseGroup{Group: name, ProtocolType: groups[name].ProtocolType, GroupState: state})
		}
	}
}

// withoutMembers describes a group that has only offsets.
var withoutMembers = coordinator.Description{State: coordinator.Empty, ProtocolType: consumerProtocol}

// storedGroups returns the sorted names of the groups with offsets that the client may fetch.
func (c *conn) storedGroups() ([]string, error) {
	if err := c.caller.May(auth.Describe, ""); err != nil {
		return nil, err
	}
	return c.caller.WithOffsets(c.ctx)
}
