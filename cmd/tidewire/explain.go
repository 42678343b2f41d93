package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/proto/wire"
)

// explained is an error of the catalogue, as --json prints it.
type explained struct {
	ID     string `json:"id" doc:"error number"`
	Name   string `json:"name" doc:"short name of the error"`
	Cause  string `json:"cause" doc:"why the error happens"`
	Remedy string `json:"remedy" doc:"what to do"`
}

func toExplained(e explain.Entry) explained {
	return explained{ID: e.ID.String(), Name: e.Name, Cause: e.Cause, Remedy: e.Remedy}
}

func explainCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	c := &cobra.Command{
		Use:     "explain ID",
		Short:   "Explain an error by its number",
		Long:    "Explain an error. Give its number, such as TW-1020 or 1020. For an error of the wire protocol,\nyou can also give its name, such as UNKNOWN_STREAM or unknown-stream.",
		Example: "  tidewire explain TW-1020\n  tidewire explain UNKNOWN_STREAM\n  tidewire explain ls",
		Args:    cobra.ExactArgs(1),
		ValidArgsFunction: func(_ *cobra.Command, args []string, _ string) (out []string, _ cobra.ShellCompDirective) {
			for _, e := range explain.All() {
				if len(args) == 0 {
					out = append(out, e.ID.String()+"\t"+e.Name)
				}
			}
			return out, cobra.ShellCompDirectiveNoFileComp
		},
	}
	c.RunE = func(c *cobra.Command, args []string) error {
		if len(args) == 0 {
			return c.Help()
		}
		id, err := explain.Parse(args[0])
		if code, ok := wireID(args[0]); ok {
			id = code
			err = nil
		}
		if err != nil || len(args) > 1 {
			return cli.Subcommands(c, args)
		}
		e, ok := explain.Lookup(id)
		if !ok {
			return unknownID(id)
		}
		return v.Print(toExplained(e), func() {
			a.Details([][]string{{e.ID.String(), e.Name}, {"cause", e.Cause}, {"remedy", e.Remedy}})
		})
	}
	v = a.View(c, explained{})
	c.AddCommand(explainLsCommand(a))
	return c
}

// wireID returns the error number for the name of a wire protocol code. It ignores case, and accepts - for _.
func wireID(name string) (explain.ID, bool) {
	name = strings.ReplaceAll(strings.TrimRight(name, ":"), "-", "_")
	for _, e := range explain.All() {
		code := e.ID - explain.Wire(0)
		isWireCode := code > 0 && code < 1000
		if isWireCode && strings.EqualFold(wire.Code(code).String(), name) {
			return e.ID, true
		}
	}
	return 0, false
}

// unknownID returns the error for a number that does not exist. It suggests the nearest one that does.
func unknownID(id explain.ID) error {
	var near explain.Entry
	least := uint(1000)
	for _, e := range explain.All() {
		if d := uint(max(e.ID-id, id-e.ID)); d < least {
			near = e
			least = d
		}
	}
	p := &problem.Error{ID: explain.UnknownError, What: "there is no error " + id.String(), Code: problem.ExitUsage}
	if near.ID != 0 {
		p.Todo = fmt.Sprintf("did you mean %s (%s)? `tidewire explain ls` lists all", near.ID, near.Name)
	}
	return p
}

func explainLsCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	c := &cobra.Command{
		Use:     "ls",
		Aliases: []string{"list"},
		Short:   "List all errors",
		Example: "  tidewire explain ls\n  tidewire explain ls -o json | jq -r '.[].remedy'",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			out := []explained{}
			rows := [][]string{{"ID", "NAME", "REMEDY"}}
			if v.Wide() {
				rows[0] = []string{"ID", "NAME", "CAUSE", "REMEDY"}
			}
			for _, e := range explain.All() {
				out = append(out, toExplained(e))
				row := []string{e.ID.String(), e.Name, oneLine(e.Cause), oneLine(e.Remedy)}
				if !v.Wide() {
					row = append(row[:2], row[3])
				}
				rows = append(rows, row)
			}
			return v.Print(out, func() { a.Headed(rows) })
		},
	}
	v = a.View(c, []explained{})
	return c
}

func oneLine(s string) string { return strings.Join(strings.Fields(s), " ") }
