package config

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
)

// doc returns the description without the backticks that mark the placeholder of the flag.
func (s *Setting) doc() string {
	doc := strings.ReplaceAll(s.Doc, "`", "")
	return strings.ToUpper(doc[:1]) + doc[1:] + "."
}

// appliedBy says whether a reload applies a changed value, or only a restart.
func (s *Setting) appliedBy() string {
	if s.Reloadable {
		return "reload"
	}
	return "restart"
}

// Example returns a configuration file that lists every setting with its default, commented out.
func Example() string {
	var b strings.Builder
	b.WriteString("# Tidewire: every setting with its default. To change a setting, remove the # before it and before its section.\n" +
		"# Flags override the environment, which overrides this file. Check this file with `tidewire config check FILE`.\n")
	section := ""
	for i := range table {
		s := &table[i]
		in, name, nested := strings.Cut(s.Key, ".")
		indent := ""
		if !nested {
			name = in
		} else {
			indent = "  "
			if in != section {
				fmt.Fprintf(&b, "\n#%s:\n", in)
				section = in
			}
		}
		about := []string{s.appliedBy()}
		if r := s.Range(); r != "" {
			about = append([]string{r}, about...)
		}
		value := s.DefaultText()
		if s.Default != "" {
			about = append(about, "default "+s.Default)
			value = s.Example
		}
		if s.Kind == Text {
			value = cmp.Or(value, `""`)
		}
		fmt.Fprintf(&b, "#%s# %s (%s)\n", indent, s.doc(), strings.Join(about, "; "))
		if s.Kind == List {
			value = "[]"
			fmt.Fprintf(&b, "#%s# For example: %s\n", indent, issuersExample)
			for _, k := range issuerKeys {
				fmt.Fprintf(&b, "#%s#   %s: %s (%s)\n", indent, k.name, k.doc, k.defaultText("default "))
			}
		}
		fmt.Fprintf(&b, "#%s%s: %s\n", indent, name, value)
	}
	return b.String()
}

// Schema returns the JSON schema of a configuration file, for editors.
func Schema() string {
	top := map[string]any{}
	for i := range table {
		s := &table[i]
		p := map[string]any{"description": s.doc(), "default": s.DefaultText()}
		switch s.Kind {
		case Bool:
			p["type"] = "boolean"
			p["default"] = s.DefaultText() == "true"
		case Count:
			p["type"] = "integer"
			p["minimum"], p["maximum"] = s.Min, s.Max
			if s.None {
				p["type"] = []string{"integer", "string"}
				p["pattern"] = "^none$"
			}
			delete(p, "default")
		case Bytes:
			p["type"] = []string{"integer", "string"}
			p["pattern"] = `^[0-9_]+(\.[0-9]+)? ?([kKmMgGtTpP][iI]?)?[bB]?$`
			p["minimum"], p["maximum"] = s.Min, s.Max
			if s.None {
				p["pattern"] = p["pattern"].(string) + "|^none$"
			}
		case Duration:
			p["type"] = "string"
			p["pattern"] = `^([0-9.]+ ?[a-zA-Zµ]+ ?)+$`
			if s.None {
				p["pattern"] = p["pattern"].(string) + "|^none$"
			}
		case List:
			p["type"] = "array"
			p["items"] = issuerSchema()
			p["default"] = []any{}
		case Ratio:
			p["type"] = "number"
			p["minimum"], p["maximum"] = 0, 1
			delete(p, "default")
		default:
			p["type"] = "string"
			if s.OneOf != nil {
				p["enum"] = s.OneOf
			}
		}
		in, name, nested := strings.Cut(s.Key, ".")
		if !nested {
			top[in] = p
			continue
		}
		if top[in] == nil {
			top[in] = map[string]any{"type": "object", "additionalProperties": false, "properties": map[string]any{}}
		}
		top[in].(map[string]any)["properties"].(map[string]any)[name] = p
	}
	b, err := json.MarshalIndent(map[string]any{
		"$schema":              "https://json-schema.org/draft/2020-12/schema",
		"title":                "Tidewire node",
		"type":                 "object",
		"additionalProperties": false,
		"properties":           top,
	}, "", "  ")
	if err != nil {
		panic(err) // maps of plain values
	}
	return string(b) + "\n"
}

