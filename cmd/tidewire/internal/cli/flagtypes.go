package cli

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tidewire/tidewire/internal/config"
	"github.com/tidewire/tidewire/internal/text/prose"
)

// Age is a flag value for a positive duration, which may also be in days or weeks: 36h, 7d, 2w.
type Age time.Duration

func (a *Age) String() string {
	if *a == 0 {
		return ""
	}
	return time.Duration(*a).String()
}
func (a *Age) Type() string { return "DURATION" }

func (a *Age) Set(s string) error {
	d, err := config.ParseDuration(s)
	if err == nil && d <= 0 {
		err = fmt.Errorf("%q is not above 0; to keep records for ever, leave out the flag", s)
	}
	*a = Age(d)
	return err
}

// ByteCount is a flag value for a number of bytes: 4096, 64KiB, 10GB.
type ByteCount uint64

func (b *ByteCount) String() string {
	if *b == 0 {
		return ""
	}
	return prose.Size(uint64(*b))
}
func (b *ByteCount) Type() string { return "BYTES" }

func (b *ByteCount) Set(s string) error {
	n, err := config.ParseBytes(s)
	*b = ByteCount(n)
	return err
}

// selectors lists, for each command, the flags that select what it works on and take only one value. A user who
// repeats such a flag means both values, so a second value is an error. For other flags the last value counts, so
// that a wrapper script can override them.
var selectors = map[string][]string{
	"backup restore":    {"stream"},
	"bench sub":         {"subject"},
	"cert revoke":       {"node"},
	"client disconnect": {"user"},
	"client ls":         {"node", "stream", "user"},
	"cluster transfer":  {"from"},
	"consumer discard":  jobSelectors,
	"consumer edit":     {"stream"},
	"consumer failed":   jobSelectors,
	"consumer redrive":  jobSelectors,
	"consumer reject":   {"partition", "stream"},
	"consumer seek":     {"partition", "stream"},
	"pub":               {"partition"},
	"stream purge":      {"id", "key", "partition", "subject"},
	"stream undelete":   {"id"},
	"sub":               {"as", "exec", "partition", "queue"},
}

var jobSelectors = []string{"key", "offset", "partition", "reason", "stream", "subject"}

// guards lists, for each command, the flags without which it deletes, skips or repeats more. An empty value, as from
// an unset variable, is an error for them. For other flags it counts as not given.
var guards = map[string][]string{
	"consumer discard": append([]string{"count"}, jobSelectors...),
	"consumer redrive": append([]string{"count"}, jobSelectors...),
	"consumer reject":  {"partition", "stream"},
	"consumer rm":      {"id", "stream"},
	"consumer seek":    {"partition", "stream"},
	"pub":              {"expect-offset", "id"},
	"stream purge":     {"before", "id", "key", "partition", "subject"},
}

// RefuseRepeats makes the selectors refuse a second value.
func RefuseRepeats(root *cobra.Command) {
	wrapFlags(root, selectors, func(v pflag.Value) pflag.Value { return &singleValue{Value: v} })
}

// RefuseEmpty makes the guards refuse an empty value. It must follow config.TypeFlags, whose flags drop such a value.
func RefuseEmpty(root *cobra.Command) {
	wrapFlags(root, guards, func(v pflag.Value) pflag.Value { return requiredValue{v} })
}

func wrapFlags(root *cobra.Command, byCommand map[string][]string, wrap func(pflag.Value) pflag.Value) {
	for path, names := range byCommand {
		c, _, _ := root.Find(strings.Fields(path))
		for _, name := range names {
			f := c.Flags().Lookup(name)
			f.Value = wrap(f.Value)
		}
	}
}

// requiredValue wraps a flag value, and refuses an empty one.
type requiredValue struct{ pflag.Value }

func (r requiredValue) Set(text string) error {
	isBlank := r.Type() != "string" && strings.TrimSpace(text) == "" // a key may consist of spaces
	if text == "" || isBlank {
		return &config.ValueError{Text: text, Why: "is empty", Todo: "give a value, or leave the flag out"}
	}
	return r.Value.Set(text)
}

// singleValue wraps a flag value, and refuses a second value that differs from the first.
type singleValue struct {
	pflag.Value
	first string
}

func (s *singleValue) Set(text string) error {
	if s.first != "" && s.first != text {
		return &config.ValueError{
			Text: text,
			Why:  "is a second value, but the flag takes only one",
			Todo: "run the command once for each",
		}
	}
	s.first = text
	return s.Value.Set(text)
}
