package kafka

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// aclCost is about how many bytes an ACL takes in a response, without its names.
	aclCost = 256
	// anyName stands for every topic, user or host.
	anyName = "*"
)

// resource is what an ACL of Kafka is about.
type resource struct {
	kind    kmsg.ACLResourceType
	pattern kmsg.ACLResourcePatternType
	name    string
}

// acl is an ACL of Kafka. It holds for every host.
type acl struct {
	resource
	principal  string
	operation  kmsg.ACLOperation
	permission kmsg.ACLPermissionType
}

// operations has what each right lets a Kafka client do with a topic.
var operations = map[auth.Right][]kmsg.ACLOperation{
	auth.RightPublish: {kmsg.ACLOperationWrite},
	auth.RightRead:    {kmsg.ACLOperationRead},
	auth.RightCreate: {
		kmsg.ACLOperationCreate,
		kmsg.ACLOperationDelete,
		kmsg.ACLOperationAlter,
		kmsg.ACLOperationAlterConfigs,
	},
	auth.RightAdmin: {kmsg.ACLOperationAll},
}

// describeACLs lists the node's access rules, translated to Kafka ACLs.
func (c *conn) describeACLs(req *kmsg.DescribeACLsRequest, resp *kmsg.DescribeACLsResponse) {
	found, err := c.findACLs(req)
	resp.ErrorCode, resp.ErrorMessage = c.failure(err)
	for i, a := range found {
		if i == 0 || a.resource != found[i-1].resource {
			resp.Resources = append(resp.Resources, kmsg.DescribeACLsResponseResource{
				ResourceType:        a.kind,
				ResourceName:        a.name,
				ResourcePatternType: a.pattern,
			})
		}
		last := &resp.Resources[len(resp.Resources)-1]
		last.ACLs = append(last.ACLs, kmsg.DescribeACLsResponseResourceACL{
			Principal:      a.principal,
			Host:           anyName,
			Operation:      a.operation,
			PermissionType: a.permission,
		})
	}
}

// findACLs returns the ACLs that a request asks for, sorted by their resources.
func (c *conn) findACLs(req *kmsg.DescribeACLsRequest) ([]acl, error) {
	if err := c.caller.May(auth.DescribeAccess, ""); codes[c.server.CodeOf(err)] == kerr.TopicAuthorizationFailed {
		return nil, refused(kerr.ClusterAuthorizationFailed, "%v", err)
	} else if err != nil {
		return nil, err
	}
	if !c.server.guard.ByRules() {
		return nil, refused(kerr.SecurityDisabled,
			"This node does not decide by ACLs: it has no certificates, or its program authorizes clients.")
	}
	state := c.server.Catalog.State()
	found := make(map[acl]bool)
	for a := range aclsOf(state) {
		if !found[a] && a.matches(req) {
			if err := c.requestMemory.Take(int64(aclCost + 2*(len(a.name)+len(a.principal)))); err != nil {
				return nil, err
			}
			found[a] = true
		}
	}
	return slices.SortedFunc(maps.Keys(found), func(a, b acl) int {
		return cmp.Or(cmp.Compare(a.kind, b.kind), cmp.Compare(a.name, b.name), cmp.Compare(a.pattern, b.pattern),
			cmp.Compare(a.principal, b.principal), cmp.Compare(a.operation, b.operation),
			cmp.Compare(a.permission, b.permission))
	}), nil
}

// aclsOf yields the rules as ACLs of Kafka, some more than once. Kafka has no roles, so a member gets the ACLs of its
// roles.
func aclsOf(state *catalog.State) iter.Seq[acl] {
	rules := state.CurrentAccess().Rules
	names := make(map[string]bool)
	byRule := make(map[uint64][]acl) // the ACLs of each rule by its ID, without a principal
	for _, r := range rules {
		names[r.Who] = true
		byRule[r.ID] = aclsOfRule(state, &r)
	}
	return func(yield func(acl) bool) {
		for who := range names {
			principal := "User:" + creds.HideTokens(who)
			for _, r := range auth.Concerning(rules, who) {
				if r.Who == auth.Everyone && who != auth.Everyone { // such a rule is listed once, not for each user
					continue
				}
				for _, a := range byRule[r.ID] {
					a.principal = principal
					if !yield(a) {
						return
					}
				}
			}
		}
	}
}