const referenceHead = `# Configuration

<!-- Generated from internal/config/table.go: go test ./internal/config -update -->

A node takes its settings from a YAML file, from environment variables and from flags. A flag overrides the environment, the
environment overrides the file, and the file overrides the default. All three use the same key: ` + "`limits.max-requests`" + ` is the
flag ` + "`--limits-max-requests`" + `, the variable ` + "`TIDEWIRE_LIMITS_MAX_REQUESTS`" + `, and in the file

` + "```yaml" + `
limits:
  max-requests: 2048
` + "```" + `

or ` + "`limits.max-requests: 2048`" + ` on a line of its own. ` + "`--config`" + ` or ` + "`TIDEWIRE_CONFIG`" + ` names the file. There is no default
path, so a node reads a file only if you name one. ` + "`tidewire config example`" + ` prints a file to start from.

The file, the variables and the flags of all commands follow the same rules for values:

| value | accepted | refused, because it can mean two things |
|---|---|---|
| duration | 30s, 10m, 36h, 7d, 2w, 1d12h, 30 days | 30, 6M, 6 months |
| bytes | 4096, 64KiB, 10G, 500 MB, 1.5GiB | 500.000, 1,500GB |
| number | 5000, 5_000, 5 000, 1,000,000 | 500.000, 5,000 |
| word, true or false | in upper or lower case | |

The node ignores space around a value. An empty value counts as not set, so the next source decides. It is an
error for a flag without which a command would delete, skip or repeat more. ` + "`none`" + ` clears a text that the
file sets, as in ` + "`--join none`" + `. In a path, the node does not replace ` + "`~`" + `, and it refuses quotes that no shell removed. The file is text in
UTF-8, or in UTF-16 with a byte-order mark. The node does not support YAML's anchors, aliases and tags.

The node expands no variables. A secret that is a placeholder, such as ` + "`${NAME}`" + `, ` + "`$NAME`" + `, ` + "`$(NAME)`" + `, ` + "`%NAME%`" + ` or ` + "`{{ name }}`" + `, fails
` + "`tidewire config check`" + ` and the start of a new node. A node that already has data starts, and logs a warning. To replace the cluster
secret, stop all nodes and start them with the new one.

A node does not start if a setting does not exist or a value is not allowed. It reports all mistakes at once, with file, line and
column, and exits with code 78, or 2 if only flags are wrong. A variable that looks like a misspelt setting is a mistake too. For any
other unknown variable that begins with ` + "`TIDEWIRE_`" + `, the node logs a warning.
` + "`tidewire config check FILE`" + ` checks a file without a node. ` + "`tidewire config show --origin`" + ` shows the value that each setting would have,
and where the value comes from.

On SIGHUP the node reads the file again. If anything in the file is wrong, no setting changes and the log lists every mistake.
Otherwise the node applies every changed setting marked *reload* at once, to new connections, frames and checks. If a reload lowers
a limit that a client was told when it connected, the client keeps the old limit. For changed settings marked *restart*, the node logs
a warning and keeps the old value.

The node logs only to standard error, so that systemd's journal, or whatever runs the process, keeps the log. Limits prevent a
client from filling a disk with log lines. The node writes the first 20 lines of the same message in 10 seconds, and then one in 1,000.
It writes at most 500 lines of errors a second, and 500 other lines. Once a minute the log says how many lines were left out.

Under systemd, use ` + "`Type=notify-reload`" + ` or ` + "`Type=notify`" + `: the node tells systemd when it is ready, reloads or stops.

| setting | value | default | change by | meaning |
|---|---|---|---|---|
`

const referenceIssuers = `
## Issuers

` + "`auth.issuers`" + ` is a list, also if it has one issuer:

` + "```yaml" + `
auth:
  issuers:
    - prefix: corp
      url: https://login.example.org
      audience: tidewire
` + "```" + `

The variable and the flag take the same list as one line of YAML or JSON. They replace the list of the file, and ` + "`[]`" + ` or ` + "`none`" + `
clears it:

    TIDEWIRE_AUTH_ISSUERS='` + issuersExample + `'

| key | default | meaning |
|---|---|---|
`

// Reference returns the text of docs/reference/configuration.md.
func Reference() string {
	var b strings.Builder
	b.WriteString(referenceHead)
	for i := range table {
		s := &table[i]
		what := string(s.Kind)
		if r := s.Range(); r != "" {
			what = r
		}
		def := s.DefaultText()
		if def == "" {
			def = "none"
		}
		doc := s.doc()
		if s.Secret {
			doc += " Never shown."
		}
		fmt.Fprintf(&b, "| `%s` | %s | %s | %s | %s |\n", s.Key, what, def, s.appliedBy(), doc)
	}
	b.WriteString(referenceIssuers)
	for _, k := range issuerKeys {
		fmt.Fprintf(&b, "| `%s` | %s | %s |\n", k.name, k.defaultText(""), k.doc)
	}
	return b.String()
}
