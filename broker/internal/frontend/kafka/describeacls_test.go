package kafka_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
)

type aclFilter = kmsg.DescribeACLsRequest

// acls returns the ACLs that match the fields which a filter sets.
func (c *rawClient) acls(filter aclFilter, want *kerr.Error) (all []string) {
	c.t.Helper()
	filter.ResourceType, filter.ResourcePatternType = max(filter.ResourceType, 1), max(filter.ResourcePatternType, 1) // 1 is any
	filter.Operation, filter.PermissionType = max(filter.Operation, 1), max(filter.PermissionType, 1)
	told := askRaw[*kmsg.DescribeACLsResponse](c, &filter)
	wantCode(c.t, told.ErrorCode, told.ErrorMessage, want, "")
	for _, r := range told.Resources {
		for _, a := range r.ACLs {
			all = append(all, fmt.Sprintf("%s %s %s %s %s %s", a.Principal, a.PermissionType, a.Operation, r.ResourceType, r.ResourcePatternType, r.ResourceName))
		}
	}
	return all
}

func TestDescribeACLs(t *testing.T) {
	t.Parallel()
	ca := nodetest.NewCA(t)
	m := nodetest.NewMatrixOf(t, ca, nodetest.StartSecure(t, ca, withDoor))
	c := dialAsRole(m, m.Node, nodetest.Administrator)
	c.create("logs.eu.secret", 1)
	nodetest.AddRules(t, m.Node,
		nodetest.Allow("readers", auth.RightRead, "logs.**"),
		auth.Rule{Effect: auth.Member, Who: "ann", Role: "readers"},
		auth.Rule{Effect: auth.Deny, Who: "ann", Rights: []auth.Right{auth.RightRead}, Subject: "logs.*.secret"},
		nodetest.Allow("bob", auth.RightCreate, "b"),
		nodetest.Allow(auth.Everyone, auth.RightPublish, "logs.eu.secret"))
	const (
		annTop    = "User:ann ALLOW READ TOPIC LITERAL logs"
		annBelow  = "User:ann ALLOW READ TOPIC PREFIXED logs."
		annDenied = "User:ann DENY READ TOPIC LITERAL logs.eu.secret"
		admin     = "User:admin ALLOW ALL TOPIC LITERAL *"
		everyone  = "User:* ALLOW WRITE TOPIC LITERAL logs.eu.secret"
	)
	ann, secret := new("User:ann"), new("logs.eu.secret")
	for _, row := range []struct {
		filter aclFilter
		want   []string
	}{
		{aclFilter{Version: 2, Principal: ann}, []string{annTop, annBelow, annDenied}},
		{aclFilter{Version: 0, Principal: ann}, []string{annTop, annDenied}},
		{aclFilter{Version: 2, Principal: ann, ResourcePatternType: kmsg.ACLResourcePatternTypePrefixed}, []string{annBelow}},
		{aclFilter{Version: 2, Principal: new("User:admin")}, []string{admin, "User:admin ALLOW ALL CLUSTER LITERAL kafka-cluster"}},
		{aclFilter{Version: 2, ResourceName: secret}, []string{everyone, annDenied}},
		{aclFilter{Version: 2, ResourceName: secret, ResourcePatternType: kmsg.ACLResourcePatternTypeMatch},
			[]string{admin, annBelow, "User:readers ALLOW READ TOPIC PREFIXED logs.", everyone, annDenied}},
		{aclFilter{Version: 2, PermissionType: kmsg.ACLPermissionTypeDeny}, []string{annDenied}},
		{aclFilter{Version: 2, ResourceName: new("b"), Operation: kmsg.ACLOperationDelete}, []string{"User:bob ALLOW DELETE TOPIC LITERAL b"}},
		{aclFilter{Version: 2, ResourceType: kmsg.ACLResourceTypeGroup}, nil},
		{aclFilter{Version: 2, Host: new("10.0.0.1")}, nil},
	} {
		if got := c.acls(row.filter, nil); !slices.Equal(got, row.want) {
			t.Errorf("%+v:\n got %q\nwant %q", row.filter, got, row.want)
		}
	}
	if got := dialAsRole(m, m.Node, nodetest.Publisher).acls(aclFilter{Version: 2}, kerr.ClusterAuthorizationFailed); got != nil {
		t.Error(got)
	}
	dialRaw(t, loneNode(t)).acls(aclFilter{Version: 2}, kerr.SecurityDisabled)
}
