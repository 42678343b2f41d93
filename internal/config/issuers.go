package config

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/auth/issuers"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/internal/text/yamlfile"
)

// This file reads and writes the setting auth.issuers, the list of OIDC issuers. It is the only setting whose value is
// a list of mappings, so it has its own table of keys (issuerKeys) and its own parser.

const (
	issuersKey     = "auth.issuers"
	issuersExample = "[{prefix: corp, url: https://login.example.org, audience: tidewire}]"
)

// issuerKey describes one key of an item of auth.issuers.
type issuerKey struct {
	name       string
	doc        string
	byDefault  string // describes the default; empty if the key is required
	path       bool   // the value may name a file
	splitWords bool   // the list may be written as one string, with spaces or commas between the items

	field func(*broker.Issuer) any // returns a pointer to the key's field: a *string or a *[]string
}

// issuerKeys lists every key of an issuer. TestIssuerKeys fails if it lacks a field of broker.Issuer.
var issuerKeys = []issuerKey{
	{
		name:  "prefix",
		field: func(i *broker.Issuer) any { return &i.Prefix },
		doc:   "Begins the names from this issuer. With corp, a user is corp:ann, and a group is the role corp:group:admins.",
	},
	{
		name:      "url",
		byDefault: "the iss of the token in token-file",
		field:     func(i *broker.Issuer) any { return &i.URL },
		doc:       "URL of the issuer, exactly as in the claim iss of its tokens.",
	},
	{
		name:  "audience",
		field: func(i *broker.Issuer) any { return &i.Audiences },
		doc:   "One value or a list. The claim aud of a token must have one of them.",
	},
	{
		name:      "audience-claim",
		byDefault: "none",
		field:     func(i *broker.Issuer) any { return &i.AudienceClaim },
		doc:       "Claim that takes the place of aud in a token without aud, such as client_id for the access tokens of Amazon Cognito.",
	},
	{
		name:      "keys",
		byDefault: "found by discovery at url",
		path:      true,
		field:     func(i *broker.Issuer) any { return &i.Keys },
		doc:       "URL or file of the issuer's public keys, as a JWKS.",
	},
	{
		name:      "ca",
		byDefault: "the CAs of the system",
		path:      true,
		field:     func(i *broker.Issuer) any { return &i.CA },
		doc:       "PEM file with the CA of the issuer's TLS certificate.",
	},
	{
		name:      "token-file",
		byDefault: "none",
		path:      true,
		field:     func(i *broker.Issuer) any { return &i.TokenFile },
		doc:       "File with a bearer token that the node sends to the issuer. The node reads it for each request.",
	},
	{
		name:      "name-claim",
		byDefault: "sub",
		field:     func(i *broker.Issuer) any { return &i.NameClaim },
		doc:       "Claim with the name. A value that begins with / is a JSON pointer.",
	},
	{
		name:      "groups-claim",
		byDefault: "groups",
		field:     func(i *broker.Issuer) any { return &i.GroupsClaim },
		doc:       "Claim with a list of groups, or with one. A value that begins with / is a JSON pointer.",
	},
	{
		name:      "client-id",
		byDefault: "none",
		field:     func(i *broker.Issuer) any { return &i.ClientID },
		doc:       "Public OAuth client for tidewire login and the console. Without it, people cannot sign in through this issuer.",
	},
	{
		name:       "scopes",
		byDefault:  "openid, profile, email, offline_access",
		splitWords: true,
		field:      func(i *broker.Issuer) any { return &i.Scopes },
		doc:        "Scopes that people ask for when they sign in.",
	},
	{
		name:      "resource",
		byDefault: "none",
		field:     func(i *broker.Issuer) any { return &i.Resource },
		doc:       "Resource indicator (RFC 8707) that people send when they sign in.",
	},
}

// defaultText returns label followed by the key's default, or "required" if it has none.
func (k *issuerKey) defaultText(label string) string {
	if k.byDefault == "" {
		return "required"
	}
	return label + k.byDefault
}

