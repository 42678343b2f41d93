package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/tidewire/tidewire/internal/prose"
)

// The formats of --output. JSON and YAML are one schema (docs/reference/output.md); text is for people and may change.
const (
	formatText   = "text"
	formatWide   = "wide"
	formatJSON   = "json"
	formatYAML   = "yaml"
	formatSchema = "help" // print the schema and do nothing else
)

// view prints the result of a command in the format of --output.
type view struct {
	app    *app
	lines  bool         // the command prints one value on each line, as the values arrive; otherwise it prints a single value
	schema reflect.Type // type of a value
	ofMany reflect.Type // type of the result for many records; nil: the same as schema
}

// view adds the flags --output and --json to c. value has the type that JSON and YAML show.
func (a *app) view(c *cobra.Command, value any, formats ...string) *view {
	if len(formats) == 0 {
		formats = []string{formatText, formatWide, formatJSON, formatYAML}
	}
	v := &view{app: a, schema: reflect.TypeOf(value), lines: !slices.Contains(formats, formatYAML)}
	if a.views == nil {
		a.views = map[*cobra.Command]*view{}
	}
	a.views[c] = v
	a.format = formatText
	choose(c, c.Flags(), &a.format, "output", "o", append(formats, formatSchema), "`FORMAT` of the result: "+strings.Join(formats, ", ")+"; help: its schema")
	c.Flags().BoolFunc("json", "short for --output json", func(s string) error {
		on, err := strconv.ParseBool(s)
		if on {
			a.format = formatJSON
		}
		return err
	})
	return v
}

// is reports whether format is the format of --output.
func (v *view) is(format string) bool { return v.app.format == format }

func (v *view) wide() bool { return v.is(formatWide) }

// print prints value as JSON or YAML, or calls text to print it as text.
func (v *view) print(value any, text func()) error {
	switch v.app.format {
	case formatJSON:
		return writeJSON(v.app.out, value)
	case formatYAML:
		return writeYAML(v.app.out, value)
	}
	text()
	return nil
}

// writeYAML writes what writeJSON would, in the same order, as YAML.
func writeYAML(w io.Writer, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	var n yaml.Node
	if err := yaml.Unmarshal(prose.PrintableLines(b), &n); err != nil { // JSON is YAML, in its flow style
		return err
	}
	unflow(&n)
	enc := yaml.NewEncoder(w)
	enc.SetIndent(2)
	if err := enc.Encode(&n); err != nil {
		return err
	}
	return enc.Close()
}

// unflow lets the encoder choose the style again. Empty lists and objects have none but the flow style.
func unflow(n *yaml.Node) {
	if n.Kind == yaml.ScalarNode || len(n.Content) > 0 {
		n.Style = 0
	}
	if value := []byte(n.Value); !bytes.Equal(prose.PrintableLines(value), value) {
		n.Style = yaml.DoubleQuotedStyle // only in this style do the escapes of safeOutput keep the value
	}
	for _, c := range n.Content {
		unflow(c)
	}
}

// choice is a flag that takes one of a few words.
type choice struct {
	value   *string
	allowed []string
}

func (c choice) String() string { return *c.value }
func (c choice) Type() string   { return "WORD" }

func (c choice) Set(s string) error {
	i := slices.IndexFunc(c.allowed, func(word string) bool { return strings.EqualFold(word, strings.TrimSpace(s)) })
	if i < 0 {
		return fmt.Errorf("it is none of %s", strings.Join(c.allowed, ", "))
	}
	*c.value = c.allowed[i]
	return nil
}

// choose adds a flag that takes one of a few words, and completes them.
func choose(c *cobra.Command, f *pflag.FlagSet, value *string, name, short string, allowed []string, usage string) {
	f.VarP(choice{value, allowed}, name, short, usage)
	_ = c.RegisterFlagCompletionFunc(name, cobra.FixedCompletions(allowed, cobra.ShellCompDirectiveNoFileComp)) // fails for unknown flags alone
}

// writeJSON writes v as one object, for programs.
func writeJSON(w io.Writer, v any) error {
	enc := json.NewEncoder(w)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "  ")
	return enc.Encode(v)
}