// aclsOfRule translates one rule to ACLs without a principal.
func aclsOfRule(state *catalog.State, r *auth.Rule) (all []acl) {
	permission := kmsg.ACLPermissionTypeAllow
	if r.Effect == auth.Deny {
		permission = kmsg.ACLPermissionTypeDeny
	}
	for _, filter := range r.Filters() {
		for _, topic := range topicsFor(state, filter) {
			for _, right := range r.Rights {
				for _, operation := range operations[right] {
					all = append(all, acl{resource: topic, operation: operation, permission: permission})
				}
			}
		}
	}
	// What concerns the cluster needs admin on all subjects, so a rule that denies it for any subject takes that away.
	if slices.Contains(r.Rights, auth.RightAdmin) && (r.Subject == ">" || r.Effect == auth.Deny) {
		cluster := resource{
			kind:    kmsg.ACLResourceTypeCluster,
			pattern: kmsg.ACLResourcePatternTypeLiteral,
			name:    "kafka-cluster",
		}
		all = append(all, acl{resource: cluster, operation: kmsg.ACLOperationAll, permission: permission})
	}
	return all
}

// topicsFor translates a subject filter to topic resources. Kafka has no pattern for a filter with "*", so such a
// filter becomes the list of existing topics that match it.
func topicsFor(state *catalog.State, filter string) (all []resource) {
	add := func(pattern kmsg.ACLResourcePatternType, name string) {
		all = append(all, resource{kind: kmsg.ACLResourceTypeTopic, pattern: pattern, name: creds.HideTokens(name)})
	}
	switch prefix, isPrefix := strings.CutSuffix(filter, ">"); {
	case filter == ">":
		add(kmsg.ACLResourcePatternTypeLiteral, anyName)
	case strings.Contains(filter, "*"):
		for _, st := range state.Living() {
			if wire.Match(filter, st.Name) {
				add(kmsg.ACLResourcePatternTypeLiteral, st.Name)
			}
		}
	case isPrefix:
		add(kmsg.ACLResourcePatternTypePrefixed, prefix)
	default:
		add(kmsg.ACLResourcePatternTypeLiteral, filter)
	}
	return all
}

// matches reports whether a request asks for this ACL. It follows Kafka's AclBindingFilter.
func (a *acl) matches(req *kmsg.DescribeACLsRequest) bool {
	is := func(asked *string, value string) bool { return asked == nil || *asked == value }
	pattern := req.ResourcePatternType
	nameMatches := is(req.ResourceName, a.name)
	if req.Version == 0 {
		pattern = kmsg.ACLResourcePatternTypeLiteral
	}
	switch {
	case pattern != kmsg.ACLResourcePatternTypeMatch:
		nameMatches = nameMatches && (pattern == kmsg.ACLResourcePatternTypeAny || pattern == a.pattern)
	case a.pattern == kmsg.ACLResourcePatternTypePrefixed:
		nameMatches = nameMatches || strings.HasPrefix(*req.ResourceName, a.name)
	default:
		nameMatches = nameMatches || a.name == anyName
	}
	kind := req.ResourceType == kmsg.ACLResourceTypeAny || req.ResourceType == a.kind
	operation := req.Operation == kmsg.ACLOperationAny || req.Operation == a.operation
	permission := req.PermissionType == kmsg.ACLPermissionTypeAny || req.PermissionType == a.permission
	return kind && nameMatches && operation && permission && is(req.Principal, a.principal) && is(req.Host, anyName)
}
