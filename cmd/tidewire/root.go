package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/access"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/apply"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cluster"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/contexts"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/copies"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/examine"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/mcp"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/records"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/serve"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/streams"
	"github.com/tidewire/tidewire/internal/config"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
)

// run does what args say and returns the exit code.
func run(a *cli.App, args []string) int {
	built := currentVersion()
	a.Version = built.Version
	a.Commit = built.Commit
	outputErr := a.EscapeOutput()
	// A shell's alias may put flags before the request.
	a.Completing = slices.Contains(args, cobra.ShellCompRequestCmd) ||
		slices.Contains(args, cobra.ShellCompNoDescRequestCmd)
	root := rootCommand(a)
	if a.Completing {
		plainUsage(root)
	}
	root.SetArgs(append([]string{}, args...)) // not nil: cobra would take the process's own
	err := root.ExecuteContext(context.Background())
	a.AwaitRefresh()
	if failed := outputErr(); err == nil && failed != nil {
		err = &problem.Error{ID: explain.OutputFailed, What: "the output could not be written", Err: failed}
	}
	return a.Report(err)
}

// plainUsage removes the backticks from the help of all flags. --help uses them to mark the name of the value, but
// shell completion would show them.
func plainUsage(c *cobra.Command) {
	for _, set := range []*pflag.FlagSet{c.Flags(), c.PersistentFlags()} {
		set.VisitAll(func(f *pflag.Flag) { f.Usage = strings.ReplaceAll(f.Usage, "`", "") })
	}
	for _, sub := range c.Commands() {
		plainUsage(sub)
	}
}

const rootLong = `Tidewire is a durable streaming broker. A node acknowledges a record after a majority of its
replicas have fsynced it. With three replicas, acknowledged records survive the loss of one node.

This binary runs a node, and has the commands to use and examine one.`

const rootExample = `  tidewire dev                          # run a node in this terminal, for experiments
  tidewire pub orders.new 'hello'       # in another terminal: publish a record
  tidewire sub 'orders.>'               # read this record and all later ones

  seq 1000000 | tidewire pub numbers -  # publish each line as a record
  tidewire sub 'orders.>' --as billing  # read in a consumer group, which remembers its offsets
  tidewire stream ls                    # list the streams
  tidewire why                          # ask what is wrong`

func rootCommand(a *cli.App) *cobra.Command {
	root := &cobra.Command{
		Use:           "tidewire",
		Short:         "a durable streaming broker",
		Long:          rootLong,
		Example:       rootExample,
		SilenceErrors: true, // printed by Report
		SilenceUsage:  true,
	}
	root.SetIn(a.In)
	root.SetOut(a.Out)
	root.SetErr(a.Err)
	root.SetFlagErrorFunc(func(c *cobra.Command, err error) error {
		if cli.OnlyGroups(c) && c.Flags().NArg() > 0 { // the flag belongs to a command that is misspelt
			return cli.Subcommands(c, c.Flags().Args())
		}
		if bad, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
			if why, ok := errors.AsType[*config.ValueError](err); ok { // it names the value
				err = fmt.Errorf("--%s: %w", bad.GetFlag().Name, why)
			}
		}
		if name, unknown := strings.CutPrefix(err.Error(), "unknown flag: --"); unknown {
			if near := prose.Nearest(name, flagNames(c)); near != "" {
				err = fmt.Errorf("%w; did you mean --%s?", err, near)
			}
		}
		return cli.Usage(c, err)
	})
	a.Colors = "auto"
	a.Choose(root, root.PersistentFlags(), &a.Colors, "color", "", []string{"auto", "always", "never"},
		"`WHEN` to use colour: auto, always, never; auto respects NO_COLOR and TERM=dumb")
	var version bool
	root.Flags().BoolVar(&version, "version", false, "print the version, as tidewire version does")
	root.RunE = func(c *cobra.Command, args []string) error {
		if version && len(args) == 0 {
			fmt.Fprint(a.Out, currentVersion())
			return nil
		}
		return cli.Subcommands(c, args)
	}
	root.PersistentPreRun = func(c *cobra.Command, _ []string) {
		config.UnsetEmpty(c.Flags())
		if a.Colors != "auto" {
			a.Color = a.Colors == "always"
			a.OutColor = a.Color
		}
	}
	addCommands(root, a)
	root.AddCommand(versionCommand(a), manCommand(root))
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	explainCompletion(root)
	refuseHelp(root)
	a.RefuseUnknown(root)
	cli.RefuseRepeats(root)
	typeFlags(root)
	cli.RefuseEmpty(root)
	shortenUsage(root)
	return root
}

// addCommands adds the commands in the sections of the help. The first three have what a user needs in the first week.
func addCommands(root *cobra.Command, a *cli.App) {
	section := func(title string, commands ...*cobra.Command) {
		root.AddGroup(&cobra.Group{ID: title, Title: title + ":"})
		for _, c := range commands {
			c.GroupID = title
			root.AddCommand(c)
		}
	}
	section("Get started",
		serve.DemoCommand(a), serve.DevCommand(a), records.PubCommand(a), records.SubCommand(a))
	section("Work with streams",
		consumers.Command(a), records.KVCommand(a), streams.Command(a))
	section("Find out what is wrong",
		examine.EventsCommand(a), explainCommand(a), examine.HealthCommand(a), examine.TopCommand(a),
		examine.WhyCommand(a))
	section("Run in production",
		apply.Command(a), copies.BackupCommand(a), cluster.Command(a), serve.ConfigCommand(a), contexts.Command(a),
		apply.ExportCommand(a), serve.GenerateCommand(a), cluster.NodeCommand(a), serve.ServerCommand(a))
	section("Control access",
		access.ACLCommand(a), access.CertCommand(a), access.ClientCommand(a), access.LoginCommand(a),
		access.LogoutCommand(a), access.QuotaCommand(a), access.TokenCommand(a), access.WhoAmICommand(a))
	section("Advanced",
		cluster.AutopilotCommand(a), records.BenchCommand(a), examine.ForecastCommand(a), examine.LogCommand(a),
		mcp.Command(a, rootCommand), copies.MirrorCommand(a), cluster.PartitionCommand(a))
}

// shortenUsage keeps pflag from printing [=true|false] after each flag that takes no value.
func shortenUsage(root *cobra.Command) {
	usage := root.UsageFunc()
	root.SetUsageFunc(func(c *cobra.Command) error {
		c.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if f.Value.Type() == "bool" {
				f.Value = struct{ pflag.Value }{f.Value} // hides the method IsBoolFlag
			}
		})
		return usage(c)
	})
}

// typeFlags makes the flags of c and of its subcommands follow the same rules for values as settings.
func typeFlags(c *cobra.Command) {
	config.TypeFlags(c.Flags())
	config.TypeFlags(c.PersistentFlags())
	for _, sub := range c.Commands() {
		typeFlags(sub)
	}
}

// refuseHelp makes help for an unknown command an error. By default, cobra prints the help of the whole program instead.
func refuseHelp(root *cobra.Command) {
	for _, c := range root.Commands() {
		if c.Name() != "help" {
			continue
		}
		c.Run = nil
		c.RunE = func(_ *cobra.Command, args []string) error {
			about, rest, _ := root.Find(args) // rest begins with the first unknown word
			if len(rest) > 0 {
				return cli.Subcommands(about, rest)
			}
			about.InitDefaultHelpFlag() // so that the text is the same as that of --help
			return about.Help()
		}
	}
}

// flagNames are the names of all flags that c takes.
func flagNames(c *cobra.Command) (names []string) {
	c.Flags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			names = append(names, f.Name)
		}
	})
	return names
}
