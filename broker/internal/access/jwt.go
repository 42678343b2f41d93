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

// KeepIssuers keeps the keys of the issuers current, until the node stops.
func (gd *Guard) KeepIssuers(others issuers.Others) {
	gd.Issuers.Run(gd.Ctx, func(ctx context.Context, _, address string) (net.Conn, error) {
		return gd.Host.Dial(ctx, address, issuers.FetchTime)
	}, others)
}

// identifyJWT makes id that of the holder of the JWT that verify checks. A client that also has a certificate acts as
// that holder.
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
	if err := gd.shutOut(gd.Catalog.State().CurrentAccess(), &holder); err != nil {
		return err
	}
	*id = holder
	return nil
}

// shutNames are the names that some ACLs shut out.
type shutNames struct {
	of    *catalog.Access
	names []string
	rules []uint64 // the ACL for each name
}

// shutOut returns an error if an ACL denies everything to the holder of a JWT. This takes the place of a revocation,
// which could not stop the issuer from making the next token.
func (gd *Guard) shutOut(a *catalog.Access, id *auth.Identity) error {
	shut := gd.shut.Load()
	if shut == nil || shut.of != a {
		shut = &shutNames{of: a}
		for i := range a.Rules {
			if r := &a.Rules[i]; r.DeniesAll() {
				holders := auth.Holders(a.Rules, r.Who)
				shut.names, shut.rules = append(shut.names, holders...), append(shut.rules, slices.Repeat([]uint64{r.ID}, len(holders))...)
			}
		}
		gd.shut.Store(shut)
	}
	if !auth.Holds(shut.names, id.Principal()) { // the usual case, in one pass over the groups
		return nil
	}
	for i := range shut.names {
		if auth.Holds(shut.names[i:i+1], id.Principal()) {
			return &wire.Error{Code: wire.CodeAuth, Detail: wire.DetailShutOut, Message: fmt.Sprintf(
				"%s is shut out by ACL %d: an administrator can remove the ACL with `tidewire acl rm %[2]d`", id.Name, shut.rules[i])}
		}
	}
	return nil
}

// mostStored is how many bytes of groups the catalog keeps with a consumer or a member, whatever the ACLs say.
const mostStored = 1 << 10

// ToStore returns an identity for the catalog, which does not expire with its JWT. Of many groups, it has only those
// that an ACL or a quota names now. So it suits a client that shows its token again before it gets records.
func (gd *Guard) ToStore(id auth.Identity) auth.Identity { return gd.lasting(id, auth.Relevant) }

// AsCreator is ToStore for the creator of a push consumer, which a later deny for any of its groups must stop.
func (gd *Guard) AsCreator(id auth.Identity) auth.Identity { return gd.lasting(id, auth.Shorten) }

func (gd *Guard) lasting(id auth.Identity, shorten func(string, []auth.Rule, []auth.Quota) string) auth.Identity {
	id = issuers.Relayed(id)
	if len(id.WithGroups) > mostStored {
		a := gd.Catalog.State().CurrentAccess()
		id.WithGroups = shorten(id.WithGroups, a.Rules, a.Quotas)
	}
	return id
}
