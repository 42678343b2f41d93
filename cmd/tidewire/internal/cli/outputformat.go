package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v4"

	"github.com/tidewire/tidewire/internal/text/prose"
)

// The formats of --output. JSON and YAML are one schema (docs/reference/output.md); text is for people and may change.
const (
	FormatText   = "text"
	FormatWide   = "wide"
	FormatJSON   = "json"
	FormatYAML   = "yaml"
	formatSchema = "help" // print the schema and do nothing else
)

// View prints the result of a command in the format of --output.
type View struct {
	app *App
	// the command prints one value on each line, as the values arrive; otherwise it prints a single value
	lines  bool
	Schema reflect.Type // type of a value
	OfMany reflect.Type // type of the result for many records; nil: the same as Schema
}

// View adds the flags --output and --json to c. value has the type that JSON and YAML show.
func (a *App) View(c *cobra.Command, value any, formats ...string) *View {
	if len(formats) == 0 {
		formats = []string{FormatText, FormatWide, FormatJSON, FormatYAML}
	}
	v := &View{app: a, Schema: reflect.TypeOf(value), lines: !slices.Contains(formats, FormatYAML)}
	if a.Views == nil {
		a.Views = map[*cobra.Command]*View{}
	}
	a.Views[c] = v
	a.Format = FormatText
	usage := "`FORMAT` of the result: " + strings.Join(formats, ", ") + "; help: its schema"
	a.Choose(c, c.Flags(), &a.Format, "output", "o", append(formats, formatSchema), usage)
	c.Flags().BoolFunc("json", "short for --output json", func(s string) error {
		on, err := strconv.ParseBool(s)
		if on {
			a.Format = FormatJSON
		}
		return err
	})
	return v
}

// Is reports whether format is the format of --output.
func (v *View) Is(format string) bool { return v.app.Format == format }

// Wide reports whether the user has asked for --output wide.
func (v *View) Wide() bool { return v.Is(FormatWide) }

// Print prints value as JSON or YAML, or calls text to print it as text.
func (v *View) Print(value any, text func()) error {
	switch v.app.Format {
	case FormatJSON:
		return WriteJSON(v.app.Out, value)
	case FormatYAML:
		return writeYAML(v.app.Out, value)
	}
	text()
	return nil
}

// writeYAML writes what WriteJSON would, in the same order, as YAML.
func writeYAML(w io.Writer, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	var n yaml.Node
	flow := nonCharacters.Replace(string(prose.PrintableLines(b))) // JSON is YAML, in its flow style
	if err := yaml.Unmarshal([]byte(flow), &n); err != nil {
		return err
	}
	clearFlowStyle(&n)
	b, err = yaml.Dump(&n, yaml.WithV3Defaults(), yaml.WithIndent(2), yaml.WithLineWidth(-1))
	if err == nil {
		_, err = w.Write(b)
	}
	return err
}

// nonCharacters escapes what JSON may contain as it is, but YAML may not.
var nonCharacters = strings.NewReplacer("\ufffe", `\ufffe`, "\uffff", `\uffff`)

// otherTypes matches strings that some YAML parsers would read as a boolean, number, date or special key if they
// had no quotes. That is mainly a problem of YAML 1.1 parsers, such as PyYAML.
var otherTypes = regexp.MustCompile(`^(` + strings.Join([]string{
	`(?i:y|n|yes|no|on|off)|=|<<`,
	`[-+]?0(b[01_]+|o[0-7_]+|x[[:xdigit:]_]+)`,
	`[-+]?\.?\d[\d_]*(:[0-5]?\d)*(\.[\d_]*)?([eE][-+]?\d+)?`,
	`\d{4}-\d\d?-\d\d?([Tt \t].*)?`,
}, "|") + `)$`)

// oddLines matches text on which YAML parsers disagree: the line breaks that only YAML 1.1 knows, and a line of
// blanks.
var oddLines = regexp.MustCompile(`(?m)[\x{2028}\x{2029}]|^[ \t]+$`)

// clearFlowStyle removes the JSON style from n and its children, so that the encoder writes block YAML. Empty lists
// and objects keep their brackets, and strings that may need quotes keep those.
func clearFlowStyle(n *yaml.Node) {
	value := []byte(n.Value)
	// SafeOutput escapes control characters, and YAML reads such escapes only within double quotes.
	escaped := !bytes.Equal(prose.PrintableLines(value), value)
	mayNeedQuotes := escaped || otherTypes.Match(value) || oddLines.Match(value)
	plainScalar := n.Kind == yaml.ScalarNode && !mayNeedQuotes
	if plainScalar || len(n.Content) > 0 {
		n.Style = 0
	}
	for _, c := range n.Content {
		clearFlowStyle(c)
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

// Choose adds a flag that takes one of a few words, and completes them.
func (a *App) Choose(
	c *cobra.Command, f *pflag.FlagSet, value *string, name, short string, allowed []string, usage string,
) {
	f.VarP(choice{value: value, allowed: allowed}, name, short, usage)
	a.CompleteFlag(c, name, cobra.FixedCompletions(allowed, cobra.ShellCompDirectiveNoFileComp))
}

// WriteJSON writes v as indented JSON.
func WriteJSON(w io.Writer, v any) error {
	enc := json.NewEncoder(w)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "  ")
	return enc.Encode(v)
}
