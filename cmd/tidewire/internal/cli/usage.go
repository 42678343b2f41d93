package cli

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
)

// Subcommands runs a command that only has subcommands: it prints the help, or the error for an unknown subcommand.
func Subcommands(c *cobra.Command, args []string) error {
	if len(args) == 0 {
		return c.Help()
	}
	what := "command"
	if c.HasParent() {
		what = c.Name() + " command"
	}
	p := &problem.Error{
		ID:   explain.UnknownVerb,
		What: fmt.Sprintf("there is no %s %q", what, args[0]),
		Code: problem.ExitUsage,
		Todo: fmt.Sprintf("see %s --help", c.CommandPath()),
	}
	if near := c.SuggestionsFor(args[0]); len(near) > 0 {
		if best := prose.Nearest(args[0], near); best != "" {
			near = Union([]string{best}, near)
		}
		p.Todo = "did you mean " + c.CommandPath() + " " + strings.Join(near, ", or "+c.CommandPath()+" ") + "?"
	}
	return p
}

// CountsArguments is a cobra annotation for a command that has subcommands and also checks arguments of its own.
const CountsArguments = "counts arguments"

// OnlyGroups reports whether c only groups subcommands, so that an argument is probably a misspelt subcommand.
func OnlyGroups(c *cobra.Command) bool {
	return c.HasSubCommands() && c.Annotations[CountsArguments] == ""
}

// RefuseUnknown makes c and all commands below it report unknown subcommands and wrong arguments as usage errors.
// It also lets `--output help` print the schema before the arguments are checked.
func (a *App) RefuseUnknown(c *cobra.Command) {
	c.SuggestionsMinimumDistance = 2
	if OnlyGroups(c) {
		c.Args = cobra.ArbitraryArgs
		if c.Run == nil && c.RunE == nil {
			c.RunE = Subcommands
		}
	} else if check := c.Args; check != nil {
		c.Args = func(c *cobra.Command, args []string) error {
			if v := a.Views[c]; v != nil && v.Is(formatSchema) {
				v.printSchema()
				return problem.Silent(0)
			}
			switch err := check(c, args); {
			case err == nil:
				return nil
			case len(args) == 0:
				return Usage(c, fmt.Errorf("an argument is missing: the usage is %s", c.UseLine()))
			default:
				return Usage(c, fmt.Errorf("%s: the usage is %s", prose.Plural(len(args), "argument"), c.UseLine()))
			}
		}
	}
	for _, sub := range c.Commands() {
		a.RefuseUnknown(sub)
	}
}

// Usage returns err as a usage error of the command c. An err that has a *problem.Error stays as it is.
func Usage(c *cobra.Command, err error) error {
	if p := new(problem.Error); errors.As(err, &p) {
		return err
	}
	return &problem.Error{
		ID:   explain.Usage,
		What: c.CommandPath() + ": invalid usage",
		Err:  err,
		Code: problem.ExitUsage,
		Todo: "see " + c.CommandPath() + " --help",
	}
}
