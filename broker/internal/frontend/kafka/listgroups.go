package kafka

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// listGroups lists the groups that have members or committed offsets. Clients ask all nodes, so only the coordinator
// returns any.
func (c *conn) listGroups(req *kmsg.ListGroupsRequest, resp *kmsg.ListGroupsResponse) {
	if !c.server.Catalog.Leads() {
		if leader := c.server.Catalog.Group().Leader(); leader == "" || leader == c.server.Self {
			resp.ErrorCode = kerr.CoordinatorNotAvailable.Code
		}
		return
	}
	groups, err := c.caller.Groups().List(c.ctx)
	if err == kerr.NotCoordinator { // clients do not expect that code here
		err = kerr.CoordinatorNotAvailable
	}
	resp.ErrorCode = c.offsetCode("", err)
	if err != nil {
		return
	}
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		state := string(groups[name].State)
		isState := func(s string) bool { return strings.EqualFold(s, state) }
		if len(req.StatesFilter) == 0 || slices.ContainsFunc(req.StatesFilter, isState) {
			resp.Groups = append(resp.Groups, kmsg.ListGroupsResponseGroup{
				Group:        name,
				ProtocolType: cmp.Or(groups[name].ProtocolType, consumerProtocol),
				GroupState:   state,
			})
		}
	}
}
