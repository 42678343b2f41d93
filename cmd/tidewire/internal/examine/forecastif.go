package examine

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/config"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// ifForm is one form of the flag `forecast --if`, which asks what would happen after a change.
type ifForm struct{ name, example, means string }

var ifForms = []ifForm{
	{"lose-node", "3", "a node is lost"},
	{"add-nodes", "1", "nodes are added"},
	{"traffic", "2x", "all streams get more or less traffic"},
	{"keep", "orders:2x or keep=orders:7d", "a stream keeps its records for another time"},
	{"max-bytes", "orders:10GiB", "each partition of a stream has a size limit"},
	{"tier-bytes", "orders:10GiB", "each partition of a tiered stream keeps so much on disk"},
	{"add-disk", "2:50GiB", "the disk of a node is larger"},
}

// takesStream reports whether the value of a form begins with the name of a stream.
func takesStream(form string) bool {
	return form == "keep" || form == "max-bytes" || form == "tier-bytes"
}

// parseIf parses one value of --if. The node checks whether it fits the cluster.
func parseIf(text string) (*adminv1.Assumption, error) {
	name, value, _ := strings.Cut(text, "=")
	at := slices.IndexFunc(ifForms, func(f ifForm) bool { return f.name == name })
	if at < 0 {
		var all []string
		for _, f := range ifForms {
			all = append(all, f.name+"="+f.example)
		}
		return nil, fmt.Errorf("--if %q is not known: write %s", text, strings.Join(all, ", "))
	}
	a, err := parseIfValue(name, value)
	if err != nil && name == "keep" && strings.HasSuffix(value, "B") {
		return nil, fmt.Errorf("--if %q: keep takes a factor or a time: write a size as max-bytes=%s", text, value)
	}
	if err != nil {
		if wrong, ok := errors.AsType[*config.ValueError](err); ok {
			err = fmt.Errorf("%q %s", wrong.Text, wrong.Why) // leave out its advice, which is meant for settings
		}
		return nil, fmt.Errorf("--if %q: %v: write it as %s=%s", text, err, name, ifForms[at].example)
	}
	return a, nil
}

func parseIfValue(name, value string) (a *adminv1.Assumption, err error) {
	a = new(adminv1.Assumption)
	of, amount, _ := strings.Cut(value, ":")
	switch {
	case value == "" || (takesStream(name) || name == "add-disk") && (of == "" || amount == ""):
		err = errors.New("a value is missing")
	case name == "lose-node":
		a.LoseNode, err = parsePositive(value, config.ParseCount)
	case name == "add-nodes":
		var n uint64
		n, err = parsePositive(value, config.ParseCount)
		a.AddNodes = uint32(min(n, math.MaxUint32))
	case name == "traffic":
		a.Traffic, err = parsePositive(strings.TrimSuffix(value, "x"), config.ParseNumber)
	case name == "add-disk":
		a.AddDisk = new(adminv1.DiskAssumption)
		a.AddDisk.Node, err = parsePositive(of, config.ParseCount)
		if err == nil {
			a.AddDisk.Bytes, err = parsePositive(amount, config.ParseBytes)
		}
	case name == "max-bytes":
		a.Keep = &adminv1.KeepAssumption{Stream: of}
		a.Keep.MaxBytes, err = parsePositive(amount, config.ParseBytes)
	case name == "tier-bytes":
		a.Keep = &adminv1.KeepAssumption{Stream: of}
		a.Keep.LocalBytes, err = parsePositive(amount, config.ParseBytes)
	case strings.HasSuffix(amount, "x"):
		a.Keep = &adminv1.KeepAssumption{Stream: of}
		a.Keep.Factor, err = parsePositive(strings.TrimSuffix(amount, "x"), config.ParseNumber)
	default:
		age, err := parsePositive(amount, config.ParseDuration)
		return &adminv1.Assumption{Keep: &adminv1.KeepAssumption{Stream: of, MaxAge: durationpb.New(age)}}, err
	}
	return a, err
}

