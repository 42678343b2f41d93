package issuers

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/auth"
)

// identify returns the identity in the claims of a verified token.
func (c *Config) identify(claims map[string]any) (auth.Identity, error) {
	value, err := claimAt(claims, c.NameClaim)
	if err != nil {
		return auth.Identity{}, fmt.Errorf("name-claim %w", err)
	}
	name, _ := value.(string)
	if name == "" {
		return auth.Identity{}, fmt.Errorf("its claim %s, which name-claim selects, is missing or not a string",
			c.NameClaim)
	}
	// At some issuers a user can enter any address.
	verified, hasClaim := claims["email_verified"]
	if selects(c.NameClaim, "email") && hasClaim && !isTrue(verified) {
		return auth.Identity{}, errors.New("the issuer has not verified its email address")
	}
	groups, err := c.groups(claims)
	if err != nil {
		return auth.Identity{}, err
	}
	return auth.FromIssuer(c.Prefix, name, groups)
}

var errGroupsElsewhere = errors.New("it only refers to its groups, as some issuers do if there are too many: " +
	"let the issuer send only those of this application")

// groups returns the groups in the claims. It fails if it cannot read them all, because an ACL that denies something to
// a missed group would not apply.
func (c *Config) groups(claims map[string]any) ([]string, error) {
	elsewhere, _ := claims["_claim_names"].(map[string]any) // OpenID Connect Core 5.6.2
	if _, refers := elsewhere[stepsOf(c.GroupsClaim)[0]]; refers {
		return nil, errGroupsElsewhere
	}
	value, err := claimAt(claims, c.GroupsClaim)
	if err != nil {
		return nil, fmt.Errorf("groups-claim %w", err)
	}
	groups, ok := stringsIn(value)
	if !ok {
		return nil, fmt.Errorf("its claim %s, which groups-claim selects, is neither a string nor a list of strings",
			c.GroupsClaim)
	}
	if text, isString := value.(string); isString && c.joinsGroups(text) {
		return nil, fmt.Errorf("its claim %s, which groups-claim selects, may have several groups in one string: "+
			"let the issuer send a list", c.GroupsClaim)
	}
	namesNone := strings.Join(groups, "") == ""
	if namesNone && selects(c.GroupsClaim, "groups") && isTrue(claims["hasgroups"]) { // Microsoft Entra ID
		return nil, errGroupsElsewhere
	}
	return groups, nil
}

// joinsGroups reports whether a groups claim that is one string looks like a list.
func (c *Config) joinsGroups(text string) bool {
	isScope := selects(c.GroupsClaim, "scope") || selects(c.GroupsClaim, "scp") // RFC 8693, 4.2
	isLDAPName := strings.Contains(text, "=")                                   // CN=web,DC=example
	switch {
	case strings.HasPrefix(text, "["):
		return true
	case isScope:
		return strings.Contains(text, " ")
	}
	return strings.Contains(text, ",") && !isLDAPName
}

// audiences returns the services that a token is for. It returns none if the claim is malformed.
func (c *Config) audiences(claims map[string]any) []string {
	value := claims["aud"]
	if value == nil && c.AudienceClaim != "" {
		value, _ = claimAt(claims, c.AudienceClaim)
	}
	all, _ := stringsIn(value)
	return all
}

// isTrue reports whether a claim is true. Some issuers write that as a string.
func isTrue(claim any) bool {
	text, _ := claim.(string)
	return claim == true || strings.EqualFold(text, "true")
}

// stringsIn returns the strings of a claim that is missing, a string or a list of strings. ok is false for any other.
func stringsIn(claim any) (all []string, ok bool) {
	switch claim := claim.(type) {
	case nil:
		return nil, true
	case string:
		return []string{claim}, true
	case []any:
		for _, one := range claim {
			text, is := one.(string)
			if !is {
				return nil, false
			}
			all = append(all, text)
		}
		return all, true
	}
	return nil, false
}

var (
	escapePointer   = strings.NewReplacer("/", "~1", "~", "~0")
	unescapePointer = strings.NewReplacer("~1", "/", "~0", "~")
)

// stepsOf returns the names on the way to the claim that a setting selects, which is a name or a JSON pointer (RFC 6901).
func stepsOf(setting string) []string {
	path, isPointer := strings.CutPrefix(setting, "/")
	if !isPointer {
		return []string{setting}
	}
	steps := strings.Split(path, "/")
	for i := range steps {
		steps[i] = unescapePointer.Replace(steps[i])
	}
	return steps
}

// selects reports whether a setting selects the top-level claim with this name.
func selects(setting, name string) bool { return slices.Equal(stepsOf(setting), []string{name}) }

// claimAt returns the claim that a setting selects, or nil if the token has none. It fails if the token may have the
// claim in a place that the setting does not reach. The error continues a sentence that begins with the setting's name.
func claimAt(claims map[string]any, setting string) (any, error) {
	var at any = claims
	for _, step := range stepsOf(setting) {
		object, isObject := at.(map[string]any)
		if at != nil && !isObject {
			return nil, fmt.Errorf("%s leads through a claim that is not an object", setting)
		}
		at = object[step]
	}
	if at != nil {
		return at, nil
	}
	// A claim at a similar path only yields an error with a hint. If the node used it, its groups could grant
	// permissions that the operator has not intended.
	if pointer := pointerFor(claims, strings.TrimLeft(setting, "$./")); pointer != "" {
		return nil, fmt.Errorf(
			"%s selects no claim, but the token has one at %s: let the operator set it to that JSON pointer",
			setting, pointer)
	}
	return nil, nil
}

// pointerFor returns the JSON pointer of the claim at a path with dots or slashes between its names, or "" if there is
// none. A name may have dots itself, as kubernetes.io does.
func pointerFor(object map[string]any, path string) string {
	for _, name := range slices.Sorted(maps.Keys(object)) {
		rest, begins := strings.CutPrefix(path, name)
		if !begins || object[name] == nil {
			continue
		}
		step := "/" + escapePointer.Replace(name)
		if rest == "" {
			return step
		}
		inner, _ := object[name].(map[string]any)
		separated := rest[0] == '.' || rest[0] == '/'
		if !separated {
			continue
		}
		if below := pointerFor(inner, rest[1:]); below != "" {
			return step + below
		}
	}
	return ""
}
