package mcp

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode"

	sdk "github.com/modelcontextprotocol/go-sdk/mcp"

	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
)

// tool is one tool of the server.
type tool struct {
	name, doc string
	params    []param
	changes   bool // it changes the cluster
	run       func(context.Context, *server, arguments) *answer
}

// param describes one argument of a tool.
type param struct {
	name, doc   string
	kind        kind
	required    bool
	oneOf       []string // of a text; nil: any
	least, most uint64   // of a number; at most mostNumber
}

// kind is the type of an argument.
type kind int

const (
	aText kind = iota
	aNumber
	aSwitch
	someTexts
)

const (
	mostArgumentBytes = 1 << 10
	mostTexts         = 10        // in one argument
	mostNumber        = 1<<53 - 1 // the largest that all JSON parsers keep exact
)

// describe returns the tool as clients see it.
func (t *tool) describe() *sdk.Tool {
	properties := map[string]any{}
	required := []string{}
	for _, p := range t.params {
		properties[p.name] = p.schema()
		if p.required {
			required = append(required, p.name)
		}
	}
	return &sdk.Tool{
		Name:        t.name,
		Description: t.doc,
		InputSchema: map[string]any{
			"type":                 "object",
			"properties":           properties,
			"required":             required,
			"additionalProperties": false,
		},
		// In MCP, a change is destructive unless it only adds something. These replace settings.
		Annotations: &sdk.ToolAnnotations{
			ReadOnlyHint:    !t.changes,
			DestructiveHint: new(t.changes),
			IdempotentHint:  true,
			OpenWorldHint:   new(false),
		},
	}
}

func (p *param) schema() map[string]any {
	s := map[string]any{"description": p.doc, "type": "string"}
	switch {
	case p.kind == aNumber:
		s["type"] = "integer"
		s["minimum"], s["maximum"] = p.least, p.most
	case p.kind == aSwitch:
		s["type"] = "boolean"
	case p.kind == someTexts:
		s["type"] = "array"
		s["items"] = map[string]any{"type": "string"}
		s["maxItems"] = mostTexts
	case p.oneOf != nil:
		s["enum"] = p.oneOf
	}
	return s
}

// arguments has the values of a call by name, as flags would have them. A switch that is off has none.
type arguments map[string][]string

// parse checks the arguments of a call. null counts as left out.
func (t *tool) parse(raw []byte) (arguments, error) {
	var given map[string]json.RawMessage
	if len(raw) > 0 && json.Unmarshal(raw, &given) != nil {
		return nil, badArguments("they are not a JSON object")
	}
	in := arguments{}
	names := []string{}
	for _, p := range t.params {
		value, found := given[p.name]
		delete(given, p.name)
		names = append(names, p.name)
		var err error
		if found && string(value) != "null" {
			in[p.name], err = p.parse(value)
		} else if p.required {
			err = errors.New("is missing")
		}
		if err != nil {
			return nil, badArguments("%s %v", p.name, err)
		}
	}
	if len(given) > 0 {
		return nil, badArguments("%s has no argument %q; it has %s",
			t.name, slices.Min(slices.Collect(maps.Keys(given))), strings.Join(names, ", "))
	}
	return in, nil
}

func (p *param) parse(value []byte) (texts []string, _ error) {
	switch p.kind {
	case aNumber:
		var n float64 // in JSON Schema, 2.0 and 2e0 are integers too
		err := json.Unmarshal(value, &n)
		if err != nil || n != math.Trunc(n) || n < float64(p.least) || n > float64(p.most) {
			return nil, fmt.Errorf("is not a whole number from %d to %d", p.least, p.most)
		}
		return []string{strconv.FormatUint(uint64(n), 10)}, nil
	case aSwitch:
		var on bool
		if json.Unmarshal(value, &on) != nil {
			return nil, errors.New("is not true or false")
		}
		if on {
			texts = []string{"true"}
		}
		return texts, nil
	case someTexts:
		if json.Unmarshal(value, &texts) != nil || len(texts) > mostTexts {
			return nil, fmt.Errorf("is not a list of at most %d strings", mostTexts)
		}
	default:
		texts = []string{""}
		if json.Unmarshal(value, &texts[0]) != nil {
			return nil, errors.New("is not a string")
		}
	}
	for _, text := range texts {
		if err := p.check(text); err != nil {
			return nil, err
		}
	}
	return texts, nil
}

func (p *param) check(text string) error {
	switch {
	case strings.TrimSpace(text) == "":
		return errors.New("is empty")
	case len(text) > mostArgumentBytes:
		return fmt.Errorf("has more than %d bytes", mostArgumentBytes)
	case strings.ContainsFunc(text, unicode.IsControl):
		return errors.New("has a control character")
	case creds.NoToken(text) != nil:
		return errors.New("has a token")
	case p.oneOf != nil && !slices.Contains(p.oneOf, text):
		return fmt.Errorf("is none of %s", strings.Join(p.oneOf, ", "))
	}
	return nil
}

func badArguments(format string, a ...any) error {
	return &problem.Error{
		ID:   explain.Usage,
		What: "the arguments are wrong",
		Err:  fmt.Errorf(format, a...),
		Todo: "correct them, and call the tool again",
	}
}

func (in arguments) has(name string) bool { return len(in[name]) > 0 }

// text returns the value of an argument, or "".
func (in arguments) text(name string) string { return strings.Join(in[name], "") }

// number returns the value of a number, or 0.
func (in arguments) number(name string) uint64 {
	n, _ := strconv.ParseUint(in.text(name), 10, 64) // parse has written it
	return n
}

// flags returns a flag for each value of these arguments.
func (in arguments) flags(names ...string) (all []string) {
	for _, name := range names {
		for _, value := range in[name] {
			all = append(all, flag(name, value))
		}
	}
	return all
}

// flag returns a flag and its value as one word, so that the value cannot become another flag.
func flag(name, value string) string { return "--" + strings.ReplaceAll(name, "_", "-") + "=" + value }

// line is a command line. Only operands and the values of flags come from a caller.
type line struct {
	command  string // such as "stream show"
	flags    []string
	operands []string
}

// words returns the arguments for the root command. After "--", no word is a flag or a subcommand.
func (l line) words() []string {
	return slices.Concat(strings.Fields(l.command), l.flags, []string{"--output=json", "--"}, l.operands)
}

// String returns the line as a user would type it.
func (l line) String() string {
	words := slices.Concat(l.operands, l.flags)
	if slices.ContainsFunc(l.operands, func(s string) bool { return strings.HasPrefix(s, "-") }) {
		words = slices.Concat(l.flags, []string{"--"}, l.operands)
	}
	text := "tidewire " + l.command
	for _, word := range words {
		text += " " + prose.QuoteArg(word)
	}
	return text
}
