package serve

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/config"
	"github.com/tidewire/tidewire/internal/text/problem"
)

const configLong = `Check, show and reload the configuration of a node. docs/reference/configuration.md
lists all settings.`

const configExample = `  tidewire config example > tidewire.yaml    # every setting, commented out
  tidewire config check tidewire.yaml
  tidewire server --config tidewire.yaml --data ./data
  tidewire config reload                     # a running node reads its file again`

// ConfigCommand returns `tidewire config`.
func ConfigCommand(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use:     "config",
		Short:   "Check, show and reload a node's configuration",
		Long:    configLong,
		Example: configExample,
	}
	c.AddCommand(configCheckCommand(a), configShowCommand(a), configReloadCommand(a), configExampleCommand(a),
		configSchemaCommand(a))
	return c
}

// configOptions returns the sources of a configuration: the file, the environment and the flags of c.
func configOptions(a *cli.App, c *cobra.Command, file string) config.Options {
	o := config.Options{File: config.FileFrom(file, a.Getenv), Flags: config.Flags(c.Flags())}
	if a.Environ != nil {
		o.Environ = a.Environ()
	}
	if dir, _, _ := strings.Cut(a.Getenv("STATE_DIRECTORY"), ":"); dir != "" { // systemd has made it for the service
		o.Defaults = map[string]string{"data": dir}
	}
	return o
}

// wrongConfig turns an error of config.Load into a problem for the user.
func wrongConfig(c *cobra.Command, err error) error {
	problems, ok := errors.AsType[config.Problems](err)
	if !ok {
		return err
	}
	p := &problem.Error{
		ID:   problems[0].ID,
		What: "the configuration is wrong",
		Err:  err,
		Code: problem.ExitUsage,
		Todo: fmt.Sprintf(
			"correct the configuration and check it with `tidewire config check FILE`; `tidewire explain %v` says more",
			problems[0].ID),
	}
	wrong := slices.DeleteFunc(slices.Clone(problems), func(one *config.Problem) bool { return one.Warning })
	if len(wrong) > 1 {
		p.What = fmt.Sprintf("the configuration is wrong in %d places", len(wrong))
	}
	for _, one := range wrong {
		if !strings.HasPrefix(one.Where, "--") && one.Where != "configuration" {
			p.Code = problem.ExitConfig
		}
	}
	if p.Code == problem.ExitUsage {
		p.Todo = "see " + c.CommandPath() + " --help"
	}
	return p
}

// warn prints which parts of a configuration the node ignores. loaded may be nil.
func warn(a *cli.App, loaded *config.Loaded) {
	if loaded != nil {
		for _, w := range loaded.Warnings {
			fmt.Fprintln(a.Err, "warning:", w)
		}
	}
}

const configCheckLong = `Read a file and the environment as a node does. Print every mistake, or "ok" if there is none.
Without FILE, the command reads the file that TIDEWIRE_CONFIG names, or only the environment.

Exit codes: 0 no mistakes, 78 mistakes.`

func configCheckCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	c := &cobra.Command{
		Use:     "check [FILE]",
		Short:   "List every mistake in a configuration",
		Long:    configCheckLong,
		Example: "  tidewire config check /etc/tidewire/tidewire.yaml",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			o := configOptions(a, c, strings.Join(args, ""))
			o.Partial = true
			o.RefusePlaceholders = true
			found := configChecked{OK: true, Problems: []configProblem{}}
			loaded, err := config.Load(o)
			warn(a, loaded)
			if problems, ok := errors.AsType[config.Problems](err); ok {
				found.OK = false
				for _, p := range problems {
					found.Problems = append(found.Problems, configProblem{ID: p.ID.String(), Where: p.Where, What: p.What})
				}
			}
			if err != nil && (found.OK || v.Is(cli.FormatText) || v.Wide()) {
				err = wrongConfig(c, err)
				if p, ok := errors.AsType[*problem.Error](err); ok {
					p.Code = problem.ExitConfig
				}
				return err
			}
			if err := v.Print(found, func() { fmt.Fprintln(a.Out, "ok") }); err != nil || found.OK {
				return err
			}
			return problem.Silent(problem.ExitConfig)
		},
	}
	v = a.View(c, configChecked{})
	return c
}

// configChecked is the result of config check, as --json prints it.
type configChecked struct {
	OK       bool            `json:"ok" doc:"the configuration has no mistakes"`
	Problems []configProblem `json:"problems" doc:"mistakes in the configuration; empty if there are none"`
}

type configProblem struct {
	ID    string `json:"id" doc:"error number, for tidewire explain and docs/reference/errors.md"`
	Where string `json:"where" doc:"file:line:column, environment variable or flag"`
	What  string `json:"what" doc:"description with the value, the limit and what to do"`
}

func configExampleCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "example",
		Aliases: []string{"init"},
		Short:   "Print a file with every setting, commented out",
		Long:    "Print a configuration file that lists every setting with its default, commented out.",
		Example: "  tidewire config example > tidewire.yaml",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			_, err := fmt.Fprint(a.Out, config.Example())
			return err
		},
	}
}

func configSchemaCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "schema",
		Short:   "Print the JSON schema of a configuration file",
		Long:    "Print the JSON schema of a configuration file. Editors use it to complete and check the file.",
		Example: "  tidewire config schema > tidewire.schema.json",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			_, err := fmt.Fprint(a.Out, config.Schema())
			return err
		},
	}
}
