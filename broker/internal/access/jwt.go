package access

import (
	"context"
	"fmt"
	"net"
	"slices"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/issuers"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// KeepIssuers keeps the public keys of the OIDC issuers current, until the node stops.
func (gd *Guard) KeepIssuers(others issuers.Others) {
	gd.Issuers.Run(gd.Ctx, func(ctx context.Context, _, address string) (net.Conn, error) {
		return gd.Host.Dial(ctx, address, issuers.FetchTime)
	}, others)
}

// identifyJWT replaces id with the identity in the JWT that verify checks. A client that also has a certificate acts as
// the holder of the JWT.
func (gd *Guard) identifyJWT(id *auth.Identity, verify func() (auth.Identity, error)) error {
	if err := gd.mayShowToken(id); err != nil {
		return err
	}
	holder, err := verify()
	if err != nil {
		return err
	}
	holder.Remote = id.Remote
	holder.Key = id.Key
	if err := gd.checkShutOut(gd.Catalog.State().CurrentAccess(), &holder); err != nil {
		return err
	}
	*id = holder
	return nil
}

// shutNames caches the names to which an ACL denies everything, for one version of the ACLs.
type shutNames struct {
	of    *catalog.Access
	names []string
	rules []uint64 // the ACL for each name
}

// checkShutOut returns an error if an ACL denies everything to the holder of a JWT. Such an ACL takes the place of a
// revocation, which could not stop the issuer from making the next token.
func (gd *Guard) checkShutOut(a *catalog.Access, id *auth.Identity) error {
	shut := gd.shutOut.Load()
	if shut == nil || shut.of != a {
		shut = &shutNames{of: a}
		for i := range a.Rules {
			if r := &a.Rules[i]; r.DeniesAll() {
				holders := auth.Holders(a.Rules, r.Who)
				shut.names = append(shut.names, holders...)
				shut.rules = append(shut.rules, slices.Repeat([]uint64{r.ID}, len(holders))...)
			}
		}
		gd.shutOut.Store(shut)
	}
	if !auth.Holds(shut.names, id.Principal()) { // the usual case, in one pass over the groups
		return nil
	}
	for i := range shut.names {
		if auth.Holds(shut.names[i:i+1], id.Principal()) {
			return &wire.Error{
				Code:   wire.CodeAuth,
				Detail: wire.DetailShutOut,
				Message: fmt.Sprintf(
					"%s is shut out by ACL %d: an administrator can remove the ACL with `tidewire acl rm %[2]d`", id.Name, shut.rules[i]),
			}
		}
	}
	return nil
}

// maxStoredGroups is the size, in bytes, up to which the catalog stores all of a client's groups with a consumer or a
// member. A longer list is shortened.
const maxStoredGroups = 1 << 10

// ToStore returns a form of the identity for the catalog, which does not expire with its JWT. If the client has many
// groups, it keeps only those that an ACL or a quota names now. So it suits a client that shows its token again before
// it gets records.
func (gd *Guard) ToStore(id auth.Identity) auth.Identity { return gd.storable(id, auth.Relevant) }

// AsCreator does what ToStore does, for the creator of a push consumer. It shortens the groups with auth.Shorten,
// because a later deny for any of them must stop the consumer.
func (gd *Guard) AsCreator(id auth.Identity) auth.Identity { return gd.storable(id, auth.Shorten) }

// storable removes the expiry from an identity, and applies shorten to a long list of groups.
func (gd *Guard) storable(id auth.Identity, shorten func(string, []auth.Rule, []auth.Quota) string) auth.Identity {
	id = issuers.Relayed(id)
	if len(id.WithGroups) > maxStoredGroups {
		a := gd.Catalog.State().CurrentAccess()
		id.WithGroups = shorten(id.WithGroups, a.Rules, a.Quotas)
	}
	return id
}
