package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tidewire/tidewire/broker/config"
	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/internal/problem"
	"github.com/tidewire/tidewire/internal/prose"
	"github.com/tidewire/tidewire/internal/spelling"
)

// app has the inputs, outputs and environment of a command.
type app struct {
	self     string // the name by which this program was called
	in       io.Reader
	out      io.Writer // results
	err      io.Writer // errors, questions and other messages
	getenv   func(string) string
	environ  func() []string // nil: empty
	exit     func(code int)  // ends the process at once, without running deferred functions
	typed    bool            // in is a terminal, so a user can answer questions
	terminal bool            // err is a terminal
	color    bool            // use colour in err
	outColor bool            // use colour in out
	width    int             // width of the terminal at out, in cells; 0 if out is not a terminal

	colors string                   // --color
	format string                   // --output
	bars   barFlags                 // --progress, --no-progress
	views  map[*cobra.Command]*view // by command
}

// run does what args say and returns the exit code.
func (a *app) run(args []string) int {
	out := &safeOutput{w: a.out}
	a.out, a.err = out, &safeOutput{w: a.err}
	root := a.root()
	if len(args) > 0 && strings.HasPrefix(args[0], "__complete") {
		plainUsage(root)
	}
	root.SetArgs(append([]string{}, args...)) // not nil: cobra would take the process's own
	err := root.ExecuteContext(context.Background())
	if failed := out.failed(); err == nil && failed != nil {
		err = &problem.Error{ID: explain.OutputFailed, What: "the output could not be written", Err: failed}
	}
	return a.report(err)
}

// plainUsage takes the backticks out of the help of flags, with which --help marks the value's name: completion shows it as it is.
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

This program runs a node, and has the commands to use and examine one.`

const rootExample = `  tidewire dev                          # run a node in this terminal, for experiments
  tidewire pub orders.new 'hello'       # in another terminal: publish a record
  tidewire sub 'orders.>'               # read this record and all later ones

  seq 1000000 | tidewire pub numbers -  # publish each line as a record
  tidewire stream ls                    # list the streams
  tidewire bench pub                    # measure how fast the node is`

func (a *app) root() *cobra.Command {
	root := &cobra.Command{
		Use:           "tidewire",
		Short:         "a durable streaming broker",
		Long:          rootLong,
		Example:       rootExample,
		SilenceErrors: true, // said by report
		SilenceUsage:  true,
	}
	root.SetIn(a.in)
	root.SetOut(a.out)
	root.SetErr(a.err)
	root.SetFlagErrorFunc(func(c *cobra.Command, err error) error {
		if onlyGroups(c) && c.Flags().NArg() > 0 { // the flag belongs to a command that is misspelt
			return verbs(c, c.Flags().Args())
		}
		if bad, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
			if why, ok := errors.AsType[*config.ValueError](err); ok { // it names the value
				err = fmt.Errorf("--%s: %w", bad.GetFlag().Name, why)
			}
		}
		if name, unknown := strings.CutPrefix(err.Error(), "unknown flag: --"); unknown {
			if near := spelling.Nearest(name, flagNames(c)); near != "" {
				err = fmt.Errorf("%w; did you mean --%s?", err, near)
			}
		}
		return usage(c, err)
	})
	a.colors = "auto"
	choose(root, root.PersistentFlags(), &a.colors, "color", "", []string{"auto", "always", "never"},
		"`WHEN` to use colour: auto, always, never; auto respects NO_COLOR and TERM=dumb")
	var version bool
	root.Flags().BoolVar(&version, "version", false, "print the version, as tidewire version does")
	root.RunE = func(c *cobra.Command, args []string) error {
		if version && len(args) == 0 {
			fmt.Fprint(a.out, currentVersion())
			return nil
		}
		return verbs(c, args)
	}
	root.PersistentPreRun = func(c *cobra.Command, _ []string) {
		config.UnsetEmpty(c.Flags())
		if a.colors != "auto" {
			a.color = a.colors == "always"
			a.outColor = a.color
		}
	}
	root.AddGroup(
		&cobra.Group{ID: "node", Title: "Run a node:"},
		&cobra.Group{ID: "use", Title: "Use a node:"},
		&cobra.Group{ID: "look", Title: "Measure and examine:"},
	)
	add := func(group string, verbs ...*cobra.Command) {
		for _, c := range verbs {
			c.GroupID = group
			root.AddCommand(c)
		}
	}
	add("node", a.devCommand(), a.serverCommand(), a.configCommand(), a.certCommand())
	add("use", a.pubCommand(), a.subCommand(), a.streamCommand(), a.partitionCommand(), a.consumerCommand(), a.clientCommand(), a.kvCommand(), a.contextCommand(), a.nodeCommand(), a.clusterCommand(), a.autopilotCommand(),
		a.backupCommand(), a.mirrorCommand(), a.aclCommand(), a.quotaCommand(), a.tokenCommand(), a.applyCommand(), a.exportCommand())
	add("look", a.healthCommand(), a.whyCommand(), a.topCommand(), a.forecastCommand(), a.benchCommand(), a.logCommand(), a.explainCommand(), a.generateCommand(), a.demoCommand())
	root.AddCommand(a.versionCommand(), a.manCommand(root))
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	a.explainCompletion(root)
	refuseHelp(root)
	a.refuseUnknown(root)
	refuseRepeats(root)
	typeFlags(root)
	return root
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
		c.Run, c.RunE = nil, func(_ *cobra.Command, args []string) error {
			about, rest, _ := root.Find(args) // rest begins with the first unknown word
			if len(rest) > 0 {
				return verbs(about, rest)
			}
			about.InitDefaultHelpFlag() // so that the text is the same as that of --help
			return about.Help()
		}
	}
}

