package auth

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode"
)

// MethodOIDC is the Method of an identity that a JWT has proved.
const MethodOIDC = "oidc"

// nameSeparator separates the names in a principal.
const nameSeparator = ","

// maxPrincipal is the size of the largest principal, in bytes. Nodes send it to each other.
const maxPrincipal = 32 << 10

// groupMark follows the prefix in the name of a group.
const groupMark = "group:"

// Principal returns the name with the groups. ACLs and quotas apply to all of them.
func (id *Identity) Principal() string { return cmp.Or(id.WithGroups, id.Name) }

// Groups returns the roles that the issuer gives the client, sorted.
func (id *Identity) Groups() []string { return strings.Split(id.Principal(), nameSeparator)[1:] }

// NameIn returns the name in a principal.
func NameIn(principal string) string {
	name, _, _ := strings.Cut(principal, nameSeparator)
	return name
}

// Relevant returns a principal without the groups that none of the rules and quotas names, in any spelling.
func Relevant(principal string, rules []Rule, quotas []Quota) string {
	named := map[string]bool{fold(NameIn(principal)): true}
	for i := range rules {
		named[fold(rules[i].Who)] = true
	}
	for i := range quotas {
		named[fold(quotas[i].Who)] = true
	}
	return strings.Join(slices.DeleteFunc(strings.Split(principal, nameSeparator), func(name string) bool {
		return !named[fold(name)]
	}), nameSeparator)
}

// Holds reports whether one of the names in a principal is among holders. It ignores the case of an issuer's names, so
// it is for quotas and denies.
func Holds(holders []string, principal string) bool {
	if len(holders) == 0 {
		return false
	}
	principal = fold(principal)
	return slices.ContainsFunc(holders, func(name string) bool {
		name = fold(name)
		return NameIn(principal) == name || strings.HasSuffix(principal, nameSeparator+name) ||
			strings.Contains(principal, nameSeparator+name+nameSeparator)
	})
}

// FromIssuer returns the identity for the claims of a JWT: PREFIX:NAME, with the roles PREFIX:group:GROUP. Different
// claims give different names, and no user gets the name of a group. It leaves out groups whose names are too long for
// any rule.
func FromIssuer(prefix, name string, groups []string) (Identity, error) {
	name = escapeClaim(name)
	if rest, likeGroup := strings.CutPrefix(name, groupMark); likeGroup {
		name = "group%3A" + rest
	}
	id := Identity{Name: prefix + ":" + name, Method: MethodOIDC}
	if err := checkName(id.Name); err != nil {
		return Identity{}, err
	}
	var roles []string
	for _, group := range groups {
		if role := prefix + ":" + groupMark + escapeClaim(group); group != "" && len(role) <= maxName {
			roles = append(roles, role)
		}
	}
	slices.Sort(roles)
	if len(roles) > 0 {
		id.WithGroups = id.Name + nameSeparator + strings.Join(slices.Compact(roles), nameSeparator)
	}
	if len(id.WithGroups) > maxPrincipal {
		return Identity{}, fmt.Errorf("the names of its %d groups have %d bytes, and the limit is %d",
			len(roles), len(id.WithGroups), maxPrincipal)
	}
	return id, nil
}

// escapeAdvice tells how to write a name that looks like that of an issuer's user or group.
func escapeAdvice(name string) string {
	if !strings.Contains(name, ":") {
		return ""
	}
	return fmt.Sprintf("; the names of an issuer have them percent-encoded, as in %s", escapeClaim(name))
}

// escapeClaim percent-encodes the characters that a name cannot have, or that a terminal would not show.
func escapeClaim(claim string) string {
	var out strings.Builder
	for _, r := range claim {
		if unicode.IsPrint(r) && !strings.ContainsRune(" ,*%", r) {
			out.WriteRune(r)
			continue
		}
		for _, b := range []byte(string(r)) {
			fmt.Fprintf(&out, "%%%02X", b)
		}
	}
	return out.String()
}
