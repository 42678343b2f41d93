package issuers

import (
	"errors"
	"fmt"
	"strings"

	"github.com/tidewire/tidewire/auth"
)

// identify returns the identity in the claims of a verified token.
func (c *Config) identify(claims map[string]any) (auth.Identity, error) {
	name, _ := claimAt(claims, c.NameClaim).(string)
	if name == "" {
		return auth.Identity{}, fmt.Errorf("its claim %s, which name-claim selects, is missing or not a string", c.NameClaim)
	}
	// At some issuers a user can enter any address. Some write the claim as a string.
	verified, said := claims["email_verified"]
	if isEmail := strings.TrimPrefix(c.NameClaim, "/") == "email"; isEmail && said && verified != true && verified != "true" {
		return auth.Identity{}, errors.New("the issuer has not verified its email address")
	}
	groups, err := c.groups(claims)
	if err != nil {
		return auth.Identity{}, err
	}
	return auth.FromIssuer(c.Prefix, name, groups)
}

// groups refuses what it cannot read: without the groups, an ACL that denies something to one of them would not apply.
func (c *Config) groups(claims map[string]any) (groups []string, err error) {
	malformed := fmt.Errorf("its claim %s is neither a string nor a list of strings", c.GroupsClaim)
	switch value := claimAt(claims, c.GroupsClaim).(type) {
	case nil:
		elsewhere, _ := claims["_claim_names"].(map[string]any) // OpenID Connect Core 5.6.2
		if claimAt(elsewhere, c.GroupsClaim) != nil {
			return nil, errors.New("it only refers to its groups, as some issuers do if there are too many: let the issuer send only those of this application")
		}
	case string:
		groups = []string{value}
	case []any:
		for _, one := range value {
			group, is := one.(string)
			if !is {
				return nil, malformed
			}
			groups = append(groups, group)
		}
	default:
		return nil, malformed
	}
	return groups, nil
}

var unescapePointer = strings.NewReplacer("~1", "/", "~0", "~")

// claimAt returns the claim with a name, or at a JSON pointer (RFC 6901) through objects. It returns nil if there is none.
func claimAt(claims map[string]any, name string) any {
	path, isPointer := strings.CutPrefix(name, "/")
	if !isPointer {
		return claims[name]
	}
	var at any = claims
	for step := range strings.SplitSeq(path, "/") {
		object, _ := at.(map[string]any)
		at = object[unescapePointer.Replace(step)]
	}
	return at
}