func parsePositive[N ~uint64 | ~int64 | ~float64](text string, parse func(string) (N, error)) (N, error) {
	n, err := parse(text)
	if err == nil && n <= 0 {
		err = fmt.Errorf("%q is not above 0", text)
	}
	return n, err
}

// ifText returns an assumption as a value of --if, and as a clause that follows "if".
func ifText(a *adminv1.Assumption) (value, clause string) {
	factor := func(f float64) string { return strconv.FormatFloat(f, 'f', -1, 64) }
	size := func(n uint64) string { return config.BytesText(int64(min(n, math.MaxInt64))) }
	switch k, d := a.Keep, a.AddDisk; {
	case a.LoseNode != 0:
		return fmt.Sprintf("lose-node=%d", a.LoseNode), fmt.Sprintf("node %d is lost", a.LoseNode)
	case a.AddNodes != 0:
		return fmt.Sprintf("add-nodes=%d", a.AddNodes), prose.Numbered(a.AddNodes, "node is", "nodes are") + " added"
	case d != nil:
		return fmt.Sprintf("add-disk=%d:%s", d.Node, size(d.Bytes)), fmt.Sprintf("node %d has %s more",
			d.Node, prose.Size(d.Bytes))
	case k.GetMaxBytes() > 0:
		return fmt.Sprintf("max-bytes=%s:%s", k.Stream,
			size(k.MaxBytes)), fmt.Sprintf("stream %s keeps %s per partition", k.Stream, prose.Size(k.MaxBytes))
	case k.GetLocalBytes() > 0:
		return fmt.Sprintf("tier-bytes=%s:%s", k.Stream,
			size(k.LocalBytes)), fmt.Sprintf("stream %s keeps %s per partition on disk", k.Stream, prose.Size(k.LocalBytes))
	case k.GetMaxAge() != nil:
		age := prose.Duration(k.MaxAge.AsDuration())
		return fmt.Sprintf("keep=%s:%s", k.Stream, age), fmt.Sprintf("stream %s keeps its records for at most %s",
			k.Stream, age)
	case k != nil:
		return fmt.Sprintf("keep=%s:%sx", k.Stream,
			factor(k.Factor)), fmt.Sprintf("stream %s keeps its records %s times as long", k.Stream, factor(k.Factor))
	}
	return "traffic=" + factor(a.Traffic) + "x", "there is " + factor(a.Traffic) + " times as much traffic"
}

// ifTexts returns several assumptions as values of --if, and as one clause that follows "if".
func ifTexts(all []*adminv1.Assumption) (values []string, clause string) {
	var clauses []string
	for _, a := range all {
		value, clause := ifText(a)
		values = append(values, value)
		clauses = append(clauses, clause)
	}
	return values, joinWithAnd(clauses)
}

// completeIf completes --if with its forms, and then with the nodes or the streams.
func completeIf(cn *cli.Connection, c *cobra.Command) {
	nodes, streams := new(cobra.Command), new(cobra.Command)
	cn.CompleteNodes(nodes)
	cn.CompleteFrom(streams, func(st *client.Stream) []string { return []string{st.Name} })
	const goesOn = cobra.ShellCompDirectiveNoFileComp | cobra.ShellCompDirectiveNoSpace
	cn.App.CompleteFlag(c,
		"if", func(c *cobra.Command, _ []string, typed string) (out []string, _ cobra.ShellCompDirective) {
			name, _, named := strings.Cut(typed, "=")
			from := nodes
			end := ":"
			directive := goesOn
			switch {
			case !named:
				for _, f := range ifForms {
					out = append(out, cobra.CompletionWithDesc(f.name+"=", f.means))
				}
				return out, goesOn
			case takesStream(name):
				from = streams
			case name == "lose-node":
				end = ""
				directive = cobra.ShellCompDirectiveNoFileComp
			case name != "add-disk":
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
			words, _ := from.ValidArgsFunction(c, nil, "")
			for _, w := range words {
				w, _, _ = strings.Cut(w, "\t")
				out = append(out, name+"="+w+end)
			}
			return out, directive
		})
}
