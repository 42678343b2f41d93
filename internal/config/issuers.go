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

const (
	issuersKey     = "auth.issuers"
	issuersExample = "[{prefix: corp, url: https://login.example.org, audience: tidewire}]"
)

// issuerKey describes one key of an item of auth.issuers.
type issuerKey struct {
	name      string
	doc       string
	byDefault string // empty: the key is required
	path      bool   // the value may name a file
	words     bool   // spaces and commas separate the items of a single value

	field func(*broker.Issuer) any // *string or *[]string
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
		name:      "scopes",
		byDefault: "openid, profile, email, offline_access",
		words:     true,
		field:     func(i *broker.Issuer) any { return &i.Scopes },
		doc:       "Scopes that people ask for when they sign in.",
	},
	{
		name:      "resource",
		byDefault: "none",
		field:     func(i *broker.Issuer) any { return &i.Resource },
		doc:       "Resource indicator (RFC 8707) that people send when they sign in.",
	},
}

// defaultText returns the default after label, or says that k is required.
func (k *issuerKey) defaultText(label string) string {
	if k.byDefault == "" {
		return "required"
	}
	return label + k.byDefault
}

// parseIssuers reads auth.issuers from a text in YAML or JSON, such as that of a variable. All problems are at the
// origin of v.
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

// issuers reads the list. After a mistake it continues, so the result is complete only if r has no new problem.
func (r *reader) issuers(n *yaml.Node) (all []broker.Issuer) {
	list, ok := yamlfile.Items(n)
	if !ok {
		todo := "write it like " + issuersExample
		if _, one := yamlfile.Pairs(n); one {
			todo = "put a - before the first key of the issuer, or [ ] around its { }"
		}
		r.problems.add(idType, r.at(n), "%s is %s, but must be a list of issuers: %s",
			issuersKey, yamlfile.Describe(n), todo)
		return nil
	}
	read := make([]issuerPlaces, len(list))
	for i, item := range list {
		var issuer broker.Issuer
		issuer, read[i] = r.issuer(fmt.Sprintf("%s: issuer %d", issuersKey, i+1), item)
		all = append(all, issuer)
	}
	for _, e := range issuers.Validate(all) {
		if places := read[e.Index]; places.item != "" && !places.wrong[e.Key] {
			r.problems.add(idConflict, cmp.Or(places.keys[e.Key], places.item), "%s: %.500v", issuersKey, e)
		}
	}
	return all
}

// issuerPlaces says where an issuer is written.
type issuerPlaces struct {
	item  string // empty if it is no mapping
	keys  map[string]string
	wrong map[string]bool // keys that have a problem already, and need no second one
}

// issuer reads one item of the list. Messages call it what.
func (r *reader) issuer(what string, n *yaml.Node) (issuer broker.Issuer, places issuerPlaces) {
	pairs, ok := yamlfile.Pairs(n)
	if !ok {
		r.problems.add(idType, r.at(n), "%s is %s, but must have keys, as in %s",
			what, yamlfile.Describe(n), issuersExample)
		return issuer, places
	}
	places = issuerPlaces{item: r.at(n), keys: map[string]string{}, wrong: map[string]bool{}}
	for _, pair := range pairs {
		where := r.at(pair.Key)
		name, ok := pair.Name()
		at := slices.Index(issuerKeyNames(), name)
		switch {
		case !ok:
			r.problems.add(idType, where, "%s: a key is %s: keys are plain words", what, yamlfile.Describe(pair.Key))
		case at < 0:
			todo := "an issuer has " + strings.Join(issuerKeyNames(), ", ")
			if near := prose.Nearest(strings.ToLower(name[:min(len(name), maxKey)]), issuerKeyNames()); near != "" {
				todo = "did you mean " + near + "?"
				places.wrong[near] = true
			}
			r.problems.add(idUnknown, where, "%s: %.*q is not a key: %s", what, maxKey, name, todo)
		case places.keys[name] != "":
			r.problems.add(idTwice, where,
				"%s: %s is already set at %s: keep one of them, or begin the next issuer with a -",
				what, name, places.keys[name])
		default:
			before := len(r.problems)
			r.issuerValue(what+": "+name, &issuerKeys[at], &issuer, pair.Value)
			places.keys[name] = where
			places.wrong[name] = len(r.problems) > before
		}
	}
	return issuer, places
}

// issuerValue reads the value of k into issuer.
func (r *reader) issuerValue(what string, k *issuerKey, issuer *broker.Issuer, n *yaml.Node) {
	switch field := k.field(issuer).(type) {
	case *string:
		*field, _ = r.issuerText(what, k, n)
	case *[]string:
		list, ok := yamlfile.Items(n)
		if !ok {
			switch text, _ := r.issuerText(what, k, n); {
			case k.words:
				*field = strings.Fields(strings.ReplaceAll(text, ",", " "))
			case strings.Contains(text, ","):
				r.problems.add(idType, r.at(n), `%s has a comma: write [a, b] for two values, or ["a,b"] for one`, what)
			case text != "":
				*field = []string{text}
			}
			return
		}
		if len(list) == 0 {
			r.problems.add(idType, r.at(n), "%s is an empty list: give at least one value", what)
		}
		for _, item := range list {
			text, ok := r.issuerText(what+": an item", k, item)
			if ok && text == "" {
				r.problems.add(idType, r.at(item), "%s: an item is empty: remove it", what)
			}
			*field = append(*field, text)
		}
	}
}

// issuerText reads a single value by the rules of other settings. It returns false after it has reported a problem.
func (r *reader) issuerText(what string, k *issuerKey, n *yaml.Node) (string, bool) {
	text, ok := scalar(n, k.path)
	if !ok {
		r.problems.add(idType, r.at(n), "%s is %s, but must be a single value", what, yamlfile.Describe(n))
		return "", false
	}
	if creds.HideTokens(text) != text { // config show would print it
		r.problems.add(idType, r.at(n), "%s is a token: put it into a file, and name that in token-file", what)
		return "", false
	}
	read := ParseText
	if k.path {
		read = ParsePath
	}
	text, err := read(text)
	if err != nil {
		r.problems.add(idType, r.at(n), "%s: %.500s", what, err)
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
			if text := strings.TrimSpace(b.String()); text != `""` && text != "null" && text != "[]" {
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
			p["type"], p["items"], p["minItems"] = []string{"string", "array"}, map[string]any{"type": "string"}, 1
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