// verbs runs a command that only has subcommands: it prints the help, or the error for an unknown subcommand.
func verbs(c *cobra.Command, args []string) error {
	if len(args) == 0 {
		return c.Help()
	}
	what := "command"
	if c.HasParent() {
		what = c.Name() + " command"
	}
	p := &problem.Error{ID: explain.UnknownVerb, What: fmt.Sprintf("there is no %s %q", what, args[0]), Code: problem.ExitUsage,
		Todo: fmt.Sprintf("see %s --help", c.CommandPath())}
	if near := c.SuggestionsFor(args[0]); len(near) > 0 {
		p.Todo = "did you mean " + c.CommandPath() + " " + strings.Join(near, ", or "+c.CommandPath()+" ") + "?"
	}
	return p
}

// countsArguments is the annotation of a command with subcommands whose arguments are checked like those of a command without.
const countsArguments = "counts arguments"

// onlyGroups reports whether an argument that c does not want is probably a misspelt subcommand.
func onlyGroups(c *cobra.Command) bool {
	return c.HasSubCommands() && c.Annotations[countsArguments] == ""
}

// refuseUnknown makes wrong arguments of c and of its subcommands usage errors.
func (a *app) refuseUnknown(c *cobra.Command) {
	c.SuggestionsMinimumDistance = 2
	if onlyGroups(c) {
		c.Args = cobra.ArbitraryArgs
		if c.Run == nil && c.RunE == nil {
			c.RunE = verbs
		}
	} else if check := c.Args; check != nil {
		c.Args = func(c *cobra.Command, args []string) error {
			if v := a.views[c]; v != nil && v.is(formatSchema) {
				v.printSchema()
				return problem.Silent(0)
			}
			switch err := check(c, args); {
			case err == nil:
				return nil
			case len(args) == 0:
				return usage(c, fmt.Errorf("an argument is missing: the usage is %s", c.UseLine()))
			default:
				return usage(c, fmt.Errorf("%s: the usage is %s", prose.Plural(len(args), "argument"), c.UseLine()))
			}
		}
	}
	for _, sub := range c.Commands() {
		a.refuseUnknown(sub)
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

// usage returns err as a usage error of the command c.
func usage(c *cobra.Command, err error) error {
	if p := new(problem.Error); errors.As(err, &p) {
		return err
	}
	return &problem.Error{ID: explain.Usage, What: c.CommandPath() + " was not called right", Err: err, Code: problem.ExitUsage,
		Todo: "see " + c.CommandPath() + " --help"}
}