// parseIssuers reads auth.issuers from a text in YAML or JSON, such as that of a variable. The problems name the origin
// of v as their place, without a line.
func parseIssuers(v value) ([]broker.Issuer, Problems) {
	r := &reader{name: v.Origin, inline: true}
	var documents []*yaml.Node
	b, bad := yamlfile.Text([]byte(strings.TrimSpace(v.Text)))
	if bad == nil {
		documents, bad = yamlfile.Parse(b)
	}
	switch {
	case bad != nil:
		r.problems.add(idType, v.Origin, "%s is not YAML or JSON: %s", issuersKey, bad.What)
	case len(documents) != 1:
		r.problems.add(idType, v.Origin, "%s must be one list, such as %s", issuersKey, issuersExample)
	default:
		return r.issuers(documents[0]), r.problems
	}
	return nil, r.problems
}

// issuers reads the list of issuers, and validates them. After a mistake it adds a problem to r and continues, so the
// result is complete only if r has no new problem.
func (r *reader) issuers(n *yaml.Node) (all []broker.Issuer) {
	list, ok := yamlfile.Items(n)
	if !ok {
		todo := "write it like " + issuersExample
		if _, isMapping := yamlfile.Pairs(n); isMapping {
			todo = "put a - before the first key of the issuer, or [ ] around its { }"
		}
		r.problems.add(idType, r.at(n), "%s is %s, but must be a list of issuers: %s",
			issuersKey, yamlfile.Describe(n), todo)
		return nil
	}
	allPlaces := make([]issuerPlaces, len(list))
	for i, item := range list {
		var issuer broker.Issuer
		issuer, allPlaces[i] = r.issuer(fmt.Sprintf("%s: issuer %d", issuersKey, i+1), item)
		all = append(all, issuer)
	}
	for _, e := range issuers.Validate(all) {
		places := allPlaces[e.Index]
		alreadyReported := places.item == "" || places.reported[e.Key]
		if !alreadyReported {
			r.problems.add(idConflict, cmp.Or(places.keys[e.Key], places.item), "%s: %.500v", issuersKey, e)
		}
	}
	return all
}

// issuerPlaces says where an issuer and its keys are written, for the messages about them.
type issuerPlaces struct {
	item     string            // the place of the issuer; empty if the item is not a mapping
	keys     map[string]string // the place of each key
	reported map[string]bool   // the keys that have a problem already, and need no second one
}

// issuer reads one item of the list. label begins the messages about it, such as "auth.issuers: issuer 2".
func (r *reader) issuer(label string, n *yaml.Node) (issuer broker.Issuer, places issuerPlaces) {
	pairs, ok := yamlfile.Pairs(n)
	if !ok {
		r.problems.add(idType, r.at(n), "%s is %s, but must have keys, as in %s",
			label, yamlfile.Describe(n), issuersExample)
		return issuer, places
	}
	places = issuerPlaces{item: r.at(n), keys: map[string]string{}, reported: map[string]bool{}}
	for _, pair := range pairs {
		where := r.at(pair.Key)
		name, ok := pair.Name()
		index := slices.Index(issuerKeyNames(), name)
		switch {
		case !ok:
			r.problems.add(idType, where, "%s: a key is %s: keys are plain words", label, yamlfile.Describe(pair.Key))
		case index < 0:
			todo := "an issuer has " + strings.Join(issuerKeyNames(), ", ")
			typed := strings.ToLower(name[:min(len(name), maxKey)])
			if near := prose.Nearest(typed, issuerKeyNames()); near != "" {
				todo = "did you mean " + near + "?"
				places.reported[near] = true
			}
			r.problems.add(idUnknown, where, "%s: %.*q is not a key: %s", label, maxKey, name, todo)
		case places.keys[name] != "":
			r.problems.add(idTwice, where,
				"%s: %s is already set at %s: keep one of them, or begin the next issuer with a -",
				label, name, places.keys[name])
		default:
			before := len(r.problems)
			r.issuerValue(label+": "+name, &issuerKeys[index], &issuer, pair.Value)
			places.keys[name] = where
			places.reported[name] = len(r.problems) > before
		}
	}
	return issuer, places
}

