//go:build !race

package main

import (
	"flag"
	"fmt"
	"math"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/config"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/proto/wire"
)

var promise = flag.Bool("promise", false, "add the names of this build to testdata/promised.txt, for a release")

// TestPromisedNames: every name that a released build offered to scripts and programs is still there, and means the same. The list only grows.
func TestPromisedNames(t *testing.T) {
	const path = "testdata/promised.txt"
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	offered := slices.Concat(commandNames(), nodeNames(), grpcNames())
	slices.Sort(offered)
	for line := range strings.Lines(string(text)) {
		if _, ok := slices.BinarySearch(offered, strings.TrimSuffix(line, "\n")); !ok {
			t.Errorf("users rely on this, and it is gone or has changed: %s", line)
		}
	}
	if *promise && !t.Failed() {
		if err := os.WriteFile(path, []byte(strings.Join(slices.Compact(offered), "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// commandNames lists the commands with their aliases, flags and JSON fields, and the exit codes.
func commandNames() (names []string) {
	a := &cli.App{Getenv: func(string) string { return "" }}
	var walk func(c *cobra.Command)
	walk = func(c *cobra.Command) {
		path := c.CommandPath()
		names = append(names, "command "+path)
		for _, alias := range c.Aliases {
			names = append(names, fmt.Sprintf("command %s, also %s", path, alias))
		}
		add := func(f *pflag.Flag) {
			form := " VALUE"
			if f.NoOptDefVal != "" {
				form = ""
			}
			names = append(names, fmt.Sprintf("flag %s --%s%s", path, f.Name, form))
			if f.Shorthand != "" {
				names = append(names, fmt.Sprintf("flag %s -%s is --%s", path, f.Shorthand, f.Name))
			}
		}
		c.LocalFlags().VisitAll(add)
		c.InheritedFlags().VisitAll(add)
		if v := a.Views[c]; v != nil {
			names = append(names, fmt.Sprintf("json %s: %s", path, v.Shows()))
			names = append(names, fieldNames(path, v.Schema)...)
			if v.OfMany != nil {
				names = append(names, fieldNames(path+", of many", v.OfMany)...)
			}
		}
		for _, sub := range c.Commands() {
			walk(sub)
		}
	}
	walk(rootCommand(a))
	for name, code := range map[string]int{"error": problem.ExitError, "usage": problem.ExitUsage, "no input": problem.ExitNoInput, "write": problem.ExitWrite, "data directory": problem.ExitDataDir,
		"full": problem.ExitFull, "read-only": problem.ExitReadOnly, "configuration": problem.ExitConfig, "lost": problem.ExitLost, "removed": problem.ExitRemoved, "interrupted": problem.ExitInterrupted} {
		names = append(names, fmt.Sprintf("exit %d: %s", code, name))
	}
	return append(names, fieldNames("of an error", reflect.TypeFor[cli.ProblemJSON]())...)
}

// fieldNames lists the JSON fields of a type. A field that is always there has a second line, so it cannot become optional.
func fieldNames(owner string, of reflect.Type) (names []string) {
	for _, f := range cli.SchemaOf(of) {
		kind, optional := strings.CutSuffix(f.Kind, ", may be missing")
		names = append(names, fmt.Sprintf("json %s: %s is %s", owner, f.Path, kind))
		if !optional {
			names = append(names, fmt.Sprintf("json %s: %s is always there", owner, f.Path))
		}
	}
	return names
}

// nodeNames lists the settings, the metrics and the errors.
func nodeNames() (names []string) {
	for _, s := range config.Table() {
		names = append(names, fmt.Sprintf("setting %s: %s, --%s, %s", s.Key, s.Kind, s.Flag(), s.Env()))
		for _, value := range s.OneOf {
			names = append(names, fmt.Sprintf("setting %s may be %s", s.Key, value))
		}
	}
	names = append(names, metricNames()...)
	for _, e := range explain.All() {
		names = append(names, fmt.Sprintf("error %s: %s", e.ID, e.Name))
	}
	for code := range wire.Code(math.MaxUint16) {
		if name := code.String(); !strings.HasPrefix(name, "CODE(") {
			names = append(names, fmt.Sprintf("wire error %d: %s", code, name))
		}
	}
	return names
}

// grpcNames lists the calls, the fields with their numbers, and the values of enumerations.
func grpcNames() (names []string) {
	enums := func(list protoreflect.EnumDescriptors) {
		for i := range list.Len() {
			for values, j := list.Get(i).Values(), 0; j < values.Len(); j++ {
				names = append(names, fmt.Sprintf("grpc %s = %d", values.Get(j).FullName(), values.Get(j).Number()))
			}
		}
	}
	var messages func(list protoreflect.MessageDescriptors)
	messages = func(list protoreflect.MessageDescriptors) {
		for i := range list.Len() {
			m := list.Get(i)
			for j := range m.Fields().Len() {
				f := m.Fields().Get(j)
				names = append(names, fmt.Sprintf("grpc %s = %d: %s %s", f.FullName(), f.Number(), f.Cardinality(), f.Kind()))
			}
			enums(m.Enums())
			messages(m.Messages())
		}
	}
	protoregistry.GlobalFiles.RangeFiles(func(file protoreflect.FileDescriptor) bool {
		if !strings.HasPrefix(string(file.Package()), "tidewire.") {
			return true
		}
		enums(file.Enums())
		messages(file.Messages())
		for i := range file.Services().Len() {
			for methods, j := file.Services().Get(i).Methods(), 0; j < methods.Len(); j++ {
				m := methods.Get(j)
				names = append(names, fmt.Sprintf("grpc %s(%s, stream %t) %s, stream %t",
					m.FullName(), m.Input().Name(), m.IsStreamingClient(), m.Output().Name(), m.IsStreamingServer()))
			}
		}
		return true
	})
	return names
}

// metricNames reads the metrics from their reference page, which a test of the node keeps equal to its code.
func metricNames() (names []string) {
	page := string(sure(os.ReadFile("../../docs/reference/metrics.md")))
	row := regexp.MustCompile("(?m)^\\| `(tidewire_\\w+)` \\| (\\w+) \\| ([^|]*) \\| ([^|]*) \\|")
	for _, cells := range row.FindAllStringSubmatch(page, -1) {
		labels := strings.NewReplacer("`", "", " ", "").Replace(cells[4])
		names = append(names, fmt.Sprintf("metric %s{%s}: %s of %s", cells[1], labels, cells[2], cells[3]))
	}
	return names
}