// issuerValue reads the value of k into issuer.
func (r *reader) issuerValue(label string, k *issuerKey, issuer *broker.Issuer, n *yaml.Node) {
	switch field := k.field(issuer).(type) {
	case *string:
		*field, _ = r.issuerText(label, k, n)
	case *[]string:
		list, ok := yamlfile.Items(n)
		if !ok { // a single value stands for the list
			text, _ := r.issuerText(label, k, n)
			switch {
			case k.splitWords:
				*field = strings.Fields(strings.ReplaceAll(text, ",", " "))
			case strings.Contains(text, ","):
				r.problems.add(idType, r.at(n), `%s has a comma: write [a, b] for two values, or ["a,b"] for one`, label)
			case text != "":
				*field = []string{text}
			}
			return
		}
		if len(list) == 0 {
			r.problems.add(idType, r.at(n), "%s is an empty list: give at least one value", label)
		}
		for _, item := range list {
			text, ok := r.issuerText(label+": an item", k, item)
			if ok && text == "" {
				r.problems.add(idType, r.at(item), "%s: an item is empty: remove it", label)
			}
			*field = append(*field, text)
		}
	}
}

// issuerText reads a single value by the rules of other settings. It returns false after it has reported a problem.
func (r *reader) issuerText(label string, k *issuerKey, n *yaml.Node) (string, bool) {
	text, ok := scalar(n, k.path)
	if !ok {
		r.problems.add(idType, r.at(n), "%s is %s, but must be a single value", label, yamlfile.Describe(n))
		return "", false
	}
	if creds.HideTokens(text) != text { // the value contains a token, which config show would print
		r.problems.add(idType, r.at(n), "%s is a token: put it into a file, and name that in token-file", label)
		return "", false
	}
	parse := ParseText
	if k.path {
		parse = ParsePath
	}
	text, err := parse(text)
	if err != nil {
		r.problems.add(idType, r.at(n), "%s: %.500s", label, err)
		return "", false
	}
	return text, true
}

func issuerKeyNames() (names []string) {
	for _, k := range issuerKeys {
		names = append(names, k.name)
	}
	return names
}

// issuersText writes the list as one line of JSON that parseIssuers reads, or returns "" if it is empty.
func issuersText(all []broker.Issuer) string {
	if len(all) == 0 {
		return ""
	}
	var items []string
	for i := range all {
		var pairs []string
		for _, k := range issuerKeys {
			var b bytes.Buffer
			e := json.NewEncoder(&b)
			e.SetEscapeHTML(false)
			_ = e.Encode(k.field(&all[i])) // strings cannot fail
			text := strings.TrimSpace(b.String())
			unset := text == `""` || text == "null" || text == "[]"
			if !unset {
				pairs = append(pairs, fmt.Sprintf("%q: %s", k.name, text))
			}
		}
		items = append(items, "{"+strings.Join(pairs, ", ")+"}")
	}
	return "[" + strings.Join(items, ", ") + "]"
}

// issuerSchema returns the JSON schema of an item of the list.
func issuerSchema() map[string]any {
	properties := map[string]any{}
	var required []string
	for _, k := range issuerKeys {
		p := map[string]any{"description": k.doc, "type": "string"}
		if _, list := k.field(new(broker.Issuer)).(*[]string); list {
			p["type"] = []string{"string", "array"}
			p["items"] = map[string]any{"type": "string"}
			p["minItems"] = 1
		}
		if k.byDefault == "" {
			required = append(required, k.name)
		} else {
			p["description"] = k.doc + " Default: " + k.byDefault + "."
		}
		properties[k.name] = p
	}
	return map[string]any{"type": "object", "additionalProperties": false, "properties": properties, "required": required}
}
